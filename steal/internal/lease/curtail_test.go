package lease_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/local"
	"github.com/filchsched/filch/steal/internal/proto"
)

// startedTogether is a thief that runs several of a home's 20 functions as one, which has just been asked to be curtailed.
func startedTogether(t *testing.T) (w *Concert, p Piece) {
	w = NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Nodes["thief"].SetStealWindow("home", 100)
	w.Members()
	w.Submit("home", 20, Terms{Kind: task.KindFunc, Estimate: 20 * time.Microsecond})
	w.Know("thief", "home", 0, time.Minute)
	w.Pass(5*time.Millisecond + local.BatchSplitDelay)
	if len(w.Runs["thief"]) != 1 || !Did[Curtail](w, "thief") {
		t.Fatalf("the engine is not asked for what has not begun: %+v", w.Runs)
	}
	return w, w.Runs["thief"][0].Piece
}

// TestWhatIsCurtailedMayBeDroppedAlready: the drop has come while the engine was asked.
func TestWhatIsCurtailedMayBeDroppedAlready(t *testing.T) {
	w, p := startedTogether(t)
	w.Step("home", CancelJob{Job: p.Job})
	w.Settle()
	w.Step("thief", Curtailed{Piece: p, Left: p.Len() - 1})
	p.Hi = p.Lo + 1
	w.Runs["thief"] = nil
	w.Step("thief", Finished{Piece: p, State: task.Cancelled, Ran: time.Second})
	w.Pass(30 * time.Second)
	if n := len(w.Runs["thief"]); n > 0 {
		t.Errorf("%d runs of a job that is cancelled begin", n)
	}
}

// TestWhatIsCurtailedMayBeUnwantedInPart: some of the tasks that run as one were cancelled, and had to run on with the others.
func TestWhatIsCurtailedMayBeUnwantedInPart(t *testing.T) {
	for _, begun := range []bool{true, false} {
		w, p := startedTogether(t)
		gone := proto.Single(p.Lo)
		if !begun {
			gone = Span{Lo: p.Hi - 2, Hi: p.Hi}
		}
		w.Step("home", CancelTasks{Job: p.Job, Span: gone})
		w.Settle()
		if Did[Halt](w, "thief") {
			t.Fatal("the others are stopped with them")
		}
		w.Step("thief", Curtailed{Piece: p, Left: p.Len() - 1})
		if Did[Halt](w, "thief") != begun {
			t.Errorf("begun %v: what runs is stopped: %v", begun, !begun)
		}
		p.Hi = p.Lo + 1
		w.Step("thief", Finished{Piece: p, State: task.Done, Ran: time.Second})
		w.Runs["thief"] = w.Runs["thief"][1:]
		w.Settle()
		for len(w.Runs["thief"]) > 0 {
			for _, r := range w.Runs["thief"] {
				if _, ok := r.Piece.Intersect(gone); ok {
					t.Errorf("%v begins, and %v is cancelled", r.Piece, gone)
				}
			}
			w.Done("thief", time.Second)
		}
	}
}

// TestWhatIsCurtailedIsFoundAfterANewEpoch: its holder has shown all of it as running.
func TestWhatIsCurtailedIsFoundAfterANewEpoch(t *testing.T) {
	w, p := startedTogether(t)
	w.Step("thief", Broken{Peer: "home", Up: true, Epoch: EpochOf(w.Nodes["thief"].Leases.Uplink("home"))})
	w.Pass(2 * time.Second)
	w.Step("thief", Curtailed{Piece: p, Left: p.Len() - 1})
	w.Settle()
	w.Step("home", Resize{Cores: 30})
	w.Pass(time.Minute)
	if n := w.Nodes["thief"].Leases.Uplink("home").UnstartedTasks(); n > 0 {
		t.Errorf("%d tasks wait beside idle cores", n)
	}
}

// TestARecallOfPartOfARunIsAnswered: without an answer the recall would be repeated for ever.
func TestARecallOfPartOfARunIsAnswered(t *testing.T) {
	w, p := startedTogether(t)
	w.Step("thief", Curtailed{Piece: p, Left: p.Len() - 3})
	w.Settle()
	w.Step("home", Resize{Cores: 30})
	w.Pass(30 * time.Second)
	w.RecallsStop(t, "home", "thief")
}

// TestCurtailedTasksDoNotCountAsStarted: the metrics would count them again on the node that runs them later.
func TestCurtailedTasksDoNotCountAsStarted(t *testing.T) {
	w, p := startedTogether(t)
	w.Step("thief", Curtailed{Piece: p, Left: p.Len() - 2})
	w.Step("home", CancelJob{Job: p.Job})
	w.Settle()
	p.Hi = p.Lo + 2
	w.Runs["thief"] = nil
	w.Step("thief", Finished{Piece: p, State: task.Cancelled, Ran: time.Second})
	times := w.Nodes["thief"].Times()[task.KindFunc]
	if got := times.Waits.Count(); got != 2 {
		t.Errorf("%d tasks count as started, want 2", got)
	}
}
