package lease_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/lease"
)

// TestFailedTasksRest longer after each failure, and up to a bound; others go on meanwhile.
func TestFailedTasksRest(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1})
	w.Submit("home", 1, Terms{Retries: 5, Rest: time.Second, LongestRest: 4 * time.Second})
	for n, want := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 4 * time.Second, 4 * time.Second} {
		p := w.Runs["home"][0].Piece
		w.Runs["home"] = nil
		w.Step("home", Finished{Piece: p, State: task.Failed, Exit: 1, Ran: time.Millisecond})
		w.Pass(want * 3 / 4 * 9 / 10)
		if len(w.Runs["home"]) > 0 {
			t.Fatalf("after failure %d it rests for less than %v", n+1, want*3/4)
		}
		w.Pass(want * 6 / 10)
		if len(w.Runs["home"]) != 1 {
			t.Fatalf("after failure %d it rests for more than %v", n+1, want*5/4)
		}
	}
}

// TestACancelEndsARest at once, and the task does not start any more.
func TestACancelEndsARest(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1})
	w.Submit("home", 1, Terms{Retries: 5, Rest: time.Second})
	p := w.Runs["home"][0].Piece
	w.Runs["home"] = nil
	w.Step("home", Finished{Piece: p, State: task.Failed, Exit: 1, Ran: time.Millisecond})
	w.Step("home", CancelTasks{Job: p.Job, Span: p.Span})
	if !Did[JobDone](w, "home") {
		t.Error("a resting task is not cancelled")
	}
	w.Pass(5 * time.Second)
	if len(w.Runs["home"]) > 0 {
		t.Error("a cancelled task starts after its rest")
	}
}

// TestPermanentFailuresAreNotTriedAgain: those of functions. A command may end with the same code.
func TestPermanentFailuresAreNotTriedAgain(t *testing.T) {
	for _, kind := range []task.Kind{task.KindFunc, task.KindProc} {
		w := NewConcert(t, map[PeerID]int{"home": 1})
		w.Submit("home", 1, Terms{Kind: kind, Name: "f", Retries: 5})
		p := w.Runs["home"][0].Piece
		w.Step("home", Finished{Piece: p, State: task.Failed, Exit: task.ExitPermanent, Ran: time.Millisecond})
		if done, want := Did[JobDone](w, "home"), kind == task.KindFunc; done != want {
			t.Errorf("%s: ended after one attempt: %t, want %t", kind, done, want)
		}
	}
}

// TestFailedCallsLeaveFewNotes checks the job of a function, which lasts as long as its node.
func TestFailedCallsLeaveFewNotes(t *testing.T) {
	const calls = 3 * lease.MaxKeptCallNotes
	w := NewConcert(t, map[PeerID]int{"home": 1})
	w.Submit("home", calls, Terms{Kind: task.KindFunc, Name: "f", Estimate: time.Second})
	for k := range calls {
		w.Step("home", Finished{Piece: w.Runs["home"][k].Piece, State: task.Failed, Ran: time.Second})
	}
	j := w.Nodes["home"].Jobs()[0]
	if j.CommittedCount() != calls || j.Notes().Len() != lease.MaxKeptCallNotes {
		t.Errorf("%d calls have failed and left %d notes, want %d and %d", j.CommittedCount(), j.Notes().Len(), calls, lease.MaxKeptCallNotes)
	}
}
