//go:build system

package parallel

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// parallelOrSkip returns the path of GNU parallel, a Perl program that takes half a second of a core for each case. So the tests that
// the golden answers are right run only with FILCH_ASK_PARALLEL=1, as make answers does, and CI now and then.
func parallelOrSkip(t *testing.T) string {
	t.Helper()
	program, err := exec.LookPath("parallel")
	steady.OnRequest(t, os.Getenv("FILCH_ASK_PARALLEL") != "", "make answers")
	steady.Needs(t, steady.Facility("GNU parallel", err))
	return program
}

// TestOracle compares the golden answers with GNU parallel's own.
func TestOracle(t *testing.T) {
	program := parallelOrSkip(t)
	inGoldenDir(t)
	t.Setenv("SHELL", "/bin/sh")
	t.Setenv("PARALLEL_SHELL", "/bin/sh") // its quoting depends on the shell
	t.Setenv("LC_ALL", "C")
	for _, g := range golden {
		t.Run(g.args, func(t *testing.T) {
			t.Parallel()
			args := []string{"--will-cite", "--dry-run", "-k", "-j1"}
			if g.null {
				args = append(args, "-0")
			}
			c := exec.Command(program, append(args, strings.Split(g.args, "|")...)...)
			c.Stdin = strings.NewReader(g.stdin)
			out, err := c.Output()
			if err != nil {
				t.Fatal(err)
			}
			if string(out) != g.want {
				t.Errorf("parallel says\n%swant\n%s", out, g.want)
			}
		})
	}
}
