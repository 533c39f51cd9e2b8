package sourcerules

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// vague lists names that say nothing about what is inside.
var vague = []string{"util", "utils", "common", "helper", "helpers", "manager", "misc", "shared"}

func checkNames(h *house) (complaints []string) {
	for _, s := range h.sources {
		stem := strings.TrimSuffix(strings.TrimSuffix(path.Base(s.path), ".go"), "_test")
		for _, word := range append(strings.Split(s.dir, "/"), stem) {
			if slices.Contains(vague, word) {
				complaints = append(complaints, fmt.Sprintf("%s: %q says nothing; name it after the concept inside", s.path, word))
			}
		}
	}
	return complaints
}

// checkCgo keeps the binary static and cross-compilable.
func checkCgo(h *house) (complaints []string) {
	for _, s := range h.sources {
		for _, spec := range s.file.Imports {
			if importPath(spec) == "C" {
				complaints = append(complaints, s.at(spec)+": cgo; the binary is static and cross-compiles")
			}
		}
	}
	return complaints
}

// checkReplace looks at the module's own go.mod: `go install …@latest` refuses a
// module that replaces anything.
func checkReplace(h *house) (complaints []string) {
	for i, line := range strings.Split(h.gomod, "\n") {
		code, _, _ := strings.Cut(line, "//")
		if strings.Contains(code, "=>") {
			complaints = append(complaints, fmt.Sprintf("go.mod:%d: replace breaks go install …@latest", i+1))
		}
	}
	return complaints
}

// checkRoot allows only tests and a package comment at the root.
func checkRoot(h *house) (complaints []string) {
	for _, s := range h.sources {
		if s.dir == "." && !s.test && (s.path != "doc.go" || len(s.file.Decls) > 0) {
			complaints = append(complaints, s.path+": product code belongs into a folder of the house")
		}
	}
	return complaints
}
