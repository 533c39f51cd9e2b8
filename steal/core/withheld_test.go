package core

import "testing"

// TestWithheldTasksStartWhenTheyAreReleased, and a cancel ends the others.
func TestWithheldTasksStartWhenTheyAreReleased(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 4})
	w.submit("home", 0, Terms{})
	w.settle()
	id := w.nodes["home"].allJobs[0].id
	w.step("home", Withhold{id, 1_000_000})
	w.settle()
	if n := len(w.runs["home"]); n > 0 {
		t.Errorf("%d withheld tasks run", n)
	}
	w.step("home", Release{id, Span{7, 9}})
	w.step("home", Release{id, Span{8, 9}})
	w.settle()
	ran := uint64(0)
	for _, r := range w.runs["home"] {
		if ran += r.Piece.Len(); r.Piece.Lo < 7 || r.Piece.Hi > 9 {
			t.Errorf("%v runs", r.Piece)
		}
	}
	if ran != 2 {
		t.Errorf("%d of 2 released tasks run", ran)
	}
	w.step("home", CancelJob{id})
	w.settle()
	if j := w.nodes["home"].jobs[id]; j.committedCount != j.taskCount {
		t.Errorf("after a cancel %d of %d tasks have an outcome", j.committedCount, j.taskCount)
	}
}
