//go:build system

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestFailedTasksRunAgain, asked for at another node, as a new job beside the old one; words such as last find both.
func TestFailedTasksRunAgain(t *testing.T) {
	nodes := startCluster(t, 2)
	dir := t.TempDir()
	if _, errs, code := finish(t, nodes[0].filchSubmit(t, dir, "test -e good || { echo bad {}; exit {}; }; echo good {}", ":::", "0", "1", "2")); code != 0 {
		t.Fatal(errs)
	}
	type step struct {
		node int
		args string
		code int
		out  string // has these lines
	}
	check := func(steps ...step) {
		t.Helper()
		for _, s := range steps {
			args := strings.Fields(s.args)
			out, errs, code := nodes[s.node].jobVerb(t, args[0], args[1:]...)
			if code != s.code || !strings.Contains(out, s.out) {
				t.Errorf("%s: exit %d: %s%s", s.args, code, out, errs)
			}
		}
	}
	check(step{1, "wait n0/last", 1, ""}, step{1, "logs -k --state failed n0/last", 0, "bad 1\nbad 2\n"}, step{0, "logs -k --state done last", 0, "bad 0\n"})
	if err := os.WriteFile(filepath.Join(dir, "good"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	check(
		step{1, "retry n0/1.1/1-9", 255, ""}, step{1, "retry n0/1.1 --state failed", 0, "/1.2\n"}, step{1, "wait n0/1.2", 0, ""}, step{0, "logs -k last", 0, "good 1\ngood 2\n"},
		step{0, "logs -k 1", 0, "bad 0\nbad 1\nbad 2\n"}, step{0, "retry last", 255, ""}, step{0, "cancel all", 0, ""}, step{0, "explain last/1", 0, "/1.2/1\n"},
	)
	nodes[0].submitIn(t, dir, "--name", "wish", "--", "test -e better")
	check(step{0, "wait last", 1, ""}, step{1, "explain n0/wish/0", 0, "/1.3/0\n"}, step{0, "retry all", 0, "/1.4\n"}, step{0, "wait last", 1, ""}, step{0, "retry 1-2", 255, ""})
	if out, _, _ := nodes[0].jobVerb(t, "jobs", "--state", "failed"); strings.Count(out, "\n") != 5 || !strings.HasSuffix(out, "1.1: 2 of 2 failed tasks succeeded in a retry\n") {
		t.Errorf("jobs --state failed: %s", out)
	}
}
