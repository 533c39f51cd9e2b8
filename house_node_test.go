package filch_test

import (
	"fmt"
	"go/ast"
	"go/types"
	"strings"
)

// Package node is the library and the wiring of the daemon. A feature with its own state belongs in a package below
// node/internal. The limits are 10 % above the sizes that the package had when its features were moved there.
const (
	maxNodeMethods   = 128   // was 117
	maxNodeCodeLines = 10600 // was 9,656
)

func init() {
	const methods, lines = "Node has few methods", "package node is small"
	rules = append(rules, rule{methods, checkNodeMethods}, rule{lines, checkNodeLines})

	const method = "func (n *Node) f() {}\n"
	const variable = "var _ int // a comment behind code\n"
	plantedHouses = append(plantedHouses, []planted{
		{"one method too many, in two files", methods, map[string]string{
			"node/a.go": "package node\n" + strings.Repeat(method, maxNodeMethods),
			"node/b.go": "package node\nfunc (Node) g() {}",
		}, fmt.Sprint(maxNodeMethods+1, " methods")},
		{"methods of tests, other types and other packages", methods, map[string]string{
			"node/a.go":      "package node\n" + strings.Repeat(method, maxNodeMethods) + "func (w *work) f() {}\nfunc f(n *Node) {}",
			"node/a_test.go": "package node\n" + method,
			"node/home/a.go": "package home\n" + method,
		}, ""},

		{"one line too many, in two files", lines, map[string]string{
			"node/a.go": "package node\n" + strings.Repeat(variable, maxNodeCodeLines-4),
			"node/b.go": "package node\nconst text = `a\nb\nc`\n",
		}, fmt.Sprint(maxNodeCodeLines+1, " lines")},
		{"comments, blank lines, tests and other packages", lines, map[string]string{
			"node/a.go":      "// Package node.\npackage node\n" + strings.Repeat("\n// A comment.\n"+variable, maxNodeCodeLines-1),
			"node/a_test.go": "package node",
			"node/home/a.go": "package home",
		}, ""},
	}...)
}

// checkNodeMethods limits the methods of node.Node, each of which can reach every feature of a node.
func checkNodeMethods(h *house) []string {
	methods := 0
	for _, s := range h.sources {
		if s.dir != "node" || s.test {
			continue
		}
		for _, d := range s.file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv != nil && strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*") == "Node" {
				methods++
			}
		}
	}
	if methods > maxNodeMethods {
		return []string{fmt.Sprintf("node: Node has %d methods, more than %d; give the feature a type of its own", methods, maxNodeMethods)}
	}
	return nil
}

// checkNodeLines limits the lines of code in package node. Comments and blank lines are free.
func checkNodeLines(h *house) []string {
	lines := 0
	for _, s := range h.sources {
		if s.dir == "node" && !s.test {
			lines += s.linesWithSyntax()
		}
	}
	if lines > maxNodeCodeLines {
		return []string{fmt.Sprintf("node: %d lines of code, more than %d; move a feature into a package below node/internal", lines, maxNodeCodeLines)}
	}
	return nil
}

// linesWithSyntax counts the lines on which a part of the syntax tree begins or ends, and all lines of string literals.
func (s *source) linesWithSyntax() int {
	lines := make(map[int]bool)
	ast.Inspect(s.file, func(n ast.Node) bool {
		if _, comment := n.(*ast.CommentGroup); comment || n == nil {
			return false
		}
		first, last := s.fset.Position(n.Pos()).Line, s.fset.Position(n.End()).Line
		lines[first], lines[last] = true, true
		if _, literal := n.(*ast.BasicLit); literal {
			for line := first; line < last; line++ {
				lines[line] = true
			}
		}
		return true
	})
	return len(lines)
}
