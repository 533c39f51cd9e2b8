package lease_test

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/lease"
)

// This file has one scenario for each of those rules of the protocol (doc.go) that the simulator needs luck to break.
// The test's comment begins with the rule.

// heldByThief is a home and a thief, and the thief runs one of its two tasks.
func heldByThief(t *testing.T, kind task.Kind) (w *Concert, u *lease.Uplink) {
	w = NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Nodes["thief"].SetStealWindow("home", 3)
	w.Submit("home", 2, Terms{Kind: kind, Estimate: 100 * time.Millisecond})
	w.Know("thief", "home", 0, time.Minute)
	w.Pass(2 * time.Second)
	u = w.Nodes["thief"].Leases.Uplink("home")
	if len(w.Runs["thief"]) != 1 || u.UnstartedTasks() != 1 {
		t.Fatalf("%d run, %d wait", len(w.Runs["thief"]), u.UnstartedTasks())
	}
	return w, u
}

// shownState is the state that a peer's last hello shows of a piece.
func shownState(w *Concert, from, to PeerID, p Piece) (s ClaimState, ok bool) {
	all := Messages[Hello](w, from, to)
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
	p := w.Runs["thief"][0].Piece
	w.Lost = func(f Flight) bool { // the outcome is slow
		m, ok := f.Frame.Msg.(Report)
		return ok && len(m.Outcomes) > 0
	}
	w.Deaf["home"] = true
	w.Step("home", RecallJob{Job: p.Job, Span: Span{Lo: 0, Hi: 2}})
	w.Settle()
	w.Done("thief", 10*time.Millisecond)
	w.Deaf["home"] = false
	w.Settle()
	if held := w.Nodes["thief"].HeldOf(p); len(held) != 1 {
		t.Errorf("the thief has forgotten the outcome, which its home does not have\n%v", w)
	}
}

