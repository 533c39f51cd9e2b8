package core

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file has one scenario for each of those rules of the protocol (doc.go) that the simulator needs luck to break.
// The test's comment begins with the rule.

// heldByThief is a home and a thief, and the thief runs one of its two tasks.
func heldByThief(t *testing.T, kind task.Kind) (w *concert, u *uplink) {
	w = newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.nodes["thief"].uplinkTo("home").stealWindow = 3
	w.submit("home", 2, Terms{Kind: kind, Estimate: 100 * time.Millisecond})
	w.know("thief", "home", 0, time.Minute)
	w.pass(2 * time.Second)
	u = w.nodes["thief"].uplinks["home"]
	if len(w.runs["thief"]) != 1 || u.unstartedTasks() != 1 {
		t.Fatalf("%d run, %d wait", len(w.runs["thief"]), u.unstartedTasks())
	}
	return w, u
}

// lentOn is a home, a middle and a thief that runs what the middle has lent on.
func lentOn(t *testing.T, kind task.Kind) (w *concert, u *uplink) {
	return lentOnOf(t, "home", kind)
}

func lentOnOf(t *testing.T, home PeerID, kind task.Kind) (w *concert, u *uplink) {
	w = newConcert(t, map[PeerID]int{home: 0, "middle": 1, "thief": 1})
	w.nodes["middle"].uplinkTo(home).stealWindow = 3
	w.submit(home, 3, Terms{Kind: kind, Estimate: 100 * time.Millisecond})
	w.know("middle", home, 0, time.Minute)
	w.pass(time.Second)
	w.know("thief", "middle", 0, time.Minute)
	w.pass(2 * time.Second)
	if len(w.runs["middle"]) != 1 || len(w.runs["thief"]) != 1 {
		t.Fatalf("%+v", w.runs)
	}
	return w, w.nodes["thief"].uplinks["middle"]
}

// shown is the state that a peer's last hello shows of a piece.
func (w *concert) shown(from, to PeerID, p Piece) (s ClaimState, ok bool) {
	all := messages[Hello](w, from, to)
	if len(all) == 0 {
		return 0, false
	}
	for _, q := range all[len(all)-1].Claims {
		if q.Piece == p {
			return q.State, true
		}
	}
	return 0, false
}

// noend: the answer to a recall that comes too late is no end. The holder would take its acknowledgement for that of the outcome,
// which may be on its way.
func TestAnOutcomeOutlivesTheAnswerToARecall(t *testing.T) {
	w, _ := heldByThief(t, task.KindFunc)
	p := w.runs["thief"][0].Piece
	w.lost = func(f flight) bool { // the outcome is slow
		m, ok := f.frame.Msg.(Report)
		return ok && len(m.Outcomes) > 0
	}
	w.deaf["home"] = true
	w.step("home", RecallJob{Job: p.Job, Span: Span{0, 2}})
	w.settle()
	w.done("thief", 10*time.Millisecond)
	w.deaf["home"] = false
	w.settle()
	if held := w.nodes["thief"].HeldOf(p); len(held) != 1 {
		t.Errorf("the thief has forgotten the outcome, which its home does not have\n%v", w)
	}
}

// lapse: a holder that wakes after its deadline has another set than its grantor records, and sends nothing in the old epoch any more.
func TestALapsedHolderBeginsANewEpoch(t *testing.T) {
	w, u := heldByThief(t, task.KindFunc)
	epoch := u.epoch
	w.deaf["thief"] = true
	for last := u.heartbeatCount; u.heartbeatCount == last; {
		w.pass(100 * time.Millisecond)
	}
	w.now = u.lanes[0].expiresAt + time.Second // the process was frozen; the acknowledgement is what it reads first
	w.sent = nil
	w.deaf["thief"] = false
	w.settle()
	w.pass(time.Second)
	for _, f := range w.sent {
		if _, hello := f.frame.Msg.(Hello); f.from == "thief" && f.to == "home" {
			if !hello || f.frame.Epoch <= epoch {
				t.Fatalf("after its lease it sends %T in epoch %d, that of the lease was %d", f.frame.Msg, f.frame.Epoch, epoch)
			}
			return
		}
	}
	t.Fatal("it sends nothing")
}

