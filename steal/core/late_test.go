package core

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// TestAnOldSetDoesNotReviveAFailure: outcomes may overtake sets, which travel on another stream; and a set may come so late that
// the task has failed once more, elsewhere.
func TestAnOldSetDoesNotReviveAFailure(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	for _, c := range w.nodes {
		c.cfg.Loose = true
	}
	w.submit("home", 1, Terms{Retries: 2, Estimate: time.Second})
	first, second := PeerID("a"), PeerID("b")
	w.know(first, "home", 0, time.Minute)
	w.pass(2 * time.Second)
	fail := func(id PeerID) {
		p := w.runs[id][0].Piece
		w.runs[id] = nil
		w.step(id, Finished{Piece: p, State: task.Failed, Exit: 1, Ran: time.Second})
	}
	stalled := func(f flight) bool { return f.from == first && !f.frame.Data }
	u := w.nodes[first].uplinks["home"]
	w.deaf["home"], u.mustListAllClaims, u.nextHeartbeatAt = true, true, w.now
	w.step(first, Tick{}) // shows that it runs
	set := slices.Clone(w.wire)
	w.wire = nil
	w.deaf["home"] = false
	w.lost = stalled
	fail(first)
	outcome := w.wire[slices.IndexFunc(w.wire, func(f flight) bool { return f.frame.Data })]
	w.settle()
	w.know(second, "home", 0, time.Minute)
	w.pass(time.Second / 2)
	if len(w.runs[second]) != 1 {
		t.Fatalf("it is not tried at %s: %v", second, w)
	}
	fail(second)
	w.deaf[first], w.deaf[second] = true, true
	w.settle()
	w.lost = nil
	w.wire = append(w.wire, set...)
	w.settle()
	outcome.frame.Seq++ // it was not acknowledged yet, and is sent again
	w.wire = append(w.wire, outcome)
	w.settle()
	home := w.nodes["home"]
	if n := home.Failures(home.allJobs[0].id, 0); n != 2 {
		t.Errorf("%d failures of 2 are counted", n)
	}
}

// TestAGrantOfAnOlderEpochStartsNothing: the set that began the next epoch did not show its task, so that the home has
// granted it to another peer.
func TestAGrantOfAnOlderEpochStartsNothing(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.members()
	w.pass(5 * time.Second)
	var late flight
	w.lost = func(f flight) bool {
		_, ok := f.frame.Msg.(Grant)
		if ok {
			late = f
		}
		return ok
	}
	w.submit("home", 1, Terms{Kind: task.KindProc, Estimate: time.Second})
	w.settle()
	w.lost = nil
	holder := late.to
	u := w.nodes[holder].uplinks["home"]
	w.pass(idleHeartbeatInterval + 2*time.Second)
	if u.state != linkOpen || u.epoch == late.frame.Epoch {
		t.Fatalf("%s goes on in an epoch of which it lacks a frame\n%v", holder, w)
	}
	if len(w.runs["a"])+len(w.runs["b"]) != 1 || len(w.runs[holder]) > 0 {
		t.Fatalf("the task does not run at the other peer than %s\n%v", holder, w)
	}
	late.frame.Seq = u.lastReceivedSeq + 1 // its epoch alone shows that it is late
	w.wire = append(w.wire, late)
	w.settle()
	if len(w.runs[holder]) > 0 {
		t.Error("a grant of an older epoch starts a task that runs at another peer")
	}
}

// TestAnOutcomeFailsATaskOnce, however often it lists the failure.
func TestAnOutcomeFailsATaskOnce(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.submit("home", 1, Terms{Retries: 2, Estimate: time.Second})
	w.know("thief", "home", 0, time.Minute)
	w.pass(time.Second)
	x := Exception{State: task.Failed, Exit: 1}
	w.step("thief", Finished{Piece: w.runs["thief"][0].Piece, State: task.Done, Exceptions: []Exception{x, x, x}, Ran: time.Second})
	w.settle()
	home := w.nodes["home"]
	if n := home.Failures(home.allJobs[0].id, 0); n != 1 || did[Commit](w, "home") {
		t.Errorf("%d failures of 1 are counted", n)
	}
}

// TestAnOutcomeSpeaksOfItsOwnTasks, whatever indices a peer reports.
func TestAnOutcomeSpeaksOfItsOwnTasks(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.submit("home", 1, Terms{Estimate: time.Second})
	w.know("thief", "home", 0, time.Minute)
	w.pass(time.Second)
	w.step("thief", Finished{Piece: w.runs["thief"][0].Piece, State: task.Done, Exceptions: []Exception{{Index: 1<<64 - 1, State: task.Failed}}, Ran: time.Second})
	w.settle()
	for e := range w.nodes["home"].allJobs[0].log.allEntries() {
		if l := e.toLine(); l.Span != (Span{0, 1}) {
			t.Errorf("of a job of one task it is told what became of %+v: %s %s", l.Span, l.What, l.Why)
		}
	}
}

