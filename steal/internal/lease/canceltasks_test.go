package lease_test

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestCancelOfASpan: its tasks without an outcome are cancelled wherever they are, and the rest of the job goes on.
func TestCancelOfASpan(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 2})
	w.Members()
	w.Pass(10 * time.Second)
	w.Submit("home", 10, Terms{Estimate: time.Second, Kind: task.KindProc})
	w.Settle()
	home := w.Nodes["home"]
	j := home.Jobs()[0]
	if len(w.Runs["home"]) != 1 || len(w.Runs["thief"]) == 0 {
		t.Fatal("not spread")
	}
	late := w.Runs["thief"][0].Piece
	if late.Lo >= 5 {
		t.Fatal("the thief has none of the first half")
	}
	for range 2 { // cancelling twice changes nothing
		w.Step("home", CancelTasks{Job: j.ID, Span: Span{Lo: 0, Hi: 5}})
	}
	sent := len(w.Sent)
	w.Settle()
	cancelled := Spans[bool]{}
	for _, e := range w.Did["home"] {
		if c, ok := e.(Commit); ok && c.State == task.Cancelled {
			cancelled.Set(c.Piece.Span, true)
		}
	}
	if cancelled.Len() != 5 || j.CommittedCount() != 5 || j.IsCancelled() {
		t.Fatalf("%d tasks were cancelled, %d are committed", cancelled.Len(), j.CommittedCount())
	}
	if !slices.ContainsFunc(w.Did["thief"], func(e Effect) bool { h, ok := e.(Halt); return ok && h.Piece == late }) {
		t.Error("the thief does not stop unwanted runs")
	}
	if !slices.ContainsFunc(home.Explain(j.ID, 3), func(s string) bool { return len(s) > 0 }) {
		t.Error("no story")
	}
	// A late outcome is counted and dropped.
	w.Step("thief", Finished{Piece: late, State: task.Done, Ran: time.Second})
	w.Settle()
	if home.Stats().DuplicateOutcomes == 0 {
		t.Error("a late outcome was not counted")
	}
	for n := 0; j.CommittedCount() < 10 && n < 100; n++ {
		for _, id := range []PeerID{"home", "thief"} {
			runs := w.Runs[id]
			w.Runs[id] = nil
			for _, r := range runs {
				state := task.Done
				if r.Piece.Lo < 5 {
					state = task.Cancelled
				}
				w.Step(id, Finished{Piece: r.Piece, State: state, Ran: time.Second})
			}
			w.Settle()
		}
		w.Pass(time.Second)
	}
	if j.CommittedCount() != 10 || !j.IsDone() {
		t.Errorf("%d of 10 are committed", j.CommittedCount())
	}
	for _, f := range w.Sent[sent:] {
		if g, ok := f.Frame.Msg.(Grant); ok {
			for _, p := range g.Parts {
				if p.Lo < 5 {
					t.Errorf("%v is granted after its cancel", p.Piece)
				}
			}
		}
	}
}

// TestCancelOfNothing: spans and jobs that do not exist are ignored.
func TestCancelOfNothing(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0})
	w.Submit("home", 3, Terms{})
	j := w.Nodes["home"].Jobs()[0]
	w.Did["home"] = nil
	w.Step("home", CancelTasks{Job: JobID{Home: "home", Seq: 99}, Span: Span{Lo: 0, Hi: 3}})
	w.Step("home", CancelTasks{Job: j.ID, Span: Span{Lo: 3, Hi: 9}})
	w.Step("home", CancelTasks{Job: j.ID, Span: Span{Lo: 2, Hi: 1}})
	w.Step("home", CancelTasks{Job: j.ID, Span: Span{Lo: 1, Hi: 1}})
	if j.CommittedCount() != 0 {
		t.Errorf("%d were cancelled", j.CommittedCount())
	}
	w.Step("home", CancelTasks{Job: j.ID, Span: Span{Lo: 2, Hi: 1 << 63}})
	if j.CommittedCount() != 1 || j.TaskCount() != 3 {
		t.Errorf("%d of %d are committed, want 1 of 3", j.CommittedCount(), j.TaskCount())
	}
}
