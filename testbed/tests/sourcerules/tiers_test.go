package sourcerules

import (
	"fmt"
	"go/ast"
	"go/types"
	"path"
	"slices"
	"strings"
)

// smokeTests matches the files of the first tier that may run the real binary.
const smokeTests = "cmd/filch/smoke*_test.go"

// systemImports lists the packages that only system tests may import. The root package of libp2p is among them because
// it takes long to compile.
var systemImports = []string{"os/exec", "os/user", "github.com/libp2p/go-libp2p"}

// systemFunctions lists, by package, the functions that start processes, open sockets, or ask who the user is.
var systemFunctions = map[string][]string{
	"net":                        {"Dial", "DialTCP", "DialTimeout", "DialUDP", "DialUnix", "Listen", "ListenPacket", "ListenTCP", "ListenUDP", "ListenUnix"},
	"net/http/httptest":          {"NewServer", "NewTLSServer", "NewUnstartedServer"},
	"os":                         {"Getegid", "Geteuid", "Getgid", "Getuid", "StartProcess"},
	"syscall":                    {"ForkExec", "Geteuid", "Getuid", "Mount", "Socket"},
	"golang.org/x/sys/unix":      {"Geteuid", "Getuid", "Mount", "Socket", "Unshare"},
	modulePath + "/" + steadying: {"Address", "Needs", "OnSmallSystem", "ProgramPath"},
}

// checkFirstTier keeps processes, sockets and checks of the user out of the tests that a plain "go test" runs.
func checkFirstTier(h *house) (complaints []string) {
	for _, s := range h.sources {
		isSmokeTest, _ := path.Match(smokeTests, s.path)
		if !s.test || isSmokeTest || hasSystemTag(s) || !h.inMainModule(s) {
			continue
		}
		object := func(n ast.Node, what string) {
			complaints = append(complaints, fmt.Sprintf("%s: a test of the first tier %s; move it to a file with //go:build system", s.at(n), what))
		}
		imports := make(map[string]string) // by the name that the file uses
		for _, spec := range s.file.Imports {
			imports[localName(spec)] = importPath(spec)
			if slices.Contains(systemImports, importPath(spec)) {
				object(spec, "imports "+importPath(spec))
			}
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if selector, ok := n.(*ast.SelectorExpr); ok {
				imported := imports[types.ExprString(selector.X)]
				if slices.Contains(systemFunctions[imported], selector.Sel.Name) {
					object(n, "uses "+path.Base(imported)+"."+selector.Sel.Name)
				}
			}
			return true
		})
	}
	return complaints
}

// hasSystemTag reports whether the build constraint of a file begins with the tag "system".
func hasSystemTag(s *source) bool {
	if len(s.file.Comments) == 0 {
		return false
	}
	constraint := s.file.Comments[0].List[0].Text
	return constraint == "//go:build system" || strings.HasPrefix(constraint, "//go:build system && ")
}

// checkSkips allows a test to skip itself only under -short or the race detector. Any other skip goes through package
// steady, so that CI can turn a missing facility into a failure.
func checkSkips(h *house) (complaints []string) {
	for _, s := range h.sources {
		if !s.test || !h.inMainModule(s) {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if branch, ok := n.(*ast.IfStmt); ok && slices.Contains([]string{"testing.Short()", "underRace"}, types.ExprString(branch.Cond)) {
				return false
			}
			called := "." + calledName(n)
			if strings.Contains(called, ".t.Skip") {
				complaints = append(complaints, s.at(n)+": this skip would go unnoticed in CI; use steady.Needs or steady.OnRequest")
			}
			return true
		})
	}
	return complaints
}
