package lease_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/lease"
	"github.com/filchsched/filch/steal/internal/thief"
)

// TestNothingStartsAfterItsLease: a process that was frozen may handle a free core before its timers have fired.
func TestNothingStartsAfterItsLease(t *testing.T) {
	for _, kind := range []task.Kind{task.KindProc, task.KindFunc} {
		w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
		w.Members()
		w.Nodes["thief"].SetStealWindow("home", 2)
		w.Submit("home", 2, Terms{Kind: kind, Estimate: 100 * time.Millisecond})
		w.Pass(5 * time.Second)
		if n := w.Nodes["thief"].Leases.Uplink("home").UnstartedTasks(); n != 1 || len(w.Runs["thief"]) != 1 {
			t.Fatalf("%v: %d wait, %d run", kind, n, len(w.Runs["thief"]))
		}
		first := w.Runs["thief"][0].Piece
		w.Now += HolderTTL + time.Second
		w.Step("thief", Finished{Piece: first, State: task.Done, Ran: time.Second})
		if n := len(w.Runs["thief"]); n != 1 {
			t.Errorf("%v: another starts after the lease", kind)
		}
	}
}

// TestDeadlinesNest: what a middle lends on does not outlive its own lease, however often the thief beats.
func TestDeadlinesNest(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1})
	w.Nodes["middle"].SetStealWindow("home", 3)
	w.Submit("home", 3, Terms{Kind: task.KindProc, Estimate: 100 * time.Millisecond})
	w.Know("middle", "home", 0, time.Minute)
	w.Pass(time.Second)
	w.Know("thief", "middle", 0, time.Minute)
	w.Pass(2 * time.Second)
	if len(w.Runs["middle"]) != 1 || len(w.Runs["thief"]) != 1 {
		t.Fatalf("%+v", w.Runs)
	}
	w.Deaf["home"] = true
	lent := w.Nodes["thief"].Leases.Uplink("middle").FirstSlotLane()
	own := w.Nodes["middle"].Leases.Uplink("home").Lanes()[0]
	for end := own.ExpiresAt(); w.Now < end-200*time.Millisecond; w.Pass(200 * time.Millisecond) {
		if lent.ExpiresAt() > end {
			t.Fatalf("the lease of what was lent on outlives the middle's by %v", lent.ExpiresAt()-end)
		}
	}
}

// TestAHolderThatGaveUpComesBackAsNew: the holder has forgotten what it ran, so its grantor waits for the old
// lease before it grants commands again.
func TestAHolderThatGaveUpComesBackAsNew(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 1, Terms{Kind: task.KindProc})
	w.Pass(time.Second)
	holder := w.Nodes["thief"]
	before := len(Messages[Hello](w, "thief", "home"))
	holder.Leases.AbandonGrantor(holder.Leases.Uplink("home"))
	view := *Field[thief.Node](holder.Thief, "node")
	view.PlaceOffer("home", thief.Offer{Number: *Field[uint64](holder.Thief, "lifelineOffer"), Standing: true})
	w.Pass(time.Second)
	if len(Messages[Hello](w, "thief", "home")) == before {
		t.Fatal("it does not come back")
	}
	if st := w.Nodes["home"].Jobs()[0].StateOf(0); st != lease.Held || len(Messages[Grant](w, "home", "thief")) != 1 {
		t.Error("the command is granted again before the old lease is over")
	}
}
