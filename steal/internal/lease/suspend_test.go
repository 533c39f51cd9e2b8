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

// sleeper runs a command of a durable job at a thief.
func sleeper(t *testing.T) (w *Concert, run Run) {
	t.Helper()
	w = NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 1, Terms{Kind: task.KindProc, Durable: true, Sleep: true})
	w.Settle()
	if len(w.Runs["thief"]) != 1 || !w.Runs["thief"][0].Sleeps {
		t.Fatalf("not running: %+v", w.Runs)
	}
	return w, w.Runs["thief"][0]
}

// leashDeadline returns the last length of the lease of a run.
func leashDeadline(w *Concert, r Run) (at time.Duration) {
	for _, e := range w.Did["thief"] {
		if l, ok := e.(Leash); ok && l.Key == r.Leash {
			at = l.Until
		}
	}
	return at
}

func cutOff(w *Concert, off bool) { w.Deaf["home"], w.Deaf["thief"] = off, off }

// TestCommandsSleepWhileTheirHomeIsAway: they go on when it is back, and leave their cores to others until then.
func TestCommandsSleepWhileTheirHomeIsAway(t *testing.T) {
	w, r := sleeper(t)
	thief := w.Nodes["thief"]
	cutOff(w, true)
	w.Pass(9 * time.Second) // home takes it back after 10
	if Did[Halt](w, "thief") || leashDeadline(w, r) > w.Now {
		t.Errorf("halted: %v, its lease ends at %v, and it is %v", Did[Halt](w, "thief"), leashDeadline(w, r), w.Now)
	}
	if thief.Machine.AllocatedCores() != 0 {
		t.Errorf("%v cores are busy", thief.Machine.AllocatedCores())
	}
	cutOff(w, false)
	w.Pass(3 * time.Second)
	if leashDeadline(w, r) <= w.Now || thief.Machine.AllocatedCores() != task.One {
		t.Errorf("its lease ends at %v, and it is %v; %v cores are busy", leashDeadline(w, r), w.Now, thief.Machine.AllocatedCores())
	}
}

// TestWhatIsGrantedElsewhereEndsInItsSleep: before the lease goes on.
func TestWhatIsGrantedElsewhereEndsInItsSleep(t *testing.T) {
	w, r := sleeper(t)
	cutOff(w, true)
	w.Pass(15 * time.Second)
	w.Step("home", Resize{Cores: 1}) // it starts it itself
	w.Pass(time.Second)
	if len(w.Runs["home"]) != 1 {
		t.Fatal("home does not start it")
	}
	cutOff(w, false)
	w.Pass(3 * time.Second)
	halted := slices.IndexFunc(w.Did["thief"], func(e Effect) bool { h, ok := e.(Halt); return ok && h.Piece == r.Piece })
	woken := slices.IndexFunc(w.Did["thief"], func(e Effect) bool { l, ok := e.(Leash); return ok && l.Key == r.Leash && l.Until > w.Now })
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
	cutOff(w, true)
	if leaves {
		w.Step("thief", Left{Peer: "home"})
	}
	since := w.Now
	for range 30 {
		w.Pass(time.Second)
		if len(w.Did["thief"]) > 0 && Did[Probe](w, "thief") {
			since = w.Now
			w.Step("thief", Down{Peer: "home", Since: since})
		}
	}
	if leashDeadline(w, r) != since+HolderTTL {
		t.Errorf("left %v: half a minute later its lease ends at %v, not at %v", leaves, leashDeadline(w, r), since+HolderTTL)
	}
	w.Pass(HolderTTL + time.Second) // the machine is silent, too
	ended := leashDeadline(w, r)
	w.Step("thief", Down{Peer: "home", Since: w.Now})
	if leashDeadline(w, r) != ended {
		t.Error("a lease that has ended goes on without an acknowledgement")
	}
}

// TestNoCommandSleepsForEver: it has all its memory. A node that leaves does not wait for it either.
func TestNoCommandSleepsForEver(t *testing.T) {
	w, _ := sleeper(t)
	cutOff(w, true)
	w.Pass(time.Hour) // it has given up by now
	w.Nodes["thief"].Leases.Uplink("home").BackdateRenewal(lease.MaxSuspendTime - time.Hour - time.Minute)
	w.Pass(30 * time.Second)
	if Did[Halt](w, "thief") {
		t.Error("it is ended too soon")
	}
	w.Pass(2 * time.Minute)
	if !Did[Halt](w, "thief") {
		t.Error("it is not ended")
	}
	w, _ = sleeper(t)
	cutOff(w, true)
	w.Pass(9 * time.Second)
	w.Step("thief", Drain{})
	if !Did[Halt](w, "thief") {
		t.Error("a node that leaves waits for it")
	}
}

// TestARestartedHomeTakesNoOutdatedCommand: a peer comes back with a command that another got since, in the time of the former process.
func TestARestartedHomeTakesNoOutdatedCommand(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.Members()
	w.Pass(5 * time.Second)
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Sleep: true}
	w.Submit("home", 2, terms) // one for each: both are known to the journal
	w.Settle()
	if len(w.Runs["a"]) != 1 || len(w.Runs["b"]) != 1 {
		t.Fatalf("not running: %+v", w.Runs)
	}
	p := w.Runs["a"][0].Piece
	w.Deaf["a"] = true
	w.Lost = between("home", "a")
	w.Done("b", time.Second)
	w.Pass(LeaseTTL + 5*time.Second)
	if len(w.Runs["b"]) != 1 || w.Runs["b"][0].Piece.Span != p.Span {
		t.Fatalf("it is not granted to the other: %+v", w.Runs["b"])
	}
	w.Did["a"] = nil
	w.Deaf["a"] = false
	restart(w, terms, p.Job, 2)
	w.Lost = between("home", "b")
	w.Pass(3 * time.Second)
	if !Did[Halt](w, "a") {
		t.Error("the outdated command goes on")
	}
}

// TestTheJournalNamesAPeerThatHadGivenUpItsHome: the command that it has brought back may be out at the next restart, too.
func TestTheJournalNamesAPeerThatHadGivenUpItsHome(t *testing.T) {
	w, r := sleeper(t)
	cutOff(w, true)
	w.Pass(w.Nodes["thief"].State.Config.GiveUp + time.Minute)
	w.Nodes["thief"].Leases.Uplink("home").BeginSession() // it had something else, too, and has forgotten that
	restart(w, r.Terms, r.Piece.Job, 1)
	cutOff(w, false)
	w.Pass(LeaseTTL + time.Second)
	home := w.Nodes["home"]
	j, d := home.Leases.Job(r.Piece.Job), home.Leases.Downlink("thief")
	if d.HoldsNothing() || d.Holder().Session == 0 {
		t.Fatalf("it has not come back, or had not given up: session %d", d.Holder().Session)
	}
	home.Leases.WriteGrantMark(j, Holder{Peer: "other", Incarnation: 1}, 1)
	if j.PendingGrantMark() == nil || len(j.PendingGrantMark().Peers) != 2 {
		t.Errorf("the journal gets %+v", j.PendingGrantMark())
	}
}
