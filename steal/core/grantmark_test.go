package core

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// TestNothingIsGrantedAboveTheMarkOnDisk: a restarted home would start it while it runs elsewhere.
func TestNothingIsGrantedAboveTheMarkOnDisk(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "peer": 4})
	w.busy = true
	w.submit("home", 100, Terms{Name: "c", Kind: task.KindProc, Durable: true, Estimate: time.Second})
	id := w.nodes["home"].allJobs[0].id
	w.know("peer", "home", 0, time.Minute)
	w.pass(time.Second)
	if n := len(messages[Grant](w, "home", "peer")); n > 0 {
		t.Fatalf("%d grants, and the disk has nothing", n)
	}
	w.busy, w.disk[id] = false, *w.nodes["home"].jobs[id].pendingGrantMark
	w.step("home", Marked{id})
	for range 10 {
		w.pass(time.Second) // checkMark looks at each grant
		w.done("peer", time.Second)
	}
	if below := w.disk[id].Below; below < 20 || below > 90 {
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
	w := newConcert(t, map[PeerID]int{"home": 2, "peer": 2})
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Estimate: time.Second}
	w.submit("home", 100, terms)
	w.know("peer", "home", 0, time.Minute)
	w.pass(time.Second)
	id := w.nodes["home"].allJobs[0].id
	below := w.disk[id].Below
	if len(w.runs["peer"]) != 2 || below > 10 {
		t.Fatalf("%d run at the peer, and the mark is %d", len(w.runs["peer"]), below)
	}
	if !back {
		w.lost = between("home", "peer")
	}
	if leaves {
		w.step("peer", Left{"home"})
	}
	w.restart(terms, id, 100)
	if r := w.runs["home"]; len(r) != 2 || r[0].Piece.Lo < below || r[1].Piece.Lo < below {
		t.Fatalf("%+v start at once, and the mark is %d", r, below)
	}
	started := func() bool {
		return slices.ContainsFunc(w.runs["home"], func(r Run) bool { return r.Piece.Lo < below })
	}
	w.pass(3 * time.Second)
	w.done("home", time.Second)
	if started() != back {
		t.Errorf("the peer is back: %v; what it has not shown starts: %v", back, started())
	}
	w.pass(LeaseTTL)
	w.done("home", time.Second)
	if !started() && !back {
		t.Error("it does not start after a lease either")
	}
	if n := len(w.runs["peer"]); back && n != 2 {
		t.Errorf("%d run at the peer", n)
	}
}

// TestWhatIsLentOnOutlivesAHomeThatLeaves: the command of a third node runs on, and its outcome waits for the home.
func TestWhatIsLentOnOutlivesAHomeThatLeaves(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1, "other": 2})
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Sleep: true, Estimate: 100 * time.Millisecond}
	w.nodes["middle"].uplinkTo("home").stealWindow = 3
	w.submit("home", 3, terms)
	w.know("middle", "home", 0, time.Minute)
	w.pass(time.Second)
	w.know("thief", "middle", 0, time.Minute)
	w.pass(2 * time.Second)
	if len(w.runs["thief"]) != 1 {
		t.Fatalf("%d run at the thief", len(w.runs["thief"]))
	}
	lent := w.runs["thief"][0].Piece
	w.lost = between("home", "middle")
	for _, id := range []PeerID{"middle", "thief", "other"} {
		w.step(id, Left{"home"})
	}
	for range 12 { // the machine of the home says that no process of it runs
		w.pass(time.Second)
		w.step("middle", Down{"home", w.now})
		w.settle()
	}
	if n := w.nodes["middle"].Held(); n != 1 {
		t.Errorf("a drain of the middle waits for %d tasks", n)
	}
	w.restart(terms, lent.Job, 3)
	w.lost = nil
	w.know("other", "home", 0, time.Minute)
	w.pass(5 * time.Second)
	for _, e := range w.did["thief"] {
		if stop, ok := e.(Halt); ok {
			t.Errorf("what was lent on ends: %+v", stop)
		}
	}
	for _, r := range w.runs["other"] {
		if r.Piece.Lo == lent.Lo {
			t.Errorf("%v runs a second time", lent)
		}
	}
	w.done("thief", time.Minute)
	w.pass(time.Second)
	if all := commitsOf(w, "home", lent.Lo); len(all) != 1 || all[0].State != task.Done || all[0].Host != "thief" {
		t.Errorf("outcomes of what was lent on: %+v", all)
	}
}