// TestEndsThatWaitForADeadMiddleDoNotBlockTheTask: its home has given that attempt up, and grants the next one.
func TestEndsThatWaitForADeadMiddleDoNotBlockTheTask(t *testing.T) {
	for _, ended := range []bool{false, true} {
		w := newConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1})
		w.members()
		w.pass(2 * time.Second)
		w.lost = between("home", "thief")
		w.nodes["middle"].uplinkTo("home").stealWindow = 8
		w.submit("home", 40, Terms{Kind: task.KindProc, Estimate: 10 * time.Millisecond, Where: Where{On: []PeerID{"middle", "thief"}}})
		for range 8 {
			w.pass(50 * time.Millisecond)
			w.done("middle", 10*time.Millisecond)
		}
		w.know("thief", "middle", 0, time.Minute)
		w.pass(time.Second)
		if len(w.runs["thief"]) != 1 {
			t.Fatalf("%d run at the thief", len(w.runs["thief"]))
		}
		w.lost = func(f flight) bool { return f.from == "middle" || f.to == "middle" }
		if ended {
			w.done("thief", time.Second)
		} else {
			w.pass(HolderTTL)
			r := w.runs["thief"][0]
			w.runs["thief"] = w.runs["thief"][1:]
			w.step("thief", Finished{Piece: r.Piece, State: task.Cancelled}) // by its leash
		}
		for range 120 {
			w.pass(time.Second)
			w.done("thief", 10*time.Millisecond)
		}
		if !did[JobDone](w, "home") {
			t.Errorf("ended %v: after two minutes the thief holds %v", ended, w.nodes["thief"].uplinks["middle"].claims())
		}
	}
}

// TestAnOutcomeWaitsForItsHome, though the next attempt comes by way of another peer meanwhile: the result of hours is not
// thrown away because its home could not be reached for some seconds.
func TestAnOutcomeWaitsForItsHome(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "middle": 0, "thief": 1})
	w.members()
	w.pass(2 * time.Second)
	w.submit("home", 1, Terms{Kind: task.KindProc, Estimate: time.Second})
	w.settle()
	w.lost = between("home", "thief")
	next := w.runs["thief"][0]
	w.done("thief", time.Second)
	w.pass(LeaseTTL + time.Second)
	next.Piece.Attempt.N++
	u := w.nodes["thief"].uplinkTo("middle")
	w.step("thief", Received{From: "middle", Frame: Frame{Inc: 1, Session: u.session, Epoch: u.epoch, Seq: u.lastReceivedSeq + 1,
		Msg: Grant{N: u.lastAppliedGrant + 1, Parts: []Part{{Piece: next.Piece, Terms: next.Terms}}, Lanes: []LaneLeft{{0, HolderTTL}}}}})
	if len(w.runs["thief"]) != 1 {
		t.Fatal("the next attempt does not start")
	}
	w.lost = nil
	w.pass(3 * time.Second)
	if !did[JobDone](w, "home") {
		t.Error("its outcome is forgotten")
	}
}

// TestAnOutcomeGoesUpPastWhatWasStoppedBefore: of the former attempt only its end waits there, which the home no longer needs.
func TestAnOutcomeGoesUpPastWhatWasStoppedBefore(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "middle": 0, "thief": 1})
	w.members()
	w.pass(2 * time.Second)
	w.submit("home", 1, Terms{Kind: task.KindProc, Estimate: time.Second})
	w.settle()
	w.lost = between("home", "thief")
	w.pass(HolderTTL)
	next := w.runs["thief"][0]
	w.runs["thief"] = nil
	w.step("thief", Finished{Piece: next.Piece, State: task.Cancelled}) // by its leash
	w.pass(LeaseTTL)
	next.Piece.Attempt.N++
	ticket := w.nodes["home"].issueWarrant(next.Piece.Job, next.Piece.Span, next.Piece.Attempt, "middle")
	u := w.nodes["thief"].uplinkTo("middle")
	w.lost = func(f flight) bool { return f.from == "thief" || f.to == "thief" }
	w.step("thief", Received{From: "middle", Frame: Frame{Inc: 1, Session: u.session, Epoch: u.epoch, Seq: u.lastReceivedSeq + 1,
		Msg: Grant{N: u.lastAppliedGrant + 1, Parts: []Part{{Piece: next.Piece, Terms: next.Terms, Warrant: ticket}}, Lanes: []LaneLeft{{0, HolderTTL}}}}})
	if w.done("thief", time.Second) != 1 {
		t.Fatal("the next attempt does not start")
	}
	w.pass(HolderTTL)
	w.lost = between("middle", "thief")
	w.pass(3 * time.Second)
	if !did[JobDone](w, "home") {
		t.Error("its outcome is forgotten")
	}
}

// TestANodeWithoutCoresKeepsNothing for long: it has tasks only for peers that wait there, and if none takes them another node may.
func TestANodeWithoutCoresKeepsNothing(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1})
	w.nodes["a"].uplinkTo("home").stealWindow = 3
	w.submit("home", 3, Terms{Estimate: 100 * time.Millisecond})
	w.know("a", "home", 0, time.Minute)
	w.pass(time.Second)
	a := w.nodes["a"]
	if a.Held() < 2 {
		t.Fatalf("it has %d", a.Held())
	}
	w.step("a", Resize{0})
	w.pass(refusalTTL)
	if n := a.Held(); n != 1 {
		t.Errorf("it has %d, want the one that runs", n)
	}
}
