package lease_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestAHaltedJobRunsNowhere: PauseJob with Halt ends what runs at home and at peers, also at one that comes back later. When the job goes on, its tasks
// start anew.
func TestAHaltedJobRunsNowhere(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 1})
	w.Members()
	w.Submit("home", 3, Terms{Kind: task.KindProc, Durable: true, Estimate: time.Hour})
	w.Know("thief", "home", 1, 3*time.Hour)
	w.Pass(time.Second)
	if len(w.Runs["home"]) != 1 || len(w.Runs["thief"]) != 1 {
		t.Fatalf("%d run at home, %d at the thief", len(w.Runs["home"]), len(w.Runs["thief"]))
	}
	id := w.Runs["home"][0].Piece.Job
	w.Lost = func(f Flight) bool { return f.To == "thief" }
	w.Step("home", PauseJob{Job: id, On: true, Halt: true})
	w.Step("home", Finished{Piece: w.Runs["home"][0].Piece, State: task.Cancelled})
	w.Settle()
	w.Step("thief", Broken{Peer: "home", Up: true})
	w.Lost = nil
	w.Pass(2 * time.Second)
	halted := 0
	for _, node := range []PeerID{"home", "thief"} {
		for _, e := range w.Did[node] {
			if _, ok := e.(Halt); ok {
				halted++
			}
		}
	}
	if halted != 2 {
		t.Errorf("%d of 2 commands were ended", halted)
	}
	w.Step("thief", Finished{Piece: w.Runs["thief"][0].Piece, State: task.Cancelled})
	w.Pass(time.Minute)
	if h, s := len(w.Runs["home"]), len(w.Runs["thief"]); h+s != 2 {
		t.Errorf("%d tasks of a halted job were started", h+s-2)
	}
	w.Step("home", PauseJob{Job: id})
	w.Pass(3 * time.Second)
	if h, s := len(w.Runs["home"]), len(w.Runs["thief"]); h != 2 || s != 2 {
		t.Errorf("when it goes on, %d start at home, and %d at the thief", h-1, s-1)
	}
}

// TestAJobIsRestoredLate: after the lease of an earlier life of the home, its tasks start as soon as the job is there and not paused.
func TestAJobIsRestoredLate(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 4})
	w.Pass(time.Minute)
	r := Restored{Job: JobID{Home: "home", Seq: 7}, Terms: Terms{Name: "f", Kind: task.KindProc, Durable: true}, N: 3, Committed: []Span{{Lo: 1, Hi: 2}}}
	w.Step("home", Restore{Restored: r, Paused: true})
	w.Pass(time.Minute)
	if n := len(w.Runs["home"]); n > 0 {
		t.Errorf("%d of a paused job run", n)
	}
	w.Step("home", PauseJob{Job: r.Job})
	w.Pass(0)
	if n := len(w.Runs["home"]); n != 2 {
		t.Errorf("%d run, want 2", n)
	}
}
