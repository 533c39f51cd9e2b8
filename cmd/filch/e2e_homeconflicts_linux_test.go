//go:build system

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/testbed/steady"
)

// runTogether submits a job with one task for each of the three nodes, and fetches its results. Each task runs before,
// waits until all have done so, and then runs after, with the laptop off. It returns how many attempts have started.
func (h *household) runTogether(before, after string, args ...string) (attempts int) {
	h.t.Helper()
	started := func() int {
		all, _ := filepath.Glob(h.gate + "-*")
		return len(all)
	}
	script := fmt.Sprintf("sleep 0; %s; : >%s-{}-$$; until test -e %[2]s; do sleep 0.1; done; %s", before, h.gate, after)
	jobs, _ := h.submit(append(args, "--", script, ":::", "1", "2", "3")...)
	steady.Until(h.t, "all tasks run at once", func() bool { return started() >= 3 })
	h.laptop.switchOff()
	h.write(h.gate, "")
	var job control.Job
	h.until(h.nodes[0], jobs[0], "the job has ended", func(j control.Job) bool { job = j; return j.Ended != nil })
	if job.Done != 3 {
		h.t.Errorf("%d of 3 tasks have succeeded", job.Done)
	}
	h.openLaptop()
	h.fetched(jobs[0])
	return started()
}

// TestTasksOfASnapshotDoNotLoseUpdates runs tasks that overlap, and expects a result that they could have had in turn.
func TestTasksOfASnapshotDoNotLoseUpdates(t *testing.T) {
	for name, c := range map[string]struct {
		before, after string
		args          []string
	}{
		"a counter":            {before: "read n <n", after: "echo $((n+1)) >n"},
		"with replicas":        {before: "read n <n", after: "echo $((n+1)) >n", args: []string{"--copies", "2"}},
		"appends under a lock": {before: "exec 9<lock", after: "flock 9; n=$(tail -n 1 n); echo $((n+1)) >>n"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHousehold(t, 3, map[string]string{"n": "0\n", "lock": ""})
			h.runTogether(c.before, c.after, c.args...)
			if got := h.read("n"); !strings.HasSuffix(got, "3\n") {
				t.Errorf("three tasks have counted to %q", got)
			}
		})
	}
}

// TestALockOfASnapshotProtectsWhatATaskReads has each task write its own file, with a number above those in all files. An
// exclusive lock admits one task at a time. A shared lock admits all, so that only the check of their results orders them.
func TestALockOfASnapshotProtectsWhatATaskReads(t *testing.T) {
	const read, write = "n=$(sort n1 n2 n3 | tail -n 1)", "echo $((n+1)) >n{}"
	for name, c := range map[string]struct{ before, after string }{
		"exclusive": {"exec 9<lock", "flock 9; " + read + "; " + write},
		"shared":    {"exec 9<lock; flock -s 9; " + read, write},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHousehold(t, 3, map[string]string{"n1": "0\n", "n2": "0\n", "n3": "0\n", "lock": ""})
			h.runTogether(c.before, c.after)
			if got := slices.Sorted(slices.Values([]string{h.read("n1"), h.read("n2"), h.read("n3")})); strings.Join(got, "") != "1\n2\n3\n" {
				t.Errorf("the tasks have drawn the numbers %q", got)
			}
		})
	}
}

func TestIndependentTasksOfASnapshotRunOnce(t *testing.T) {
	h := newHousehold(t, 3, map[string]string{"in": "text", "log": "0\n"})
	attempts := h.runTogether("mkdir -p out; cat in >out/{}; echo {} >>log", "echo {} >>log; echo {} >>newlog")
	if log := h.read("log") + h.read("newlog"); attempts != 3 || strings.Count(log, "\n") != 10 || h.read("out/1")+h.read("out/2")+h.read("out/3") != "texttexttext" {
		t.Errorf("after %d attempts, the logs have %q", attempts, log)
	}
}

// TestATaskOfASnapshotReadsAFileThatKeepsChanging has a task miss a file twice, because other tasks replace it after the
// task has started. The task must not wait for the laptop.
func TestATaskOfASnapshotReadsAFileThatKeepsChanging(t *testing.T) {
	h := newHousehold(t, 2, map[string]string{"n": "0\n"})
	wait := func(name string) string { return "until test -e " + h.gate + name + "; do sleep 0.1; done; " }
	reader := "k=$(ls " + h.gate + "-* | wc -l); : >" + h.gate + "-$k; test $k -ge 2 || " + wait("read$k") + "cat n >seen"
	writer := func(k string) string { return wait("write"+k) + "echo written" + k + " >new; mv new n" }
	jobs, _ := h.submit("--", "sh", "-c", "{}", ":::", reader, writer("0"), writer("1"))
	h.laptop.switchOff()
	for i, k := range []string{"0", "1"} {
		steady.Until(t, "the reader has started", func() bool { _, err := os.Stat(h.gate + "-" + k); return err == nil })
		h.write(h.gate+"write"+k, "")
		h.until(h.nodes[0], jobs[0], "the file has changed", func(j control.Job) bool { return j.Done > i })
		h.write(h.gate+"read"+k, "")
	}
	h.until(h.nodes[0], jobs[0], "the job is done", func(j control.Job) bool { return j.State == control.JobDone })
}
