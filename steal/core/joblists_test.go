package core

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// mayVisitAllJobs lists the functions that may use the lists of all jobs, or of all waiting jobs. They loop over them only
// for a rare event, on a timer or for a rare kind of job. Other functions use representativeJobs or a jobSet.
var mayVisitAllJobs = []string{
	"registerJob", "unregisterJob", "assertInvariants", "WaitingTenants", "resupply", "Surplus",
	"setCordon", "clusterResourceUse", "recheckStartFailures", "coalesceHeartbeats",
}

func TestFewFunctionsVisitAllJobs(t *testing.T) {
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			function, ok := decl.(*ast.FuncDecl)
			if !ok || slices.Contains(mayVisitAllJobs, function.Name.Name) {
				continue
			}
			for node := range ast.Preorder(function) {
				use, ok := node.(*ast.SelectorExpr)
				if ok && (use.Sel.Name == "allJobs" || use.Sel.Name == "queuedJobs") {
					t.Errorf("%s: %s uses %s, which may hold thousands of jobs: see joblists.go", path, function.Name, use.Sel)
				}
			}
		}
	}
}
