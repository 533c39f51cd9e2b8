package sourcerules

import (
	"go/ast"
	"go/types"
	"slices"
)

// checkSteady wants each package with tests to have a TestMain that calls steady.Tests. Nested modules cannot import it.
func checkSteady(h *house) (complaints []string) {
	steady := map[string]bool{steadying: true} // by folder, whether a test imports it
	for _, s := range h.sources {
		for _, spec := range s.file.Imports {
			if to, _ := ownImport(spec); to == steadying {
				steady[s.dir] = true
			}
		}
	}
	for _, s := range h.sources {
		if s.test && h.inMainModule(s) && !steady[s.dir] {
			complaints = append(complaints, s.path+": one of these tests could hide the results of the others: add func TestMain(m *testing.M) { steady.Tests(m).Run() }")
			steady[s.dir] = true // once for each folder
		}
	}
	return complaints
}

// checkWaits rejects loops in tests that sleep until a condition holds and never give up. A loop passes if it counts its
// iterations, reads the clock, selects on channels, or runs inside a function literal that is passed to soon, the time
// limit of the engine's tests.
func checkWaits(h *house) (complaints []string) {
	for _, s := range h.sources {
		if !s.test {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if loop, ok := n.(*ast.ForStmt); ok && sleepsWithoutLimit(loop) {
				complaints = append(complaints, s.at(loop)+": this loop may wait for ever; use steady.Until")
			}
			return calledName(n) != "soon"
		})
	}
	return complaints
}

// sleepsWithoutLimit reports whether a loop calls time.Sleep in every iteration and shows no sign of a limit.
func sleepsWithoutLimit(loop *ast.ForStmt) bool {
	sleeps := slices.ContainsFunc(append([]ast.Stmt{loop.Post}, loop.Body.List...), func(s ast.Stmt) bool {
		call, ok := s.(*ast.ExprStmt)
		return ok && calledName(call.X) == "time.Sleep"
	})
	limited := false
	ast.Inspect(loop, func(n ast.Node) bool {
		switch n.(type) {
		case *ast.IncDecStmt, *ast.SelectStmt:
			limited = true
		}
		limited = limited || slices.Contains([]string{"time.Now", "time.Since", "ctx.Err", "b.Loop"}, calledName(n))
		return !limited
	})
	return sleeps && !limited
}

// calledName returns the function that a call names, such as "time.Sleep", or "" if the node is not a call.
func calledName(n ast.Node) string {
	if call, ok := n.(*ast.CallExpr); ok {
		return types.ExprString(call.Fun)
	}
	return ""
}
