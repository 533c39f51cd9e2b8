//go:build system

package main

import (
	"os"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// TestANodesCommandsKeepPreciseTimers checks that commands do not inherit the timer slack that a node gives itself.
func TestANodesCommandsKeepPreciseTimers(t *testing.T) {
	t.Parallel()
	want, err := os.ReadFile("/proc/self/timerslack_ns")
	steady.Needs(t, steady.Facility("timer slack in /proc", err))
	home := startUp(t, t.TempDir(), "", "--listen", "127.0.0.1:0", "--workers", "1")
	job, errs, code := home.jobVerb(t, "submit", "--", "cat", ":::", "/proc/self/timerslack_ns")
	if code != 0 {
		t.Fatalf("submit: exit %d: %s", code, errs)
	}
	job = strings.TrimSpace(job)
	if _, errs, code := home.jobVerb(t, "wait", job); code != 0 {
		t.Fatalf("wait: exit %d: %s", code, errs)
	}
	if got, _, _ := home.jobVerb(t, "logs", job); got != string(want) {
		t.Errorf("the timer slack of a command is %q, want %q", got, want)
	}
}
