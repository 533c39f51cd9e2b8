package lease_test

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestNothingIsGrantedAboveTheMarkOnDisk: a restarted home would start it while it runs elsewhere.
func TestNothingIsGrantedAboveTheMarkOnDisk(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "peer": 4})
	w.Busy = true
	w.Submit("home", 100, Terms{Name: "c", Kind: task.KindProc, Durable: true, Estimate: time.Second})
	id := w.Nodes["home"].Jobs()[0].ID
	w.Know("peer", "home", 0, time.Minute)
	w.Pass(time.Second)
	if n := len(Messages[Grant](w, "home", "peer")); n > 0 {
		t.Fatalf("%d grants, and the disk has nothing", n)
	}
	w.Busy, w.Disk[id] = false, *w.Nodes["home"].Leases.Job(id).PendingGrantMark()
	w.Step("home", Marked{Job: id})
	for range 10 {
		w.Pass(time.Second) // checkMark looks at each grant
		w.Done("peer", time.Second)
	}
	if below := w.Disk[id].Below; below < 20 || below > 90 {
		t.Errorf("after 40 tasks or so the mark is %d", below)
	}
}

// TestARestartedHomeWaitsOnlyForWhatPeersMayHave: the rest of a job goes on at once, and what no peer shows as soon as all have shown what they hold.
func TestARestartedHomeWaitsOnlyForWhatPeersMayHave(t *testing.T) {
	for _, back := range []bool{true, false} {
		restartsWhilePeersHave(t, back, false)
	}
	restartsWhilePeersHave(t, true, true)
}

// restartsWhilePeersHave restarts a home, which may have said goodbye, and whose peer may be back.
func restartsWhilePeersHave(t *testing.T, back, leaves bool) {
	t.Helper()
	w := NewConcert(t, map[PeerID]int{"home": 2, "peer": 2})
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Estimate: time.Second}
	w.Submit("home", 100, terms)
	w.Know("peer", "home", 0, time.Minute)
	w.Pass(time.Second)
	id := w.Nodes["home"].Jobs()[0].ID
	below := w.Disk[id].Below
	if len(w.Runs["peer"]) != 2 || below > 10 {
		t.Fatalf("%d run at the peer, and the mark is %d", len(w.Runs["peer"]), below)
	}
	if !back {
		w.Lost = between("home", "peer")
	}
	if leaves {
		w.Step("peer", Left{Peer: "home"})
	}
	restart(w, terms, id, 100)
	if r := w.Runs["home"]; len(r) != 2 || r[0].Piece.Lo < below || r[1].Piece.Lo < below {
		t.Fatalf("%+v start at once, and the mark is %d", r, below)
	}
	started := func() bool {
		return slices.ContainsFunc(w.Runs["home"], func(r Run) bool { return r.Piece.Lo < below })
	}
	w.Pass(3 * time.Second)
	w.Done("home", time.Second)
	if started() != back {
		t.Errorf("the peer is back: %v; what it has not shown starts: %v", back, started())
	}
	w.Pass(LeaseTTL)
	w.Done("home", time.Second)
	if !started() && !back {
		t.Error("it does not start after a lease either")
	}
	if n := len(w.Runs["peer"]); back && n != 2 {
		t.Errorf("%d run at the peer", n)
	}
}

// TestWhatIsLentOnOutlivesAHomeThatLeaves: the command of a third node runs on, and its outcome waits for the home.
func TestWhatIsLentOnOutlivesAHomeThatLeaves(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1, "other": 2})
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Sleep: true, Estimate: 100 * time.Millisecond}
	w.Nodes["middle"].SetStealWindow("home", 3)
	w.Submit("home", 3, terms)
	w.Know("middle", "home", 0, time.Minute)
	w.Pass(time.Second)
	w.Know("thief", "middle", 0, time.Minute)
	w.Pass(2 * time.Second)
	if len(w.Runs["thief"]) != 1 {
		t.Fatalf("%d run at the thief", len(w.Runs["thief"]))
	}
	lent := w.Runs["thief"][0].Piece
	w.Lost = between("home", "middle")
	for _, id := range []PeerID{"middle", "thief", "other"} {
		w.Step(id, Left{Peer: "home"})
	}
	for range 12 { // the machine of the home says that no process of it runs
		w.Pass(time.Second)
		w.Step("middle", Down{Peer: "home", Since: w.Now})
		w.Settle()
	}
	if n := w.Nodes["middle"].Held(); n != 1 {
		t.Errorf("a drain of the middle waits for %d tasks", n)
	}
	restart(w, terms, lent.Job, 3)
	w.Lost = nil
	w.Know("other", "home", 0, time.Minute)
	w.Pass(5 * time.Second)
	for _, e := range w.Did["thief"] {
		if stop, ok := e.(Halt); ok {
			t.Errorf("what was lent on ends: %+v", stop)
		}
	}
	for _, r := range w.Runs["other"] {
		if r.Piece.Lo == lent.Lo {
			t.Errorf("%v runs a second time", lent)
		}
	}
	w.Done("thief", time.Minute)
	w.Pass(time.Second)
	if all := CommitsOf(w, "home", lent.Lo); len(all) != 1 || all[0].State != task.Done || all[0].Host != "thief" {
		t.Errorf("outcomes of what was lent on: %+v", all)
	}
}