// killed: a stopped piece stays in the set until its end is acknowledged; a grantor that does not find it there takes it
// for one that has not started.
func TestWhatWasKilledIsShownUntilItIsRecorded(t *testing.T) {
	w, u := heldByThief(t, task.KindProc)
	p := w.runs["thief"][0].Piece
	w.deaf["home"] = true
	w.pass(HolderTTL + time.Second)
	if !did[Halt](w, "thief") {
		t.Fatal("the command is not stopped after the lease")
	}
	w.step("thief", Finished{Piece: p, State: task.Cancelled})
	w.wire = nil // none of it arrives
	w.sent = nil
	w.pass(4 * time.Second)
	if s, ok := w.shown("thief", "home", p); !ok || s != ClaimKilled {
		t.Errorf("what was killed is not shown to its grantor: %v %v", s, ok)
	}
	w.wire, w.deaf["home"] = nil, false
	w.pass(4 * time.Second)
	if slices.ContainsFunc(u.jobList, func(h *heldJob) bool {
		return slices.ContainsFunc(h.slots, func(q slot) bool { return q.state == ClaimKilled })
	}) {
		t.Error("its end is never recorded")
	}
}

// keepend: a drop does not erase an outcome that is not recorded; it may have been lost on its way.
func TestADropKeepsWhatIsNotRecorded(t *testing.T) {
	w, u := heldByThief(t, task.KindFunc)
	p := w.runs["thief"][0].Piece
	w.deaf["home"] = true
	w.step("thief", Finished{Piece: p, State: task.Done, Ran: time.Second})
	w.wire = slices.DeleteFunc(w.wire, func(f flight) bool { return f.to == "home" }) // it is lost
	w.step("home", CancelJob{p.Job})
	w.settle()
	w.step("thief", Broken{Peer: "home", Up: true, Epoch: u.epoch})
	w.sent = nil
	w.pass(2 * time.Second)
	if s, ok := w.shown("thief", "home", p); !ok || s != ClaimEnded {
		t.Errorf("an outcome that is not recorded is forgotten for a drop: %v %v", s, ok)
	}
	w.wire, w.deaf["home"] = nil, false
	for _, r := range w.runs["thief"][1:] { // the second has begun when the first ended, and was stopped
		w.step("thief", Finished{Piece: r.Piece, State: task.Cancelled})
	}
	w.pass(4 * time.Second)
	if !did[Stopped](w, "home") || !u.holdsNothing() {
		t.Errorf("home does not hear that nothing runs: %+v", w.did["home"])
	}
}

// restart replaces home by its next incarnation, with its durable job as the journal has it.
func (w *concert) restart(terms Terms, id JobID, n uint64) {
	w.reboot(Restored{Job: id, Terms: terms, N: n, Granted: w.disk[id]})
}

// reboot replaces home by its next incarnation.
func (w *concert) reboot(jobs ...Restored) {
	cfg := w.nodes["home"].cfg
	cfg.Incarnation++
	cfg.Restored = jobs
	w.nodes["home"] = New(cfg, w.now)
	w.did["home"], w.runs["home"], w.wire = nil, nil, nil
	w.step("home", Tick{})
	for _, id := range w.order {
		if u := w.nodes[id].uplinks["home"]; u != nil {
			w.step(id, Broken{Peer: "home", Up: true, Epoch: u.epoch})
		}
	}
}

func TestACordonedHomeStartsNoRestoredTask(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 1})
	w.nodes["home"].cfg.Cordoned = true
	w.reboot(Restored{Job: JobID{Home: "home", Seq: 1}, Terms: Terms{Name: "f", Kind: task.KindFunc, Durable: true}, N: 1})
	w.pass(time.Minute)
	if len(w.runs["home"]) != 0 {
		t.Fatalf("the cordoned node has started %v", w.runs["home"])
	}
	w.step("home", Cordon{On: false})
	w.pass(time.Second)
	if len(w.runs["home"]) != 1 {
		t.Errorf("the node runs %v after the cordon has ended, want one task", w.runs["home"])
	}
}

// oldinc: a restarted durable home takes claims and outcomes of what its earlier incarnation granted.
func TestARestartedHomeTakesWhatItGrantedBefore(t *testing.T) {
	for _, ended := range []bool{false, true} {
		w := newConcert(t, map[PeerID]int{"home": 0, "thief": 2})
		terms := Terms{Name: "f", Kind: task.KindFunc, Durable: true, Estimate: time.Second}
		w.submit("home", 1, terms)
		w.know("thief", "home", 0, time.Minute)
		w.pass(2 * time.Second)
		if len(w.runs["thief"]) != 1 {
			t.Fatal("it does not run")
		}
		p := w.runs["thief"][0].Piece
		w.restart(terms, p.Job, 1)
		if ended {
			w.done("thief", time.Second)
		}
		w.pass(4 * time.Second)
		if !ended {
			if n := w.nodes["home"].Out(p.Job, 0); n != 1 || did[Halt](w, "thief") {
				t.Fatalf("what runs is not adopted: %d attempts are out", n)
			}
			w.done("thief", time.Second)
		}
		w.pass(time.Second)
		if !did[Commit](w, "home") || len(messages[Grant](w, "home", "thief")) != 1 {
			t.Errorf("ended before the restart %v: the outcome of the earlier incarnation's attempt does not count", ended)
		}
	}
}

