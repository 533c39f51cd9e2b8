package core

import (
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// TestLicencesOfTheClusterAreNeverExceeded by the jobs of the node that has them, wherever their commands run, nor by what an earlier process of it may have lent.
func TestLicencesOfTheClusterAreNeverExceeded(t *testing.T) {
	const name = "cluster:licence"
	w := newConcert(t, map[PeerID]int{"home": 1, "a": 2, "b": 2})
	w.nodes["home"].cfg.Has = []task.Supply{{Name: name, Amount: task.Count(3)}}
	w.members()
	needs := task.Resources{Named: []task.Need{{Name: name, Amount: task.One}}}
	for range 2 {
		w.submit("home", 10, Terms{Kind: task.KindProc, Needs: needs})
	}
	running := func() int { return len(w.runs["home"]) + len(w.runs["a"]) + len(w.runs["b"]) }
	w.pass(LeaseTTL * 9 / 10)
	if n := running(); n > 0 {
		t.Errorf("%d run before the leases of an earlier process are over", n)
	}
	w.pass(5 * time.Second)
	home := w.nodes["home"]
	if why := strings.Join(home.Explain(home.allJobs[1].id, 9), "\n"); running() != 3 || !strings.Contains(why, name+": 3 of 3 in use") {
		t.Errorf("%d run, want 3\n%s", running(), why)
	}
	ended := 0
	for range 100 {
		for _, id := range w.order {
			ended += w.done(id, time.Second)
			if n := running(); n > 3 {
				t.Fatalf("%d run with 3 licences", n)
			}
		}
		w.pass(time.Second)
	}
	if ended != 20 {
		t.Errorf("%d have ended, want 20", ended)
	}
}

// TestACancelReturnsLicences, also of tasks with files that have yet to come home: the owner of the job may be gone.
func TestACancelReturnsLicences(t *testing.T) {
	const name = "cluster:licence"
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1})
	w.nodes["home"].cfg.Has = []task.Supply{{Name: name, Amount: task.Count(1)}}
	w.members()
	needs := task.Resources{Named: []task.Need{{Name: name, Amount: task.One}}}
	w.submit("home", 2, Terms{Kind: task.KindProc, Needs: needs, Receipts: true, Carries: true})
	w.submit("home", 1, Terms{Kind: task.KindProc, Needs: needs})
	w.pass(LeaseTTL + 5*time.Second)
	if n := w.done("a", time.Second); n != 1 {
		t.Fatalf("%d have run", n)
	}
	if w.pass(5 * time.Second); len(w.runs["a"]) > 0 {
		t.Error("a task has the licence before the files are home")
	}
	w.step("home", CancelJob{Job: w.nodes["home"].allJobs[0].id})
	if w.pass(5 * time.Second); len(w.runs["a"]) != 1 {
		t.Errorf("%d run after the cancel, want 1\n%s", len(w.runs["a"]), strings.Join(w.nodes["home"].Explain(w.nodes["home"].allJobs[1].id, 0), "\n"))
	}
}
