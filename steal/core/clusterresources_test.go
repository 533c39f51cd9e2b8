package core_test

import (
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestLicencesOfTheClusterAreNeverExceeded by the jobs of the node that has them, wherever their commands run, nor by what an earlier process of it may have lent.
func TestLicencesOfTheClusterAreNeverExceeded(t *testing.T) {
	const name = "cluster:licence"
	w := NewConcert(t, map[PeerID]int{"home": 1, "a": 2, "b": 2})
	w.Nodes["home"].State.Config.Has = []task.Supply{{Name: name, Amount: task.Count(3)}}
	w.Members()
	needs := task.Resources{Named: []task.Need{{Name: name, Amount: task.One}}}
	for range 2 {
		w.Submit("home", 10, Terms{Kind: task.KindProc, Needs: needs})
	}
	running := func() int { return len(w.Runs["home"]) + len(w.Runs["a"]) + len(w.Runs["b"]) }
	w.Pass(LeaseTTL * 9 / 10)
	if n := running(); n > 0 {
		t.Errorf("%d run before the leases of an earlier process are over", n)
	}
	w.Pass(5 * time.Second)
	home := w.Nodes["home"]
	if why := strings.Join(home.Explain(home.Jobs()[1].ID, 9), "\n"); running() != 3 || !strings.Contains(why, name+": 3 of 3 in use") {
		t.Errorf("%d run, want 3\n%s", running(), why)
	}
	ended := 0
	for range 100 {
		for _, id := range w.Order {
			ended += w.Done(id, time.Second)
			if n := running(); n > 3 {
				t.Fatalf("%d run with 3 licences", n)
			}
		}
		w.Pass(time.Second)
	}
	if ended != 20 {
		t.Errorf("%d have ended, want 20", ended)
	}
}

// TestACancelReturnsLicences, also of tasks with files that have yet to come home: the owner of the job may be gone.
func TestACancelReturnsLicences(t *testing.T) {
	const name = "cluster:licence"
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1})
	w.Nodes["home"].State.Config.Has = []task.Supply{{Name: name, Amount: task.Count(1)}}
	w.Members()
	needs := task.Resources{Named: []task.Need{{Name: name, Amount: task.One}}}
	w.Submit("home", 2, Terms{Kind: task.KindProc, Needs: needs, Receipts: true, Carries: true})
	w.Submit("home", 1, Terms{Kind: task.KindProc, Needs: needs})
	w.Pass(LeaseTTL + 5*time.Second)
	if n := w.Done("a", time.Second); n != 1 {
		t.Fatalf("%d have run", n)
	}
	if w.Pass(5 * time.Second); len(w.Runs["a"]) > 0 {
		t.Error("a task has the licence before the files are home")
	}
	w.Step("home", CancelJob{Job: w.Nodes["home"].Jobs()[0].ID})
	if w.Pass(5 * time.Second); len(w.Runs["a"]) != 1 {
		t.Errorf("%d run after the cancel, want 1\n%s", len(w.Runs["a"]), strings.Join(w.Nodes["home"].Explain(w.Nodes["home"].Jobs()[1].ID, 0), "\n"))
	}
}