// lapse: a holder that wakes after its deadline has another set than its grantor records, and sends nothing in the old epoch any more.
func TestALapsedHolderBeginsANewEpoch(t *testing.T) {
	w, u := heldByThief(t, task.KindFunc)
	epoch := EpochOf(u)
	w.Deaf["thief"] = true
	for last := u.HeartbeatCount(); u.HeartbeatCount() == last; {
		w.Pass(100 * time.Millisecond)
	}
	w.Now = u.Lanes()[0].ExpiresAt() + time.Second // the process was frozen; the acknowledgement is what it reads first
	w.Sent = nil
	w.Deaf["thief"] = false
	w.Settle()
	w.Pass(time.Second)
	for _, f := range w.Sent {
		if _, hello := f.Frame.Msg.(Hello); f.From == "thief" && f.To == "home" {
			if !hello || f.Frame.Epoch <= epoch {
				t.Fatalf("after its lease it sends %T in epoch %d, that of the lease was %d", f.Frame.Msg, f.Frame.Epoch, epoch)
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
	p := w.Runs["thief"][0].Piece
	w.Deaf["home"] = true
	w.Pass(HolderTTL + time.Second)
	if !Did[Halt](w, "thief") {
		t.Fatal("the command is not stopped after the lease")
	}
	w.Step("thief", Finished{Piece: p, State: task.Cancelled})
	w.Wire = nil // none of it arrives
	w.Sent = nil
	w.Pass(4 * time.Second)
	if s, ok := shownState(w, "thief", "home", p); !ok || s != ClaimKilled {
		t.Errorf("what was killed is not shown to its grantor: %v %v", s, ok)
	}
	w.Wire, w.Deaf["home"] = nil, false
	w.Pass(4 * time.Second)
	if slices.ContainsFunc(u.JobList(), func(h *lease.HeldJob) bool {
		return slices.ContainsFunc(h.Slots(), func(q lease.Slot) bool { return q.State == ClaimKilled })
	}) {
		t.Error("its end is never recorded")
	}
}

// keepend: a drop does not erase an outcome that is not recorded; it may have been lost on its way.
func TestADropKeepsWhatIsNotRecorded(t *testing.T) {
	w, u := heldByThief(t, task.KindFunc)
	p := w.Runs["thief"][0].Piece
	w.Deaf["home"] = true
	w.Step("thief", Finished{Piece: p, State: task.Done, Ran: time.Second})
	w.Wire = slices.DeleteFunc(w.Wire, func(f Flight) bool { return f.To == "home" }) // it is lost
	w.Step("home", CancelJob{Job: p.Job})
	w.Settle()
	w.Step("thief", Broken{Peer: "home", Up: true, Epoch: EpochOf(u)})
	w.Sent = nil
	w.Pass(2 * time.Second)
	if s, ok := shownState(w, "thief", "home", p); !ok || s != ClaimEnded {
		t.Errorf("an outcome that is not recorded is forgotten for a drop: %v %v", s, ok)
	}
	w.Wire, w.Deaf["home"] = nil, false
	for _, r := range w.Runs["thief"][1:] { // the second has begun when the first ended, and was stopped
		w.Step("thief", Finished{Piece: r.Piece, State: task.Cancelled})
	}
	w.Pass(4 * time.Second)
	if !Did[Stopped](w, "home") || !u.HoldsNothing() {
		t.Errorf("home does not hear that nothing runs: %+v", w.Did["home"])
	}
}

// restart replaces home by its next incarnation, with its durable job as the journal has it.
func restart(w *Concert, terms Terms, id JobID, n uint64) {
	reboot(w, Restored{Job: id, Terms: terms, N: n, Granted: w.Disk[id]})
}

// reboot replaces home by its next incarnation.
func reboot(w *Concert, jobs ...Restored) {
	cfg := w.Nodes["home"].State.Config
	cfg.Incarnation++
	cfg.Restored = jobs
	w.Nodes["home"] = NewNode(cfg, w.Now)
	w.Did["home"], w.Runs["home"], w.Wire = nil, nil, nil
	w.Step("home", Tick{})
	for _, id := range w.Order {
		if u := w.Nodes[id].Leases.Uplink("home"); u != nil {
			w.Step(id, Broken{Peer: "home", Up: true, Epoch: EpochOf(u)})
		}
	}
}

func TestACordonedHomeStartsNoRestoredTask(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1})
	w.Nodes["home"].State.Config.Cordoned = true
	reboot(w, Restored{Job: JobID{Home: "home", Seq: 1}, Terms: Terms{Name: "f", Kind: task.KindFunc, Durable: true}, N: 1})
	w.Pass(time.Minute)
	if len(w.Runs["home"]) != 0 {
		t.Fatalf("the cordoned node has started %v", w.Runs["home"])
	}
	w.Step("home", Cordon{On: false})
	w.Pass(time.Second)
	if len(w.Runs["home"]) != 1 {
		t.Errorf("the node runs %v after the cordon has ended, want one task", w.Runs["home"])
	}
}

// oldinc: a restarted durable home takes claims and outcomes of what its earlier incarnation granted.
func TestARestartedHomeTakesWhatItGrantedBefore(t *testing.T) {
	for _, ended := range []bool{false, true} {
		w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 2})
		terms := Terms{Name: "f", Kind: task.KindFunc, Durable: true, Estimate: time.Second}
		w.Submit("home", 1, terms)
		w.Know("thief", "home", 0, time.Minute)
		w.Pass(2 * time.Second)
		if len(w.Runs["thief"]) != 1 {
			t.Fatal("it does not run")
		}
		p := w.Runs["thief"][0].Piece
		restart(w, terms, p.Job, 1)
		if ended {
			w.Done("thief", time.Second)
		}
		w.Pass(4 * time.Second)
		if !ended {
			if n := w.Nodes["home"].Out(p.Job, 0); n != 1 || Did[Halt](w, "thief") {
				t.Fatalf("what runs is not adopted: %d attempts are out", n)
			}
			w.Done("thief", time.Second)
		}
		w.Pass(time.Second)
		if !Did[Commit](w, "home") || len(Messages[Grant](w, "home", "thief")) != 1 {
			t.Errorf("ended before the restart %v: the outcome of the earlier incarnation's attempt does not count", ended)
		}
	}
}

// gone: a middle answers an unknown claim with Gone, and does not stop the piece: the root home may want it.
func TestAMiddleThatForgotSendsItsThiefToTheHome(t *testing.T) {
	w, u := LentOn(t, task.KindFunc)
	p := w.Runs["thief"][0].Piece
	cfg := w.Nodes["middle"].State.Config
	cfg.Incarnation++
	w.Nodes["middle"], w.Wire = NewNode(cfg, w.Now), nil
	w.Step("middle", Tick{})
	w.Step("thief", Broken{Peer: "middle", Up: true, Epoch: EpochOf(u)})
	w.Pass(time.Second)
	if Did[Halt](w, "thief") || len(Messages[Drop](w, "middle", "thief")) > 0 {
		t.Fatal("the middle has stopped what it does not know")
	}
	if w.Nodes["thief"].Leases.Uplink("home").FindJob(p.Job) == nil {
		t.Fatal("the thief does not turn to the root home")
	}
	w.Done("thief", time.Second)
	w.Pass(3 * time.Second)
	if !Did[Commit](w, "home") {
		t.Error("its outcome does not reach home")
	}
}

