package filch_test

import (
	"maps"
	"slices"
	"strings"
)

func init() {
	const name = "unstable packages say so"
	rules = append(rules, rule{name, checkStabilityNotes})
	plantedHouses = append(plantedHouses, []planted{
		{"a package without the sentence", name, one("steal/doc.go", "// Package steal steals.\npackage steal"), "steal: the package comment"},
		{"the sentence in another comment", name, one("steal/a.go", "package steal // It is not stable API."), "steal: the package comment"},
		{"the sentence on two lines, in one of two files", name, map[string]string{
			"steal/a.go":   "package steal",
			"steal/doc.go": "// Package steal is not stable\n// API.\npackage steal",
		}, ""},
		{"packages that need no sentence", name, map[string]string{
			"doc.go":                 "package filch",
			"node/a.go":              "package node",
			"node/internal/a/a.go":   "package a",
			"cmd/filch/a.go":         "package main",
			"testbed/sim/a.go":       "package sim",
			"examples/setup/a.go":    "package setup",
			"steal/trials/a_test.go": "package trials",
		}, ""},
	}...)
}

// checkStabilityNotes wants each package that other modules can import, but must not rely on, to say so in its package
// comment. Readers of the generated documentation cannot tell otherwise.
func checkStabilityNotes(h *house) (complaints []string) {
	saysSo := make(map[string]bool) // by folder
	for _, s := range h.sources {
		if !s.test && needsStabilityNote(s) {
			comment := strings.Join(strings.Fields(s.file.Doc.Text()), " ")
			saysSo[s.dir] = saysSo[s.dir] || strings.Contains(comment, "not stable API")
		}
	}
	for _, folder := range slices.Sorted(maps.Keys(saysSo)) {
		if !saysSo[folder] {
			complaints = append(complaints, folder+`: the package comment must say that the package is "not stable API", or the package must move below internal`)
		}
	}
	return complaints
}

func needsStabilityNote(s *source) bool {
	switch {
	case s.dir == ".", slices.Contains(stable, s.dir), s.file.Name.Name == "main":
		return false
	case within(s.dir, "testbed"), within(s.dir, "examples"):
		return false
	}
	return !slices.Contains(strings.Split(s.dir, "/"), "internal")
}
