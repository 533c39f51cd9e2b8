//go:build system

package parallel

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestJoinedAndQuotedOracle(t *testing.T) {
	program := parallelOrSkip(t)
	ask := func(flag, args, stdin, want string) {
		c := exec.Command(program, append([]string{"--will-cite", "--dry-run", "-k", "-j1", flag}, strings.Split(args, "|")...)...)
		c.Env = append(os.Environ(), "SHELL=/bin/sh", "PARALLEL_SHELL=/bin/sh", "LC_ALL=C")
		c.Stdin = strings.NewReader(stdin)
		if got, err := c.Output(); string(got) != want {
			t.Errorf("parallel %s %s says %q (%v), want %q", flag, args, got, err, want)
		}
	}
	for _, g := range joinedGolden {
		ask(fmt.Sprintf("-n%d", g.n), g.args, g.stdin, g.want)
	}
	for _, g := range quotedGolden {
		ask("-q", g.args, "", g.want)
	}
}