// TestAMiddleWithoutRoomSendsItsThiefToTheHome: an outcome whose outputs do not fit on the middle's disk is committed, and the task does not start again.
func TestAMiddleWithoutRoomSendsItsThiefToTheHome(t *testing.T) {
	w, _ := LentOn(t, task.KindProc)
	p := w.Runs["thief"][0].Piece
	slow := true
	w.Alter = func(f *Flight) { // its outputs cannot be kept, and so their report is not taken; on their way home they take long
		if m, ok := f.Frame.Msg.(Report); ok && (f.To == "middle" || slow) && len(m.Outcomes) > 0 {
			f.Frame.Msg = Report{Ends: m.Ends}
		}
	}
	w.Done("thief", time.Second)
	w.Pass(5 * time.Second)
	if Did[Commit](w, "home") {
		t.Fatal("the outcome has arrived without its outputs")
	}
	run := len(w.Runs["middle"])
	w.Step("middle", Unkept{Peer: "thief", Piece: p})
	for range 2 * LeaseTTL / time.Second {
		w.Pass(time.Second)
		if s := w.Nodes["home"].ExplainTask(p.Job, p.Lo); s.State != "held" {
			t.Fatalf("while its outcome is on the way the task is %s", s.State)
		}
	}
	slow = false
	w.Pass(3 * time.Second)
	if !Did[Commit](w, "home") || len(w.Runs["thief"]) > 0 || len(w.Runs["middle"]) > run {
		t.Errorf("committed: %v; it runs again: %v", Did[Commit](w, "home"), w.Runs)
	}
}

// TestAMiddleWithoutRoomForOneOutputOfMany: the outcome of functions that ran together goes to the home as a whole.
func TestAMiddleWithoutRoomForOneOutputOfMany(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1})
	w.Nodes["middle"].SetStealWindow("home", 200)
	w.Submit("home", 200, Terms{Kind: task.KindFunc, Estimate: 100 * time.Microsecond})
	w.Know("middle", "home", 0, time.Minute)
	w.Pass(time.Second)
	w.Nodes["thief"].SetStealWindow("middle", 64)
	w.Know("thief", "middle", 0, time.Minute)
	w.Pass(2 * time.Second)
	if len(w.Runs["thief"]) != 1 || w.Runs["thief"][0].Piece.Len() < 3 {
		t.Fatalf("the thief runs %v", w.Runs["thief"])
	}
	p := w.Runs["thief"][0].Piece
	w.Alter = func(f *Flight) {
		if m, ok := f.Frame.Msg.(Report); ok && f.To == "middle" {
			f.Frame.Msg = Report{Ends: m.Ends, Outcomes: slices.DeleteFunc(slices.Clone(m.Outcomes), func(o Outcome) bool { return o.Piece == p })}
		}
	}
	w.Done("thief", time.Millisecond)
	w.Pass(time.Second)
	w.Step("middle", Unkept{Peer: "thief", Piece: Piece{Job: p.Job, Span: Span{Lo: p.Lo + 1, Hi: p.Lo + 2}, Attempt: p.Attempt}})
	w.Pass(2 * time.Second)
	for i := p.Lo; i < p.Hi; i++ {
		if s := w.Nodes["home"].ExplainTask(p.Job, i); s.State != "committed" {
			t.Errorf("task %d is %s", i, s.State)
		}
	}
	if held := append(w.Nodes["middle"].HeldOf(p), w.Nodes["thief"].HeldOf(p)...); len(held) > 0 {
		t.Errorf("%v are still held", held)
	}
}

