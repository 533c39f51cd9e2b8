package core

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// TestFailedTasksRest longer after each failure, and up to a bound; others go on meanwhile.
func TestFailedTasksRest(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 1})
	w.submit("home", 1, Terms{Retries: 5, Rest: time.Second, LongestRest: 4 * time.Second})
	for n, want := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 4 * time.Second, 4 * time.Second} {
		p := w.runs["home"][0].Piece
		w.runs["home"] = nil
		w.step("home", Finished{Piece: p, State: task.Failed, Exit: 1, Ran: time.Millisecond})
		w.pass(want * 3 / 4 * 9 / 10)
		if len(w.runs["home"]) > 0 {
			t.Fatalf("after failure %d it rests for less than %v", n+1, want*3/4)
		}
		w.pass(want * 6 / 10)
		if len(w.runs["home"]) != 1 {
			t.Fatalf("after failure %d it rests for more than %v", n+1, want*5/4)
		}
	}
}

// TestACancelEndsARest at once, and the task does not start any more.
func TestACancelEndsARest(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 1})
	w.submit("home", 1, Terms{Retries: 5, Rest: time.Second})
	p := w.runs["home"][0].Piece
	w.runs["home"] = nil
	w.step("home", Finished{Piece: p, State: task.Failed, Exit: 1, Ran: time.Millisecond})
	w.step("home", CancelTasks{Job: p.Job, Span: p.Span})
	if !did[JobDone](w, "home") {
		t.Error("a resting task is not cancelled")
	}
	w.pass(5 * time.Second)
	if len(w.runs["home"]) > 0 {
		t.Error("a cancelled task starts after its rest")
	}
}

// TestPermanentFailuresAreNotTriedAgain: those of functions. A command may end with the same code.
func TestPermanentFailuresAreNotTriedAgain(t *testing.T) {
	for _, kind := range []task.Kind{task.KindFunc, task.KindProc} {
		w := newConcert(t, map[PeerID]int{"home": 1})
		w.submit("home", 1, Terms{Kind: kind, Name: "f", Retries: 5})
		p := w.runs["home"][0].Piece
		w.step("home", Finished{Piece: p, State: task.Failed, Exit: task.ExitPermanent, Ran: time.Millisecond})
		if done, want := did[JobDone](w, "home"), kind == task.KindFunc; done != want {
			t.Errorf("%s: ended after one attempt: %t, want %t", kind, done, want)
		}
	}
}

// TestFailedCallsLeaveFewNotes checks the job of a function, which lasts as long as its node.
func TestFailedCallsLeaveFewNotes(t *testing.T) {
	const calls = 3 * maxKeptCallNotes
	w := newConcert(t, map[PeerID]int{"home": 1})
	w.submit("home", calls, Terms{Kind: task.KindFunc, Name: "f", Estimate: time.Second})
	for k := range calls {
		w.step("home", Finished{Piece: w.runs["home"][k].Piece, State: task.Failed, Ran: time.Second})
	}
	j := w.nodes["home"].allJobs[0]
	if j.committedCount != calls || j.notes.Len() != maxKeptCallNotes {
		t.Errorf("%d calls have failed and left %d notes, want %d and %d", j.committedCount, j.notes.Len(), calls, maxKeptCallNotes)
	}
}