// gone: a middle answers an unknown claim with Gone, and does not stop the piece: the root home may want it.
func TestAMiddleThatForgotSendsItsThiefToTheHome(t *testing.T) {
	w, u := lentOn(t, task.KindFunc)
	p := w.runs["thief"][0].Piece
	cfg := w.nodes["middle"].cfg
	cfg.Incarnation++
	w.nodes["middle"], w.wire = New(cfg, w.now), nil
	w.step("middle", Tick{})
	w.step("thief", Broken{Peer: "middle", Up: true, Epoch: u.epoch})
	w.pass(time.Second)
	if did[Halt](w, "thief") || len(messages[Drop](w, "middle", "thief")) > 0 {
		t.Fatal("the middle has stopped what it does not know")
	}
	if w.nodes["thief"].uplinks["home"].findJob(p.Job) == nil {
		t.Fatal("the thief does not turn to the root home")
	}
	w.done("thief", time.Second)
	w.pass(3 * time.Second)
	if !did[Commit](w, "home") {
		t.Error("its outcome does not reach home")
	}
}

// TestAMiddleWithoutRoomSendsItsThiefToTheHome: an outcome whose outputs do not fit on the middle's disk is committed, and the task does not start again.
func TestAMiddleWithoutRoomSendsItsThiefToTheHome(t *testing.T) {
	w, _ := lentOn(t, task.KindProc)
	p := w.runs["thief"][0].Piece
	slow := true
	w.alter = func(f *flight) { // its outputs cannot be kept, and so their report is not taken; on their way home they take long
		if m, ok := f.frame.Msg.(Report); ok && (f.to == "middle" || slow) && len(m.Outcomes) > 0 {
			f.frame.Msg = Report{Ends: m.Ends}
		}
	}
	w.done("thief", time.Second)
	w.pass(5 * time.Second)
	if did[Commit](w, "home") {
		t.Fatal("the outcome has arrived without its outputs")
	}
	run := len(w.runs["middle"])
	w.step("middle", Unkept{Peer: "thief", Piece: p})
	for range 2 * LeaseTTL / time.Second {
		w.pass(time.Second)
		if s := w.nodes["home"].ExplainTask(p.Job, p.Lo); s.State != "held" {
			t.Fatalf("while its outcome is on the way the task is %s", s.State)
		}
	}
	slow = false
	w.pass(3 * time.Second)
	if !did[Commit](w, "home") || len(w.runs["thief"]) > 0 || len(w.runs["middle"]) > run {
		t.Errorf("committed: %v; it runs again: %v", did[Commit](w, "home"), w.runs)
	}
}

// TestAMiddleWithoutRoomForOneOutputOfMany: the outcome of functions that ran together goes to the home as a whole.
func TestAMiddleWithoutRoomForOneOutputOfMany(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1})
	w.nodes["middle"].uplinkTo("home").stealWindow = 200
	w.submit("home", 200, Terms{Kind: task.KindFunc, Estimate: 100 * time.Microsecond})
	w.know("middle", "home", 0, time.Minute)
	w.pass(time.Second)
	w.nodes["thief"].uplinkTo("middle").stealWindow = 64
	w.know("thief", "middle", 0, time.Minute)
	w.pass(2 * time.Second)
	if len(w.runs["thief"]) != 1 || w.runs["thief"][0].Piece.Len() < 3 {
		t.Fatalf("the thief runs %v", w.runs["thief"])
	}
	p := w.runs["thief"][0].Piece
	w.alter = func(f *flight) {
		if m, ok := f.frame.Msg.(Report); ok && f.to == "middle" {
			f.frame.Msg = Report{Ends: m.Ends, Outcomes: slices.DeleteFunc(slices.Clone(m.Outcomes), func(o Outcome) bool { return o.Piece == p })}
		}
	}
	w.done("thief", time.Millisecond)
	w.pass(time.Second)
	w.step("middle", Unkept{Peer: "thief", Piece: Piece{p.Job, Span{p.Lo + 1, p.Lo + 2}, p.Attempt}})
	w.pass(2 * time.Second)
	for i := p.Lo; i < p.Hi; i++ {
		if s := w.nodes["home"].ExplainTask(p.Job, i); s.State != "committed" {
			t.Errorf("task %d is %s", i, s.State)
		}
	}
	if held := append(w.nodes["middle"].HeldOf(p), w.nodes["thief"].HeldOf(p)...); len(held) > 0 {
		t.Errorf("%v are still held", held)
	}
}

