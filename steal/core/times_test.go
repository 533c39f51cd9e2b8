package core_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestTimesAreCounted: how long tasks waited where they started, how long they ran, and how long
// peers that were asked for work took to answer.
func TestTimesAreCounted(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 1})
	w.Submit("home", 2, Terms{})
	w.Pass(3 * time.Second)
	w.Done("home", 3*time.Second)
	w.Step("home", Finished{Piece: w.Runs["home"][0].Piece, State: task.Cancelled})
	w.Runs["home"] = nil
	got := w.Nodes["home"].Times()[task.KindFunc]
	if got.Waits.Count() != 3 || got.Waits.Counts[0] != 1 || got.Waits.Sum < 6*time.Second || got.Runs.Count() != 1 || got.Runs.Sum != 3*time.Second {
		t.Errorf("%+v", got)
	}
	w.Step("home", CancelJob{Job: w.Nodes["home"].Jobs()[0].ID})
	w.Members()
	w.Know("thief", "home", 3, time.Second)
	w.Deaf["thief"] = true
	for *Field[PeerID](w.Nodes["thief"].Thief, "currentVictim") == "" {
		w.Pass(10 * time.Millisecond)
	}
	w.Pass(20 * time.Millisecond)
	w.Deaf["thief"] = false
	w.Settle()
	asks := w.Nodes["thief"].Asks()
	if h := asks[w.Nodes["thief"].State.Cluster.LevelOf("home")]; h.Count() != 1 || h.Sum < 20*time.Millisecond || h.Sum > 30*time.Millisecond {
		t.Errorf("%+v", asks)
	}
}
