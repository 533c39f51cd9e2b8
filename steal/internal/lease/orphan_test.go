package lease_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// portless is a command that runs at a peer, which has it from the node of its home. That home, a run beside a node of the first release,
// has no port. cut is whether peer and node hear each other.
func portless(t *testing.T) (w *Concert, cut *bool) {
	w, _ = LentOnOf(t, "guest", task.KindProc)
	cut = new(bool)
	w.Lost = func(f Flight) bool {
		return (f.From == "thief" || f.To == "thief") && (*cut || f.From == "guest" || f.To == "guest")
	}
	return w, cut
}

// TestAnOutcomeWaitsForTheNodeOfAPortlessHome: there is no other way to it than the one that was cut.
func TestAnOutcomeWaitsForTheNodeOfAPortlessHome(t *testing.T) {
	w, cut := portless(t)
	*cut = true
	w.Done("thief", time.Second)
	w.Pass(HolderTTL + time.Second)
	*cut = false
	w.Pass(5 * time.Second)
	if n := len(w.Runs["thief"]); n > 0 {
		t.Errorf("%d run at the peer again", n)
	}
	for range 10 {
		w.Done("middle", time.Second)
		w.Pass(time.Second)
	}
	if !Did[JobDone](w, "guest") {
		t.Errorf("the outcome has not come\n%v", w)
	}
}

// TestNothingIsKeptForAPortlessHomeWhoseNodeHasRestarted: that node knows nothing of it, and the home goes on alone.
func TestNothingIsKeptForAPortlessHomeWhoseNodeHasRestarted(t *testing.T) {
	w, cut := portless(t)
	*cut = true
	w.Done("thief", time.Second)
	cfg := w.Nodes["middle"].State.Config
	cfg.Incarnation++
	w.Nodes["middle"] = NewNode(cfg, w.Now)
	*cut = false
	w.Pass(2 * LeaseTTL)
	if n := w.Nodes["thief"].Held(); n != 0 {
		t.Errorf("the peer holds %d still", n)
	}
}
