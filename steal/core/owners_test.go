//go:build system

package core

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// owners lists fields that only the methods of some types touch, the first of which has them. Others call these methods.
var owners = []struct{ by, fields string }{
	{"machine activeRun tenant", "runs abortedRuns timesByKind resources namedResourceFreed batchCheckAt blockedCores functionCores tenants chargedTenant oversub preemption provider"},
	{"home", "warrantHMAC ceilings"},
	{"peerMetrics", "stealLatencies grantedByLevel"},
	{"thief peerSelector", "victims backoffs lastVictim lastStealSource lastStealAt lastStealDepth"},
	{"uplink", "controlSeq dataSeq heartbeatCount reportUrgent probeAt nextResendAt resendBackoff core"},
	{"job", "preemptions nextStartAt"},
}

// TestPartsStayApart holds the boundaries that the compiler does not see, since the parts of Core share a package.
func TestPartsStayApart(t *testing.T) {
	p := readPackage(t)
	t.Run("owners", func(t *testing.T) { stateHasOwners(t, p) })
	t.Run("walks", func(t *testing.T) { fewFunctionsVisitAllJobs(t, p) })
}

func stateHasOwners(t *testing.T, p readPkg) {
	ownedBy := make(map[types.Object][]string)
	for _, o := range owners {
		by := strings.Fields(o.by)
		fields := p.pkg.Scope().Lookup(by[0]).Type().Underlying().(*types.Struct)
		for f := range fields.Fields() {
			if slices.Contains(strings.Fields(o.fields), f.Name()) {
				ownedBy[f] = by
			}
		}
	}
	for fn, uses := range p.uses {
		for _, o := range uses {
			if by := ownedBy[o]; by != nil && !slices.Contains(by, receiver(fn)) {
				t.Errorf("%s touches %s, which belongs to %s: call a method of it", fn.FullName(), o.Name(), by[0])
			}
		}
	}
}

// visitAllJobs lists the functions that may use the lists of all jobs, or of all waiting jobs. They loop over
// them only for a rare event, on a timer or for a rare kind of job. Other functions use representativeJobs or a jobSet.
const visitAllJobs = "registerJob unregisterJob assertInvariants waitingTenants setCordon checkGracePeriod noteHolderReconnected checkStragglers clusterResourceUse checkDeferredAcks recheckStartFailures coalesceHeartbeats"

func fewFunctionsVisitAllJobs(t *testing.T, p readPkg) {
	for fn, uses := range p.uses {
		for _, o := range uses {
			if o != nil && (o.Name() == "allJobs" || o.Name() == "queuedJobs") && !slices.Contains(strings.Fields(visitAllJobs), fn.Name()) {
				t.Errorf("%s uses %s, which may hold thousands of jobs: see joblists.go", fn.FullName(), o.Name())
			}
		}
	}
}

// A readPkg is this package without its tests: what each function uses.
type readPkg struct {
	pkg  *types.Package
	uses map[*types.Func][]types.Object
}

// readPackage type-checks it.
func readPackage(t *testing.T) readPkg {
	t.Helper()
	fset, info := token.NewFileSet(), &types.Info{Uses: make(map[*ast.Ident]types.Object), Defs: make(map[*ast.Ident]types.Object)}
	var files []*ast.File
	var imports []string
	entries, err := os.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".go") && !strings.HasSuffix(e.Name(), "_test.go") {
			f, err := parser.ParseFile(fset, e.Name(), nil, 0)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, f)
			for _, i := range f.Imports {
				imports = append(imports, strings.Trim(i.Path.Value, `"`))
			}
		}
	}
	out, err := exec.Command("go", append([]string{"list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}"}, imports...)...).Output() // they are built already
	if err != nil {
		t.Fatal(err)
	}
	exports := make(map[string]string)
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exports[path] = file
	}
	conf := types.Config{Importer: importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })}
	pkg, err := conf.Check("core", fset, files, info)
	if err != nil {
		t.Fatal(err)
	}
	p := readPkg{pkg, make(map[*types.Func][]types.Object)}
	for _, f := range files {
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok {
				uses := []types.Object{}
				ast.Inspect(fn, func(n ast.Node) bool {
					if s, ok := n.(*ast.SelectorExpr); ok {
						uses = append(uses, info.Uses[s.Sel])
					} else if id, ok := n.(*ast.Ident); ok {
						if f, ok := info.Uses[id].(*types.Func); ok {
							uses = append(uses, f)
						}
					}
					return true
				})
				p.uses[info.Defs[fn.Name].(*types.Func)] = uses
			}
		}
	}
	return p
}

// receiver returns the name of the type that a method belongs to; empty: it is a function.
func receiver(fn *types.Func) string {
	recv := fn.Signature().Recv()
	if recv == nil {
		return ""
	}
	t := recv.Type()
	if p, ok := t.(*types.Pointer); ok {
		t = p.Elem()
	}
	return t.(*types.Named).Obj().Name()
}
