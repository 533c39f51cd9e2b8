// Bubbles lists the tests of the first tier that run in a synctest bubble, for "make bubbles".
//
//	go run ./testbed/tests/bubbles DIRECTORY...
//
// For each package with such tests it prints the directory and a pattern for "go test -run". It follows calls by name
// only, so it may list a test too many, but it misses none.
package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	for _, dir := range os.Args[1:] {
		callers, err := readCallers(dir)
		if err != nil {
			log.Fatal(err)
		}
		if tests := testsThatReach("synctest.Test", callers); len(tests) > 0 {
			fmt.Printf("%s ^(%s)$\n", dir, strings.Join(tests, "|"))
		}
	}
}

// readCallers maps each name that the tests in dir use to the functions that use it. A name is an identifier, or an
// identifier with its package, such as "synctest.Test".
func readCallers(dir string) (map[string][]string, error) {
	pkg, err := build.ImportDir(dir, 0)
	if err != nil {
		return nil, err
	}
	callers := make(map[string][]string)
	for _, name := range slices.Concat(pkg.TestGoFiles, pkg.XTestGoFiles) {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, decl := range file.Decls {
			if function, ok := decl.(*ast.FuncDecl); ok {
				for _, used := range namesIn(function.Body) {
					callers[used] = append(callers[used], function.Name.Name)
				}
			}
		}
	}
	return callers, nil
}

// namesIn returns the names that the body of a function uses.
func namesIn(body *ast.BlockStmt) (names []string) {
	ast.Inspect(body, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.Ident:
			names = append(names, n.Name)
		case *ast.SelectorExpr:
			if pkg, ok := n.X.(*ast.Ident); ok {
				names = append(names, pkg.Name+"."+n.Sel.Name)
			}
		}
		return true
	})
	return names
}

// testsThatReach returns the tests that use a name, directly or through other functions, in alphabetical order.
func testsThatReach(name string, callers map[string][]string) []string {
	reached := []string{name}
	for i := 0; i < len(reached); i++ {
		for _, caller := range callers[reached[i]] {
			if !slices.Contains(reached, caller) {
				reached = append(reached, caller)
			}
		}
	}
	slices.Sort(reached)
	return slices.DeleteFunc(reached, func(function string) bool { return !strings.HasPrefix(function, "Test") })
}
