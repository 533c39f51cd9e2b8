package filch_test

import (
	"fmt"
	"go/ast"
	"go/token"
	"path"
	"strings"
)

// This file holds the rules that keep the command line divided into packages, and the bad sources that show them failing.

const (
	mainPackage = "cmd/filch"
	runEngine   = "cmd/filch/internal/run"

	// maxMainLines bounds the lines of code in package main. It is 10 % above the size that the package had when its
	// features moved to cmd/filch/internal.
	maxMainLines = 4630

	// maxReachedFields bounds the fields of a type in the run engine, including those that embedding promotes. A method
	// may touch any of them, so its reader has to keep all of them in mind.
	maxReachedFields = 30
)

func init() {
	const small, narrow = "package main stays small", "types of the run engine stay narrow"
	rules = append(rules, rule{small, checkMainLines}, rule{narrow, checkReachedFields})

	// The package clause is a line of code, too.
	code := func(lines int) string { return "package main\n" + strings.Repeat("var _ int\n", lines-1) }
	fields := func(n int) string { return strings.Repeat("_ int;", n) }
	plantedHouses = append(plantedHouses, []planted{
		{"one line too many", small, map[string]string{mainPackage + "/a.go": code(maxMainLines), mainPackage + "/b.go": code(1)}, "move a feature"},
		{"comments, tests and other packages are free", small, map[string]string{
			mainPackage + "/a.go":      code(maxMainLines) + "\n// A comment.\n/* And\nanother. */\n",
			mainPackage + "/a_test.go": code(2),
			runEngine + "/a.go":        code(2),
		}, ""},
		{"a long string counts", small, one(mainPackage+"/a.go", "package main\nconst help = `"+strings.Repeat("text\n", maxMainLines)+"`"), "move a feature"},
		{"too many fields of its own", narrow, one(runEngine+"/a.go", "package run; type a struct{ x, y int; "+fields(29)+"}"), "a reaches 31 fields"},
		{"a chain of embeddings", narrow, map[string]string{
			runEngine + "/a.go": "package run; type a struct{ *b; " + fields(9) + "}",
			runEngine + "/b.go": `package run; import "` + m + `node/control"; type b struct{ control.C; ` + fields(9) + "}",
			"node/control/c.go": "package control; type C struct{" + fields(11) + "}",
		}, "a reaches 31 fields"},
		{"named fields promote nothing", narrow, one(runEngine+"/a.go", "package run; type a struct{ b *b; "+fields(29)+"}; type b struct{"+fields(30)+"}"), ""},
		{"a type that embeds itself", narrow, one(runEngine+"/a.go", "package run; type a struct{ *a }"), ""},
	}...)
}

// checkMainLines keeps features out of package main, which has no walls between its files.
func checkMainLines(h *house) (complaints []string) {
	lines := 0
	for _, s := range h.sources {
		if s.dir == mainPackage && !s.test {
			lines += linesWithCode(s)
		}
	}
	if lines > maxMainLines {
		complaints = append(complaints, fmt.Sprintf("%s: %d lines of code, more than %d; move a feature into a package under %[1]s/internal", mainPackage, lines, maxMainLines))
	}
	return complaints
}

// linesWithCode counts the lines of a file that are neither blank nor only a comment.
func linesWithCode(s *source) int {
	lines := make(map[int]bool)
	line := func(p token.Pos) int { return s.fset.Position(p).Line }
	ast.Inspect(s.file, func(n ast.Node) bool {
		switch n := n.(type) {
		case nil, *ast.CommentGroup:
			return false
		case *ast.BasicLit: // a raw string may span lines
			for l := line(n.Pos()); l <= line(n.End()-1); l++ {
				lines[l] = true
			}
		default:
			lines[line(n.Pos())], lines[line(n.End()-1)] = true, true
		}
		return true
	})
	return len(lines)
}

// checkReachedFields rejects types of the run engine that reach too many fields, on their own or through embedding.
func checkReachedFields(h *house) (complaints []string) {
	for _, s := range h.sources {
		if !within(s.dir, runEngine) || s.test {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if spec, ok := n.(*ast.TypeSpec); ok {
				if fields := reachedFields(h, s, spec.Type, make(map[ast.Expr]bool)); fields > maxReachedFields {
					complaints = append(complaints, fmt.Sprintf("%s: %s reaches %d fields, more than %d; give embedded fields a name, or group related fields in a struct",
						s.at(spec), spec.Name.Name, fields, maxReachedFields))
				}
			}
			return true
		})
	}
	return complaints
}

// reachedFields counts the own and the promoted fields of a type that is written in the file s. An embedded field counts
// as one itself. Types from other modules add nothing, because the house does not have their sources.
func reachedFields(h *house, s *source, t ast.Expr, seen map[ast.Expr]bool) (fields int) {
	if seen[t] {
		return 0
	}
	seen[t] = true
	switch t := t.(type) {
	case *ast.StructType:
		for _, f := range t.Fields.List {
			if fields += len(f.Names); len(f.Names) == 0 {
				fields += 1 + reachedFields(h, s, f.Type, seen)
			}
		}
	case *ast.StarExpr:
		return reachedFields(h, s, t.X, seen)
	case *ast.IndexExpr:
		return reachedFields(h, s, t.X, seen)
	case *ast.IndexListExpr:
		return reachedFields(h, s, t.X, seen)
	case *ast.Ident:
		return fieldsOfNamedType(h, s.dir, t.Name, seen)
	case *ast.SelectorExpr:
		for _, spec := range s.file.Imports {
			folder, ours := ownImport(spec)
			name := path.Base(folder)
			if spec.Name != nil {
				name = spec.Name.Name
			}
			if pkg, ok := t.X.(*ast.Ident); ok && ours && pkg.Name == name {
				return fieldsOfNamedType(h, folder, t.Sel.Name, seen)
			}
		}
	}
	return fields
}

// fieldsOfNamedType returns reachedFields for the type that the package in folder declares under name, or 0 if there is none.
func fieldsOfNamedType(h *house, folder, name string, seen map[ast.Expr]bool) int {
	for _, s := range h.sources {
		if s.dir != folder || s.test {
			continue
		}
		for _, decl := range s.file.Decls {
			if decl, ok := decl.(*ast.GenDecl); ok {
				for _, spec := range decl.Specs {
					if spec, ok := spec.(*ast.TypeSpec); ok && spec.Name.Name == name {
						return reachedFields(h, s, spec.Type, seen)
					}
				}
			}
		}
	}
	return 0
}
