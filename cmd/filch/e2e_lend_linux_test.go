//go:build system

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// The hand-back after 30 seconds is tested in steal/core and by "make polite".
func TestANodeLendsOnlyWhileItsHookSaysYes(t *testing.T) {
	dir := t.TempDir()
	touch := func(name string) {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	exists := func(name string) bool { _, err := os.Stat(filepath.Join(dir, name)); return err == nil }
	home, desk := startPair(t, []string{"home"}, []string{"desk", "--lend-while", "test -e '" + dir + "/yes' || { echo on battery; false; }"})
	shows := func(what string, verb ...string) {
		t.Helper()
		var out string
		steady.Until(t, strings.Join(verb, " ")+" shows "+what, func() bool {
			out, _, _ = home.jobVerb(t, verb[0], verb[1:]...)
			return strings.Contains(out, what)
		}, &out)
	}
	job := home.submitIn(t, dir, "--on", "desk", "touch began; until test -e {}; do sleep 0.1; done", ":::", "go")
	shows("desk is not lending its cores: ", "nodes")
	shows("(desk) cannot run this: it is not lending its cores: ", "explain", job+"/0")
	if exists("began") {
		t.Fatal("the command has started without a yes")
	}

	touch("yes")
	steady.Until(t, "the command has started", func() bool { return exists("began") })
	if err := os.Remove(filepath.Join(dir, "yes")); err != nil {
		t.Fatal(err)
	}
	shows("the node is not lending its cores: ", "explain", job+"/0")
	if out, errs, code := finish(t, desk.filchRun(t, dir, "--on", "desk", "echo {}", ":::", "own")); code != 0 || out != "own\n" {
		t.Errorf("the node's own job: exit %d: %q %s", code, out, errs)
	}

	touch("yes")
	touch("go")
	if _, errs, code := home.jobVerb(t, "wait", job); code != 0 {
		t.Errorf("exit %d: %s", code, errs)
	}
}