// TestALongOutcomeOfAnOrphanIsAwaited: for longer than the lease of the middle that is gone.
func TestALongOutcomeOfAnOrphanIsAwaited(t *testing.T) {
	w, u := LentOn(t, task.KindProc)
	p := w.Runs["thief"][0].Piece
	slow := true
	w.Alter = func(f *Flight) {
		if m, ok := f.Frame.Msg.(Report); ok && slow && len(m.Outcomes) > 0 {
			f.Frame.Msg = Report{Ends: m.Ends}
		}
	}
	w.Done("thief", time.Second)
	w.Deaf["middle"], w.Wire = true, nil
	w.Step("thief", Broken{Peer: "middle", Up: true, Epoch: EpochOf(u)})
	for range 3 * LeaseTTL / time.Second {
		w.Pass(time.Second)
		if s := w.Nodes["home"].ExplainTask(p.Job, p.Lo); s.State != "held" {
			t.Fatalf("while its outcome is on the way the task is %s", s.State)
		}
	}
	slow = false
	w.Pass(3 * time.Second)
	if !Did[Commit](w, "home") {
		t.Error("the outcome is lost")
	}
}

// freshinc: a middle's new incarnation numbers its lanes anew; it does not extend what the old one lent on.
func TestANewMiddleDoesNotExtendWhatTheOldLent(t *testing.T) {
	w, u := LentOn(t, task.KindProc)
	old := u.FirstSlotLane()
	until := old.ExpiresAt()
	w.Deaf["middle"], w.Wire = true, nil
	w.Pass(200 * time.Millisecond)
	w.Wire = nil
	w.Step("thief", Broken{Peer: "middle", Up: true, Epoch: EpochOf(u)})
	w.Pass(time.Second)
	lefts := []LaneLeft{{Lane: 0, Left: HolderTTL}}
	for n := range u.Lanes() {
		if n != 0 {
			lefts = append(lefts, LaneLeft{Lane: n, Left: HolderTTL})
		}
	}
	if len(lefts) != 2 {
		t.Fatalf("%d leases", len(lefts))
	}
	w.Step("thief", Received{From: "middle", Frame: Frame{Inc: 2, Session: u.Session(), Epoch: EpochOf(u), Seq: 1, Msg: Ack{Lanes: lefts}}})
	if !u.IsOpen() {
		t.Fatal("the acknowledgement is not taken")
	}
	if old.ExpiresAt() > until {
		t.Errorf("the lease of what the old incarnation lent on is extended by %v", old.ExpiresAt()-until)
	}
	if !Did[Halt](w, "thief") {
		t.Error("the command of a middle that does not know it is not stopped")
	}
}

// A new incarnation counts its epochs from 1, like the former one, and the end of the former one's connection may be noticed only
// now. Nothing is recorded or granted on a channel that counts as cut, so its holder has to notice.
func TestTheLateEndOfAnOldConnectionIsOvercome(t *testing.T) {
	w, u := heldByThief(t, task.KindFunc)
	epoch := EpochOf(u)
	w.Step("home", Broken{Peer: "thief", Epoch: epoch})
	w.Done("thief", time.Second)
	w.Pass(2*BeatEvery + lease.AckTimeout)
	if EpochOf(u) == epoch {
		t.Fatal("the holder goes on in an epoch in which nothing is answered")
	}
	w.Done("thief", time.Second)
	w.Pass(2 * BeatEvery)
	if !u.HoldsNothing() {
		t.Errorf("its outcomes are never recorded: %v", u.Claims())
	}
}

// nest: a deadline that is lent on ends with the one that it hangs on. It does not end sooner because the thief was idle and its last
// acknowledgement is old by then.
func TestALeaseIsLentOnWhole(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1})
	w.Step("middle", Members{List: []Member{{Peer: "home"}, {Peer: "middle"}}})
	w.Step("thief", Members{List: []Member{{Peer: "middle"}, {Peer: "thief"}}})
	w.Pass(10 * time.Second)
	u := w.Nodes["thief"].Leases.Uplink("middle")
	for w.Now-u.RenewedAt() < lease.IdleHeartbeatInterval*9/10 {
		w.Pass(100 * time.Millisecond)
	}
	w.Nodes["middle"].SetStealWindow("home", 3)
	w.Submit("home", 3, Terms{Estimate: 100 * time.Millisecond})
	w.Settle()
	if u.HoldsNothing() {
		t.Fatal("the thief has nothing")
	}
	theirs := w.Nodes["middle"].Leases.Uplink("home").Lanes()[0].ExpiresAt()
	if got := u.FirstSlotLane().ExpiresAt(); got != theirs {
		t.Errorf("the middle's lease ends in %v, and what hangs on it in %v", theirs-w.Now, got-w.Now)
	}
}
