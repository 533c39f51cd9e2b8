package core

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// sleeper runs a command of a durable job at a thief.
func sleeper(t *testing.T) (w *concert, run Run) {
	t.Helper()
	w = newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.members()
	w.pass(5 * time.Second)
	w.submit("home", 1, Terms{Kind: task.KindProc, Durable: true, Sleep: true})
	w.settle()
	if len(w.runs["thief"]) != 1 || !w.runs["thief"][0].Sleeps {
		t.Fatalf("not running: %+v", w.runs)
	}
	return w, w.runs["thief"][0]
}

// until returns the last length of the lease of a run.
func (w *concert) until(r Run) (at time.Duration) {
	for _, e := range w.did["thief"] {
		if l, ok := e.(Leash); ok && l.Key == r.Leash {
			at = l.Until
		}
	}
	return at
}

func (w *concert) cut(off bool) { w.deaf["home"], w.deaf["thief"] = off, off }

// TestCommandsSleepWhileTheirHomeIsAway: they go on when it is back, and leave their cores to others until then.
func TestCommandsSleepWhileTheirHomeIsAway(t *testing.T) {
	w, r := sleeper(t)
	thief := w.nodes["thief"]
	w.cut(true)
	w.pass(9 * time.Second) // home takes it back after 10
	if did[Halt](w, "thief") || w.until(r) > w.now {
		t.Errorf("halted: %v, its lease ends at %v, and it is %v", did[Halt](w, "thief"), w.until(r), w.now)
	}
	if thief.allocatedCores() != 0 {
		t.Errorf("%v cores are busy", thief.allocatedCores())
	}
	w.cut(false)
	w.pass(3 * time.Second)
	if w.until(r) <= w.now || thief.allocatedCores() != task.One {
		t.Errorf("its lease ends at %v, and it is %v; %v cores are busy", w.until(r), w.now, thief.allocatedCores())
	}
}

// TestWhatIsGrantedElsewhereEndsInItsSleep: before the lease goes on.
func TestWhatIsGrantedElsewhereEndsInItsSleep(t *testing.T) {
	w, r := sleeper(t)
	w.cut(true)
	w.pass(15 * time.Second)
	w.step("home", Resize{1}) // it starts it itself
	w.pass(time.Second)
	if len(w.runs["home"]) != 1 {
		t.Fatal("home does not start it")
	}
	w.cut(false)
	w.pass(3 * time.Second)
	halted := slices.IndexFunc(w.did["thief"], func(e Effect) bool { h, ok := e.(Halt); return ok && h.Piece == r.Piece })
	woken := slices.IndexFunc(w.did["thief"], func(e Effect) bool { l, ok := e.(Leash); return ok && l.Key == r.Leash && l.Until > w.now })
	if halted < 0 || woken >= 0 && woken < halted {
		t.Errorf("halted by effect %d, its lease went on with effect %d", halted, woken)
	}
}

// TestCommandsRunOnWhenTheirHomeHasEnded: for as long as its machine says so, and only if the lease had not ended before.
func TestCommandsRunOnWhenTheirHomeHasEnded(t *testing.T) {
	for _, leaves := range []bool{false, true} {
		commandsRunOn(t, leaves)
	}
}

func commandsRunOn(t *testing.T, leaves bool) {
	w, r := sleeper(t)
	w.cut(true)
	if leaves {
		w.step("thief", Left{"home"})
	}
	since := w.now
	for range 30 {
		w.pass(time.Second)
		if len(w.did["thief"]) > 0 && did[Probe](w, "thief") {
			since = w.now
			w.step("thief", Down{"home", since})
		}
	}
	if w.until(r) != since+HolderTTL {
		t.Errorf("left %v: half a minute later its lease ends at %v, not at %v", leaves, w.until(r), since+HolderTTL)
	}
	w.pass(HolderTTL + time.Second) // the machine is silent, too
	ended := w.until(r)
	w.step("thief", Down{"home", w.now})
	if w.until(r) != ended {
		t.Error("a lease that has ended goes on without an acknowledgement")
	}
}

// TestNoCommandSleepsForEver: it has all its memory. A node that leaves does not wait for it either.
func TestNoCommandSleepsForEver(t *testing.T) {
	w, _ := sleeper(t)
	w.cut(true)
	w.pass(time.Hour) // it has given up by now
	w.nodes["thief"].uplinks["home"].ackedBeatSentAt -= maxSuspendTime - time.Hour - time.Minute
	w.pass(30 * time.Second)
	if did[Halt](w, "thief") {
		t.Error("it is ended too soon")
	}
	w.pass(2 * time.Minute)
	if !did[Halt](w, "thief") {
		t.Error("it is not ended")
	}
	w, _ = sleeper(t)
	w.cut(true)
	w.pass(9 * time.Second)
	w.step("thief", Drain{})
	if !did[Halt](w, "thief") {
		t.Error("a node that leaves waits for it")
	}
}

// TestARestartedHomeTakesNoOutdatedCommand: a peer comes back with a command that another got since, in the time of the former process.
func TestARestartedHomeTakesNoOutdatedCommand(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.members()
	w.pass(5 * time.Second)
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Sleep: true}
	w.submit("home", 2, terms) // one for each: both are known to the journal
	w.settle()
	if len(w.runs["a"]) != 1 || len(w.runs["b"]) != 1 {
		t.Fatalf("not running: %+v", w.runs)
	}
	p := w.runs["a"][0].Piece
	w.deaf["a"] = true
	w.lost = between("home", "a")
	w.done("b", time.Second)
	w.pass(LeaseTTL + 5*time.Second)
	if len(w.runs["b"]) != 1 || w.runs["b"][0].Piece.Span != p.Span {
		t.Fatalf("it is not granted to the other: %+v", w.runs["b"])
	}
	w.did["a"] = nil
	w.deaf["a"] = false
	w.restart(terms, p.Job, 2)
	w.lost = between("home", "b")
	w.pass(3 * time.Second)
	if !did[Halt](w, "a") {
		t.Error("the outdated command goes on")
	}
}

// TestTheJournalNamesAPeerThatHadGivenUpItsHome: the command that it has brought back may be out at the next restart, too.
func TestTheJournalNamesAPeerThatHadGivenUpItsHome(t *testing.T) {
	w, r := sleeper(t)
	w.cut(true)
	w.pass(defaultGiveUpTimeout + time.Minute)
	w.nodes["thief"].uplinks["home"].session++ // it had something else, too, and has forgotten that
	w.restart(r.Terms, r.Piece.Job, 1)
	w.cut(false)
	w.pass(LeaseTTL + time.Second)
	home := w.nodes["home"]
	j, d := home.jobs[r.Piece.Job], home.downlinks["thief"]
	if d.holdsNothing() || d.helloStamp.session == 0 {
		t.Fatalf("it has not come back, or had not given up: session %d", d.helloStamp.session)
	}
	home.writeGrantMark(j, Holder{Peer: "other", Incarnation: 1}, 1)
	if j.pendingGrantMark == nil || len(j.pendingGrantMark.Peers) != 2 {
		t.Errorf("the journal gets %+v", j.pendingGrantMark)
	}
}
