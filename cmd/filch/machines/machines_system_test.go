//go:build system

package machines

import (
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// TestProcessors checks for each output of uname -m that "make dist" makes the file which "filch add" looks for, and
// that CI compiles it. It also gives the printed build command to a shell, in which go only shows how it was called.
// "make installs" runs that command with the real go.
func TestProcessors(t *testing.T) {
	dist, err1 := os.ReadFile("../../../.ci/dist")
	lint, err2 := os.ReadFile("../../../.ci/lint")
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ machine, target, settings string }{
		{"x86_64", "amd64", "amd64 ''"}, {"aarch64", "arm64", "arm64 ''"}, {"riscv64", "riscv64", "riscv64 ''"},
		{"armv6l", "armv6", "arm 6"}, {"armv7l", "armv7", "arm 7"}, {"armv8l", "armv7", "arm 7"},
	} {
		a, err := probed("machine " + c.machine).Arch()
		if err != nil || a.File() != "filch-linux-"+c.target {
			t.Errorf("%s: %s, %v; want the file for %s", c.machine, a.File(), err, c.target)
		}
		if !strings.Contains(string(dist), " linux "+c.settings) || c.target != "amd64" && !strings.Contains(string(lint), "build-linux-"+c.target) {
			t.Errorf(".ci/dist or .ci/lint does not build for %s", c.target)
		}
		const file = "/home/Ann O'Neil/$bin/filch"
		const fakeGo = `unset GOARM; go() { echo "$CGO_ENABLED $GOOS $GOARCH ${GOARM:-''}"; printf '%s\n' "$@"; }; `
		out, err := exec.Command("sh", "-c", fakeGo+a.Build(file)).CombinedOutput()
		if want := "0 linux " + c.settings + "\nbuild\n-trimpath\n-o\n" + file + "\n./cmd/filch\n"; err != nil || string(out) != want {
			t.Errorf("%s calls go with\n%s(%v), want\n%s", a.Build(file), out, err, want)
		}
	}
}

// TestScriptInShells has the shells of the machines read the script, and the login shells the line that starts it. The one order is unknown, so nothing
// is done here.
func TestScriptInShells(t *testing.T) {
	line, script := Command()
	tried := 0
	for _, shell := range [][]string{{"dash"}, {"busybox", "sh"}, {"bash"}, {"zsh"}, {"fish"}, {"tcsh"}} {
		if _, err := exec.LookPath(shell[0]); err != nil {
			continue
		}
		tried++
		c := exec.CommandContext(t.Context(), shell[0], append(slices.Clone(shell[1:]), "-c", line+" no-sudo")...)
		c.Stdin = strings.NewReader(script + "nonsense\n")
		out, _ := c.CombinedOutput()
		if string(out) != strings.Repeat("\n"+Ready+"\n", 2)+"failed the setup script received an unknown request: nonsense\n" {
			t.Errorf("%q: %s", shell, out)
		}
		if shell[0] == "fish" || shell[0] == "tcsh" {
			continue // no shells for scripts
		}
		c = exec.CommandContext(t.Context(), shell[0], append(slices.Clone(shell[1:]), "-n")...)
		c.Stdin = strings.NewReader(Script())
		if out, err := c.CombinedOutput(); err != nil || len(out) > 0 {
			t.Errorf("%q: %v: %s", shell, err, out)
		}
	}
	steady.Needs(t, steady.Feature("a shell", tried > 0))
}
