package lease_test

import (
	"testing"

	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestWithheldTasksStartWhenTheyAreReleased, and a cancel ends the others.
func TestWithheldTasksStartWhenTheyAreReleased(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 4})
	w.Submit("home", 0, Terms{})
	w.Settle()
	id := w.Nodes["home"].Jobs()[0].ID
	w.Step("home", Withhold{Job: id, N: 1_000_000})
	w.Settle()
	if n := len(w.Runs["home"]); n > 0 {
		t.Errorf("%d withheld tasks run", n)
	}
	w.Step("home", Release{Job: id, Span: Span{Lo: 7, Hi: 9}})
	w.Step("home", Release{Job: id, Span: Span{Lo: 8, Hi: 9}})
	w.Settle()
	ran := uint64(0)
	for _, r := range w.Runs["home"] {
		if ran += r.Piece.Len(); r.Piece.Lo < 7 || r.Piece.Hi > 9 {
			t.Errorf("%v runs", r.Piece)
		}
	}
	if ran != 2 {
		t.Errorf("%d of 2 released tasks run", ran)
	}
	w.Step("home", CancelJob{Job: id})
	w.Settle()
	if j := w.Nodes["home"].Leases.Job(id); j.CommittedCount() != j.TaskCount() {
		t.Errorf("after a cancel %d of %d tasks have an outcome", j.CommittedCount(), j.TaskCount())
	}
}
