//go:build system && linux

package main

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/node/control"
)

// TestCommandsGetTheirDevices over two nodes: they run where these are, each with its own.
func TestCommandsGetTheirDevices(t *testing.T) {
	if testing.Short() {
		t.Skip("real nodes take seconds")
	}
	t.Parallel()
	base := t.TempDir()
	up := func(name string, args ...string) *upProcess {
		return startUp(t, filepath.Join(base, name), "", append([]string{"--listen", "127.0.0.1:0", "--no-mdns", "--name", name, "--workers", "2", "--accept", "exec"}, args...)...)
	}
	home := up("home", "--has", "gpu=0", "--has", "licence=0.5")
	up("gpus", "--join-file", home.joinFile(t), "--has", "gpu=701,703")
	home.until(t, "all know all", func(m map[string]control.Member) bool { return count(m, control.StateAlive) == 2 })
	dir := t.TempDir()
	// The first two run at the same time, or wait for ever.
	out, errs, code := finish(t, home.filchRun(t, dir, "--need", "gpu=1", "--timeout", "60",
		`touch {}.$FILCH_GPU; until test $(ls | wc -l) -ge 2; do sleep 0.1; done; echo $FILCH_GPU $CUDA_VISIBLE_DEVICES #`, ":::", "a", "b"))
	lines := strings.Fields(out)
	slices.Sort(lines)
	if code != 0 || !slices.Contains(lines, "701") || !slices.Contains(lines, "703") {
		t.Errorf("exit %d: %q %s", code, lines, errs)
	}
	if out, errs, code := finish(t, home.filchRun(t, dir, "-k", "--need", "licence=0.25", "echo $FILCH_LICENCE #", ":::", "1", "2", "3")); code != 0 || out != "0.25\n0.25\n0.25\n" {
		t.Errorf("exit %d: %q %s", code, out, errs)
	}
	for _, verb := range []string{"run", "submit"} {
		cmd := withoutNodeEnv(filch(t, verb, "--socket", home.socket, "--need", "gpu=3", "true", ":::", "1"))
		if _, errs, code := finish(t, cmd); code != 255 || !strings.Contains(errs, "2 nodes do not have gpu=3") {
			t.Errorf("%s: exit %d: %s", verb, code, errs)
		}
	}
}
