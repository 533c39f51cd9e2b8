package core

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// TestNothingStartsAfterItsLease: a process that was frozen may handle a free core before its timers have fired.
func TestNothingStartsAfterItsLease(t *testing.T) {
	for _, kind := range []task.Kind{task.KindProc, task.KindFunc} {
		w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
		w.members()
		w.nodes["thief"].uplinkTo("home").stealWindow = 2
		w.submit("home", 2, Terms{Kind: kind, Estimate: 100 * time.Millisecond})
		w.pass(5 * time.Second)
		if n := w.nodes["thief"].uplinks["home"].unstartedTasks(); n != 1 || len(w.runs["thief"]) != 1 {
			t.Fatalf("%v: %d wait, %d run", kind, n, len(w.runs["thief"]))
		}
		first := w.runs["thief"][0].Piece
		w.now += HolderTTL + time.Second
		w.step("thief", Finished{Piece: first, State: task.Done, Ran: time.Second})
		if n := len(w.runs["thief"]); n != 1 {
			t.Errorf("%v: another starts after the lease", kind)
		}
	}
}

// TestDeadlinesNest: what a middle lends on does not outlive its own lease, however often the thief beats.
func TestDeadlinesNest(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1})
	w.nodes["middle"].uplinkTo("home").stealWindow = 3
	w.submit("home", 3, Terms{Kind: task.KindProc, Estimate: 100 * time.Millisecond})
	w.know("middle", "home", 0, time.Minute)
	w.pass(time.Second)
	w.know("thief", "middle", 0, time.Minute)
	w.pass(2 * time.Second)
	if len(w.runs["middle"]) != 1 || len(w.runs["thief"]) != 1 {
		t.Fatalf("%+v", w.runs)
	}
	w.deaf["home"] = true
	lent := w.nodes["thief"].uplinks["middle"].jobList[0].slots[0].lane
	own := w.nodes["middle"].uplinks["home"].lanes[0]
	for end := own.expiresAt; w.now < end-200*time.Millisecond; w.pass(200 * time.Millisecond) {
		if lent.expiresAt > end {
			t.Fatalf("the lease of what was lent on outlives the middle's by %v", lent.expiresAt-end)
		}
	}
}

// TestAHolderThatGaveUpComesBackAsNew: the holder has forgotten what it ran, so its grantor waits for the old
// lease before it grants commands again.
func TestAHolderThatGaveUpComesBackAsNew(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.members()
	w.pass(5 * time.Second)
	w.submit("home", 1, Terms{Kind: task.KindProc})
	w.pass(time.Second)
	thief := w.nodes["thief"]
	before := len(messages[Hello](w, "thief", "home"))
	thief.abandonGrantor(thief.uplinks["home"])
	thief.offerTo("home", true)
	w.pass(time.Second)
	if len(messages[Hello](w, "thief", "home")) == before {
		t.Fatal("it does not come back")
	}
	if st, _ := w.nodes["home"].allJobs[0].state.Get(0); st != taskHeld || len(messages[Grant](w, "home", "thief")) != 1 {
		t.Error("the command is granted again before the old lease is over")
	}
}
