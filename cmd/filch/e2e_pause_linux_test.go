package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/filchsched/filch/node/control"
)

// TestACommandPausesUntilTheLaptopIsBack has a partial snapshot and a home node with one core. Two tasks read the same
// file that the snapshot lacks. The third task must get the core, and no task may start twice.
func TestACommandPausesUntilTheLaptopIsBack(t *testing.T) {
	h := newHousehold(t, 1, map[string]string{
		"in": "project", "../.local/lib/tool/data": "installed", "1": "cat ~/.local/lib/tool/data", "2": "cat ~/.local/lib/tool/data", "3": "cat in",
	})
	script := fmt.Sprintf("echo {} >>%s.starts; until test -e %[1]s; do sleep 0.1; done; sh {} >out{}", h.gate)
	c := withoutNodeEnv(filch(t, "submit", "--socket", h.laptop.socket, "--carry", "--home", "n0", script, ":::", "1", "2", "3"), "HOME="+h.user, "PATH=/usr/bin:/bin", "FILCH_SNAPSHOT=partial")
	c.Dir = h.project
	out, said, code := finish(t, c)
	if code != 0 || !strings.Contains(said, "n0 has a partial snapshot") || strings.Contains(said, "you can close") {
		t.Fatalf("submit: exit %d: %s", code, said)
	}
	job := strings.TrimSpace(out)
	h.laptop.switchOff()
	h.write(h.gate, "")
	h.until(h.nodes[0], job, "the third task is done, and the job names the file", func(j control.Job) bool {
		return j.Done == 1 && strings.Contains(j.Waits, "tool/data; --show ")
	})
	h.openLaptop()
	h.fetched(job)
	if starts, _ := os.ReadFile(h.gate + ".starts"); len(starts) != 6 || h.read("out1")+h.read("out2")+h.read("out3") != "installedinstalledproject" {
		t.Errorf("after the starts %q, the results are %q, %q and %q", starts, h.read("out1"), h.read("out2"), h.read("out3"))
	}
}