// TestALongOutcomeOfAnOrphanIsAwaited: for longer than the lease of the middle that is gone.
func TestALongOutcomeOfAnOrphanIsAwaited(t *testing.T) {
	w, u := lentOn(t, task.KindProc)
	p := w.runs["thief"][0].Piece
	slow := true
	w.alter = func(f *flight) {
		if m, ok := f.frame.Msg.(Report); ok && slow && len(m.Outcomes) > 0 {
			f.frame.Msg = Report{Ends: m.Ends}
		}
	}
	w.done("thief", time.Second)
	w.deaf["middle"], w.wire = true, nil
	w.step("thief", Broken{Peer: "middle", Up: true, Epoch: u.epoch})
	for range 3 * LeaseTTL / time.Second {
		w.pass(time.Second)
		if s := w.nodes["home"].ExplainTask(p.Job, p.Lo); s.State != "held" {
			t.Fatalf("while its outcome is on the way the task is %s", s.State)
		}
	}
	slow = false
	w.pass(3 * time.Second)
	if !did[Commit](w, "home") {
		t.Error("the outcome is lost")
	}
}

// freshinc: a middle's new incarnation numbers its lanes anew; it does not extend what the old one lent on.
func TestANewMiddleDoesNotExtendWhatTheOldLent(t *testing.T) {
	w, u := lentOn(t, task.KindProc)
	old := u.jobList[0].slots[0].lane
	until := old.expiresAt
	w.deaf["middle"], w.wire = true, nil
	w.pass(200 * time.Millisecond)
	w.wire = nil
	w.step("thief", Broken{Peer: "middle", Up: true, Epoch: u.epoch})
	w.pass(time.Second)
	lefts := []LaneLeft{{0, HolderTTL}}
	for n := range u.lanes {
		if n != 0 {
			lefts = append(lefts, LaneLeft{n, HolderTTL})
		}
	}
	if len(lefts) != 2 {
		t.Fatalf("%d leases", len(lefts))
	}
	w.step("thief", Received{From: "middle", Frame: Frame{Inc: 2, Session: u.session, Epoch: u.epoch, Seq: 1, Msg: Ack{Lanes: lefts}}})
	if u.state != linkOpen {
		t.Fatal("the acknowledgement is not taken")
	}
	if old.expiresAt > until {
		t.Errorf("the lease of what the old incarnation lent on is extended by %v", old.expiresAt-until)
	}
	if !did[Halt](w, "thief") {
		t.Error("the command of a middle that does not know it is not stopped")
	}
}

// A new incarnation counts its epochs from 1, like the former one, and the end of the former one's connection may be noticed only
// now. Nothing is recorded or granted on a channel that counts as cut, so its holder has to notice.
func TestTheLateEndOfAnOldConnectionIsOvercome(t *testing.T) {
	w, u := heldByThief(t, task.KindFunc)
	epoch := u.epoch
	w.step("home", Broken{Peer: "thief", Epoch: epoch})
	w.done("thief", time.Second)
	w.pass(2*BeatEvery + ackTimeout)
	if u.epoch == epoch {
		t.Fatal("the holder goes on in an epoch in which nothing is answered")
	}
	w.done("thief", time.Second)
	w.pass(2 * BeatEvery)
	if !u.holdsNothing() {
		t.Errorf("its outcomes are never recorded: %v", u.claims())
	}
}

// nest: a deadline that is lent on ends with the one that it hangs on. It does not end sooner because the thief was idle and its last
// acknowledgement is old by then.
func TestALeaseIsLentOnWhole(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1})
	w.step("middle", Members{[]Member{{Peer: "home"}, {Peer: "middle"}}})
	w.step("thief", Members{[]Member{{Peer: "middle"}, {Peer: "thief"}}})
	w.pass(10 * time.Second)
	u := w.nodes["thief"].uplinks["middle"]
	for w.now-u.ackedBeatSentAt < idleHeartbeatInterval*9/10 {
		w.pass(100 * time.Millisecond)
	}
	w.nodes["middle"].uplinkTo("home").stealWindow = 3
	w.submit("home", 3, Terms{Estimate: 100 * time.Millisecond})
	w.settle()
	if u.holdsNothing() {
		t.Fatal("the thief has nothing")
	}
	theirs := w.nodes["middle"].uplinks["home"].lanes[0].expiresAt
	if got := u.jobList[0].slots[0].lane.expiresAt; got != theirs {
		t.Errorf("the middle's lease ends in %v, and what hangs on it in %v", theirs-w.now, got-w.now)
	}
}
