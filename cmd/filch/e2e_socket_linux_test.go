//go:build system

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestADeletedSocketIsNamed: "filch up" would refuse to start a node, so no message may say that none is running.
func TestADeletedSocketIsNamed(t *testing.T) {
	t.Parallel()
	p := startUp(t, filepath.Join(t.TempDir(), "d"), "", "--solo")
	if err := os.Remove(p.socket); err != nil {
		t.Fatal(err)
	}
	_, errs, _ := finish(t, withoutNodeEnv(filch(t, "leave", "--data-dir", p.dir)))
	if want := fmt.Sprintf("a node (process %d) is running, but its socket", p.Process.Pid); !strings.Contains(errs, want) {
		t.Errorf("got %q, want %q", errs, want)
	}
	p.Process.Kill()
	p.waited()
	if _, errs, _ := finish(t, withoutNodeEnv(filch(t, "leave", "--data-dir", p.dir))); !strings.Contains(errs, "no node is running") {
		t.Errorf("after the node has ended: %s", errs)
	}
}
