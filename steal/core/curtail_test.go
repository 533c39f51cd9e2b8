package core

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// startedTogether is a thief that runs several of a home's 20 functions as one, which has just been asked to be curtailed.
func startedTogether(t *testing.T) (w *concert, p Piece) {
	w = newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.nodes["thief"].uplinkTo("home").stealWindow = 100
	w.members()
	w.submit("home", 20, Terms{Kind: task.KindFunc, Estimate: 20 * time.Microsecond})
	w.know("thief", "home", 0, time.Minute)
	w.pass(5*time.Millisecond + batchSplitDelay)
	if len(w.runs["thief"]) != 1 || !did[Curtail](w, "thief") {
		t.Fatalf("the engine is not asked for what has not begun: %+v", w.runs)
	}
	return w, w.runs["thief"][0].Piece
}

// TestWhatIsCurtailedMayBeDroppedAlready: the drop has come while the engine was asked.
func TestWhatIsCurtailedMayBeDroppedAlready(t *testing.T) {
	w, p := startedTogether(t)
	w.step("home", CancelJob{p.Job})
	w.settle()
	w.step("thief", Curtailed{Piece: p, Left: p.Len() - 1})
	p.Hi = p.Lo + 1
	w.runs["thief"] = nil
	w.step("thief", Finished{Piece: p, State: task.Cancelled, Ran: time.Second})
	w.pass(30 * time.Second)
	if n := len(w.runs["thief"]); n > 0 {
		t.Errorf("%d runs of a job that is cancelled begin", n)
	}
}

// TestWhatIsCurtailedMayBeUnwantedInPart: some of the tasks that run as one were cancelled, and had to run on with the others.
func TestWhatIsCurtailedMayBeUnwantedInPart(t *testing.T) {
	for _, begun := range []bool{true, false} {
		w, p := startedTogether(t)
		gone := Span{p.Lo, p.Lo + 1}
		if !begun {
			gone = Span{p.Hi - 2, p.Hi}
		}
		w.step("home", CancelTasks{Job: p.Job, Span: gone})
		w.settle()
		if did[Halt](w, "thief") {
			t.Fatal("the others are stopped with them")
		}
		w.step("thief", Curtailed{Piece: p, Left: p.Len() - 1})
		if did[Halt](w, "thief") != begun {
			t.Errorf("begun %v: what runs is stopped: %v", begun, !begun)
		}
		p.Hi = p.Lo + 1
		w.step("thief", Finished{Piece: p, State: task.Done, Ran: time.Second})
		w.runs["thief"] = w.runs["thief"][1:]
		w.settle()
		for len(w.runs["thief"]) > 0 {
			for _, r := range w.runs["thief"] {
				if _, ok := r.Piece.intersect(gone); ok {
					t.Errorf("%v begins, and %v is cancelled", r.Piece, gone)
				}
			}
			w.done("thief", time.Second)
		}
	}
}

// TestWhatIsCurtailedIsFoundAfterANewEpoch: its holder has shown all of it as running.
func TestWhatIsCurtailedIsFoundAfterANewEpoch(t *testing.T) {
	w, p := startedTogether(t)
	w.step("thief", Broken{Peer: "home", Up: true, Epoch: w.nodes["thief"].uplinks["home"].epoch})
	w.pass(2 * time.Second)
	w.step("thief", Curtailed{Piece: p, Left: p.Len() - 1})
	w.settle()
	w.step("home", Resize{Cores: 30})
	w.pass(time.Minute)
	if n := w.nodes["thief"].uplinks["home"].unstartedTasks(); n > 0 {
		t.Errorf("%d tasks wait beside idle cores", n)
	}
}

// TestARecallOfPartOfARunIsAnswered: without an answer the recall would be repeated for ever.
func TestARecallOfPartOfARunIsAnswered(t *testing.T) {
	w, p := startedTogether(t)
	w.step("thief", Curtailed{Piece: p, Left: p.Len() - 3})
	w.settle()
	w.step("home", Resize{Cores: 30})
	w.pass(30 * time.Second)
	w.recallsStop(t, "home", "thief")
}

// recallsStop checks that a grantor does not go on for ten minutes to recall tasks that do not wait any more.
func (w *concert) recallsStop(t *testing.T, from, to PeerID) {
	t.Helper()
	before := len(messages[Recall](w, from, to))
	w.pass(10 * time.Minute)
	if n := len(messages[Recall](w, from, to)) - before; n > 20 {
		t.Errorf("%d recalls in ten minutes in which nothing waits", n)
	}
}
