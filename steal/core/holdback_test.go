package core

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// timeUntilStartOn returns how long it takes until a node starts a task. No running task ends meanwhile. It gives up
// after an hour.
func (w *concert) timeUntilStartOn(node PeerID) time.Duration {
	start := w.now
	for w.settle(); len(w.runs[node]) == 0 && w.now-start < time.Hour; {
		w.pass(time.Second / 4)
	}
	return w.now - start
}

// TestAnOutdatedOfferDoesNotHoldTasksBack gives the home node a standing offer that says that an idle peer has no free
// core. Release f44c5131 leaves such offers.
func TestAnOutdatedOfferDoesNotHoldTasksBack(t *testing.T) {
	for name, row := range map[string]struct {
		avoid []PeerID
		limit time.Duration
	}{
		"no other node may run the task": {[]PeerID{"home", "busy"}, 0},
		"the other node is busy":         {[]PeerID{"home"}, maxIdleWait + maxPassOverRecheck},
	} {
		w := newConcert(t, map[PeerID]int{"home": 1, "busy": 1, "idle": 1})
		w.submit("busy", 1, Terms{Name: "other", Where: Where{Local: true}})
		for _, id := range w.order {
			w.step(id, Members{[]Member{{Peer: "busy", Cores: 1}, {Peer: "home", Cores: 1}, {Peer: "idle", Cores: 1, Speed: 200}}})
		}
		w.pass(5 * time.Second)
		offer := &w.nodes["home"].downlinks["idle"].offers[0]
		offer.Cores, offer.receivedAt = 0, w.now
		w.submit("home", 1, Terms{Where: Where{Avoid: row.avoid}})
		if waited := w.timeUntilStartOn("idle"); waited > row.limit {
			t.Errorf("%s: the task waits for %v, want at most %v", name, waited, row.limit)
		}
	}
}

// TestTasksThatNeverEndHoldOthersBackForABoundedTime stands for tasks that wait for each other.
func TestTasksThatNeverEndHoldOthersBackForABoundedTime(t *testing.T) {
	for _, home := range []PeerID{"laptop", "board"} {
		w := newUnequalConcert(t, true)
		w.submit(home, 3, commands)
		if waited := w.timeUntilStartOn("board"); waited < maxHoldBack || waited > maxHoldBack+passOverTTL {
			t.Errorf("the last task of the %s's job waits for %v, want %v", home, waited, maxHoldBack)
		}
	}
}

// TestAnotherJobHoldsTasksBackBriefly fills the fast cores with endless tasks of the same program, which may be a shell.
func TestAnotherJobHoldsTasksBackBriefly(t *testing.T) {
	for _, where := range []Where{{}, {MaxRunning: 1}} {
		w := newUnequalConcert(t, true)
		w.submit("board", 2, Terms{Kind: task.KindProc, Where: Where{On: []PeerID{"laptop"}}})
		w.pass(time.Minute)
		w.submit("board", 1, Terms{Kind: task.KindProc, Where: where})
		if waited := w.timeUntilStartOn("board"); waited > maxHoldBackForOthers+passOverTTL {
			t.Errorf("with %+v, the task waits for %v", where, waited)
		}
	}
}

// TestLongTasksOfAKnownProgramAreWaitedFor checks that the bound grows with the run time of earlier tasks.
func TestLongTasksOfAKnownProgramAreWaitedFor(t *testing.T) {
	w := newUnequalConcert(t, true)
	w.length = maxHoldBack + time.Minute
	w.run("laptop", 2, commands)
	if took := w.run("laptop", 3, commands); w.started["board"] > 0 {
		t.Errorf("the job takes %d s, and starts %v", took, w.started)
	}
}

// TestNoTaskWaitsForAClosedNode closes the fast peer while it runs tasks of the job, as a cordon does.
func TestNoTaskWaitsForAClosedNode(t *testing.T) {
	w := newUnequalConcert(t, true)
	w.submit("board", 3, commands)
	w.pass(time.Second)
	w.step("board", Members{[]Member{{Peer: "board", Cores: 1, Speed: 200}, {Peer: "laptop", Cores: 2, IsClosed: true}}})
	if waited := w.timeUntilStartOn("board"); waited > passOverTTL {
		t.Errorf("the last task waits for %v", waited)
	}
}

// TestARestoredOfferIsRenewedWhenACoreIsFree sends a standing offer again while the thief is busy, as happens after a
// steal request has replaced it.
func TestARestoredOfferIsRenewedWhenACoreIsFree(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.members()
	w.submit("home", 1, Terms{Kind: task.KindProc, Estimate: 10 * time.Millisecond})
	w.pass(5 * time.Second)
	thief := w.nodes["thief"]
	thief.thief.lifelineOfferBusy = false // as if the offer had been placed before the task started
	w.know("thief", "home", 0, time.Minute)
	w.pass(5 * time.Second)
	w.done("thief", 10*time.Millisecond)
	w.settle()
	if offers := w.nodes["home"].downlinks["thief"].offers; len(offers) != 1 || offers[0].Cores != 1 {
		t.Errorf("the idle thief has left the offers %+v", offers)
	}
}
