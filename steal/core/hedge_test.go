package core_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// slowLast has two peers run a job. Its last task hangs at one of them, while the other
// is idle.
func slowLast(t *testing.T, terms Terms) (w *Concert, hangs PeerID) {
	w = NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.Members()
	w.Pass(5 * time.Second)
	terms.Estimate = time.Second
	w.Submit("home", 21, terms) // an odd number: the last one is not lent on
	for range 40 {
		w.Pass(100 * time.Millisecond)
		if w.Nodes["home"].Jobs()[0].CommittedCount() == 20 {
			break
		}
		w.Done("a", 100*time.Millisecond)
		if w.Nodes["home"].Jobs()[0].CommittedCount() < 20 {
			w.Done("b", 100*time.Millisecond)
		}
	}
	if w.Nodes["home"].Jobs()[0].CommittedCount() != 20 {
		t.Fatalf("%d are committed", w.Nodes["home"].Jobs()[0].CommittedCount())
	}
	w.Sent = nil
	hangs = "a"
	if len(w.Runs["b"]) > 0 {
		hangs = "b"
	}
	w.Pass(10 * time.Second)
	return w, hangs
}

// TestSlowLastTaskIsHedged: by home itself, once, at the peer that waits.
func TestSlowLastTaskIsHedged(t *testing.T) {
	w, hangs := slowLast(t, Terms{})
	other := map[PeerID]PeerID{"a": "b", "b": "a"}[hangs]
	if len(w.Runs[other]) != 1 || len(Messages[Grant](w, "home", other)) != 1 {
		t.Fatalf("no second attempt at %s: %+v\n%v", other, w.Runs, w)
	}
	w.Done(other, 100*time.Millisecond)
	if !Did[JobDone](w, "home") || !Did[Halt](w, hangs) {
		t.Error("the second attempt's outcome does not end the job, or the first runs on")
	}
}

func TestCommandsAreNotHedged(t *testing.T) {
	if w, _ := slowLast(t, Terms{Kind: task.KindProc}); len(w.Runs["a"])+len(w.Runs["b"]) != 1 {
		t.Errorf("a second attempt at a command: %+v", w.Runs)
	}
	if w, _ := slowLast(t, Terms{Kind: task.KindProc, Idempotent: true}); len(w.Runs["a"])+len(w.Runs["b"]) != 2 {
		t.Errorf("no second attempt at an idempotent command: %+v", w.Runs)
	}
}

// TestHedgeIsNotAskedTwice: a peer that already runs the task by way of another reports that once.
func TestHedgeIsNotAskedTwice(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 2})
	for range MinHedgeSamples {
		w.Nodes["home"].State.Estimator.RecordRunTime("f", 100*time.Millisecond, 1)
	}
	w.Nodes["a"].SetStealWindow("home", 2)
	w.Submit("home", 2, Terms{Estimate: time.Second})
	w.Know("a", "home", 0, time.Minute)
	w.Pass(100 * time.Millisecond)
	w.Know("b", "a", 0, time.Minute)
	w.Pass(time.Second)
	if len(w.Runs["a"]) != 1 || len(w.Runs["b"]) != 1 {
		t.Fatalf("%+v", w.Runs)
	}
	w.Done("a", 100*time.Millisecond)
	w.Members() // b lays its offer at home
	w.Pass(30 * time.Second)
	if n := len(Messages[Grant](w, "home", "b")); n != 1 {
		t.Errorf("%d hedges for one task that runs there", n)
	}
}

// TestAChunkIsStoppedWhenNothingOfItIsWanted: a second attempt has ended one of the tasks that run together; the others
// run on until the job is cancelled.
func TestAChunkIsStoppedWhenNothingOfItIsWanted(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	for _, n := range w.Nodes {
		for range MinHedgeSamples {
			n.State.Estimator.RecordRunTime("f", 10*time.Microsecond, 1)
		}
	}
	w.Nodes["a"].SetStealWindow("home", 64)
	w.Step("home", Tick{})
	w.Submit("home", 64, Terms{})
	w.Know("a", "home", 0, time.Minute)
	w.Pass(time.Second / 2)
	w.Members()
	w.Pass(10 * time.Second)
	if len(w.Runs["a"]) != 1 || len(w.Runs["b"]) != 1 || w.Runs["b"][0].Piece.Len() != 1 {
		t.Fatalf("runs %+v", w.Runs)
	}
	w.Done("b", 10*time.Microsecond)
	if Did[Halt](w, "a") {
		t.Fatal("63 tasks are stopped that are wanted")
	}
	w.Step("home", CancelJob{Job: w.Nodes["home"].Jobs()[0].ID})
	w.Settle()
	if !Did[Halt](w, "a") {
		t.Error("the job is cancelled, and runs on")
	}
}
