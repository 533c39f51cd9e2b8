//go:build system && linux

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/testbed/steady"
)

// submitMovable submits a job with two replicas and the shortest delay, as soon as the node knows enough peers.
func (p *upProcess) submitMovable(t *testing.T, dir string, args ...string) string {
	t.Helper()
	p.until(t, "all have announced themselves", func(all map[string]control.Member) bool {
		for _, m := range all {
			if m.Cores == 0 {
				return false
			}
		}
		return true
	})
	return p.submitIn(t, dir, append([]string{"--copies", "2", "--takeover-after", "10s"}, args...)...)
}

// untilPrints repeats a verb until it prints the given text.
func (p *upProcess) untilPrints(t *testing.T, text, verb string, args ...string) {
	t.Helper()
	var out, errs string
	steady.Until(t, "filch "+verb+" prints "+text, func() bool {
		out, errs, _ = p.jobVerb(t, verb, args...)
		return strings.Contains(out+errs, text)
	}, &out, &errs)
}

// TestAJobMovesByItself: its ID, its name and "filch take" keep working on every node, and its long output is readable
// again when the old home node is back. A finished job moves when a user asks for it.
func TestAJobMovesByItself(t *testing.T) {
	nodes, dir := startCluster(t, 4), t.TempDir()
	home, port := nodes[0], nodes[0].port(t)
	finished := home.submitMovable(t, dir, "echo", "early")
	home.jobVerb(t, "wait", finished)
	job := home.submitMovable(t, dir, "--name", "sums", "--max-running", "1", "--", "test {} -gt 2 -o -e go || sleep 1000; seq {}", ":::", "100000", "2")
	steady.Until(t, "a task has ended", func() bool { return home.tasksOf(t, job)[0].Ended != nil })
	long, _, _ := home.jobVerb(t, "logs", job+"/0")
	home.killed()
	if err := os.WriteFile(filepath.Join(dir, "go"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, p := range nodes[1:] {
		for _, args := range [][]string{{"wait", job}, {"wait", "n0/sums"}, {"logs", "n0/sums/1"}, {"take", job}, {"take", "n0/sums"}, {"explain", job + "/1"}} {
			if _, errs, code := p.jobVerb(t, args[0], args[1]); code != 0 {
				t.Fatalf("%v: exit %d: %s", args, code, errs)
			}
		}
		if out, _, _ := p.jobVerb(t, "jobs"); strings.Contains(out, "echo") {
			t.Errorf("a finished job has moved, although nobody has asked for it:\n%s", out)
		}
	}
	if out, errs, code := nodes[3].jobVerb(t, "logs", "n0/echo/0"); code != 0 || out != "early\n" {
		t.Errorf("logs of the finished job: exit %d: %q %s", code, out, errs)
	}
	if _, errs, code := nodes[1].jobVerb(t, "logs", job); code == 0 || !strings.Contains(errs, "a part of the output is missing") {
		t.Errorf("logs without the old home node: exit %d: %s", code, errs)
	}
	for range 2 { // at its second start, the node knows from the outset that the job has moved
		home = startUp(t, home.dir, "", "--listen", port, "--name", "n0", "--workers", "1", "--accept", "exec")
		var errs string
		steady.Until(t, "the whole output is readable", func() bool {
			var out string
			out, errs, _ = home.jobVerb(t, "logs", "sums")
			return out == long+"1\n2\n"
		}, &errs)
		if _, errs, code := home.jobVerb(t, "take", "last"); code != 0 {
			t.Errorf("take on the old home node: exit %d: %s", code, errs)
		}
		// A new node knows nothing of the takeover, and asks the old home node.
		fresh := startUp(t, t.TempDir(), home.join, "--listen", "127.0.0.1:0", "--join-file", "-")
		fresh.untilPrints(t, "1\n2\n", "logs", job+"/1")
		home.killed()
	}
	if markers, _ := filepath.Glob(filepath.Join(dir, ".filch-job-*")); len(markers) > 0 {
		t.Errorf("files are left: %v", markers)
	}
}

// TestAJobMovesOnlyToASuitableNode: "filch jobs" says why there is none, and a node without a replica will do.
func TestAJobMovesOnlyToASuitableNode(t *testing.T) {
	nodes, dir := startCluster(t, 3), t.TempDir()
	job := nodes[0].submitMovable(t, dir, "sleep", "1000")
	local := nodes[0].submitMovable(t, t.TempDir(), "--name", "pinned", "--local", "sleep", "1000")
	nodes[2].jobVerb(t, "cordon")
	if err := errors.Join(os.Rename(dir, dir+".away"), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	nodes[0].killed()
	nodes[1].untilPrints(t, fmt.Sprintf("no node is suitable (n1: it does not share the directory %s; n2: it is cordoned)", dir), "jobs")
	// A submission waits only for a majority, so one of the two replicas of the latest job may be incomplete.
	var reason string
	steady.Until(t, "a node with a replica says why the local job stays", func() bool {
		return slices.ContainsFunc(nodes[1:], func(p *upProcess) bool {
			_, reason, _ = p.jobVerb(t, "jobs", local)
			return strings.Contains(reason, "its commands may run only on that node")
		})
	}, &reason)
	if _, errs, _ := nodes[1].jobVerb(t, "jobs", "n0/pinned"); !strings.Contains(errs, "the job cannot leave its unreachable home node") {
		t.Fatalf("the job's name gives no reason: %s", errs)
	}
	nodes[1].jobVerb(t, "cordon")
	spare := startUp(t, t.TempDir(), nodes[1].join, "--listen", "127.0.0.1:0", "--name", "spare", "--accept", "exec", "--join-file", "-")
	if err := errors.Join(os.Remove(dir), os.Rename(dir+".away", dir)); err != nil {
		t.Fatal(err)
	}
	nodes[2].untilPrints(t, "spare/1.1", "jobs", job)
	spare.untilPrints(t, "stopped", "cancel", job)
}

// TestResultsMoveWhileTheLaptopIsOff: a finished job with unfetched results gets a new home, where the laptop finds it.
// The first home node was only asleep, and frees its results when it wakes.
func TestResultsMoveWhileTheLaptopIsOff(t *testing.T) {
	h := newHousehold(t, 4, map[string]string{"in": "text"})
	job := h.leaveOvernight("--copies 2 --takeover-after 10s", "cat in >out{}; echo {} >>log", "1", "2")
	h.finishOvernight(job)
	for left, home := slices.Clone(h.nodes), 0; len(left) > 2; {
		if left[home] == h.nodes[0] {
			freeze(t, left[home].Process)
		} else {
			left[home].switchOff()
		}
		left = slices.Delete(left, home, home+1)
		steady.Until(t, "another node has the results and two replicas", func() bool {
			home = slices.IndexFunc(left, func(p *upProcess) bool {
				jobs, _ := control.NewClient(p.socket).Jobs(t.Context())
				return len(jobs) == 1 && jobs[0].Results > 0
			})
			return home >= 0 && !slices.ContainsFunc(left, func(p *upProcess) bool {
				logs, _ := filepath.Glob(filepath.Join(p.dir, "copies", left[home].id(t)+"_*"))
				return len(logs) == 0
			})
		})
	}
	h.openLaptop()
	h.fetched(job)
	h.expectFiles(map[string]string{"out1": "text", "out2": "text", "log": "1\n2\n"})
	h.must(h.nodes[0].Process.Signal(syscall.SIGCONT))
	h.emptied(h.nodes[0])
}
