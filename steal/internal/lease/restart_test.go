package lease_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/lease"
	"github.com/filchsched/filch/testbed/steady"
)

// between are the frames of two peers, either way.
func between(a, b PeerID) func(Flight) bool {
	return func(f Flight) bool { return f.From == a && f.To == b || f.From == b && f.To == a }
}

// TestARestartedHomeWaitsForWhatItDoesNotKnow: a holder that comes back with an old attempt at a command does not prove that no
// newer one runs elsewhere.
func TestARestartedHomeWaitsForWhatItDoesNotKnow(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.Members()
	w.Pass(5 * time.Second)
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Retries: 3}
	w.Submit("home", 1, terms)
	w.Settle()
	first, second := PeerID("a"), PeerID("b")
	if len(w.Runs[first]) == 0 {
		first, second = second, first
	}
	p := w.Runs[first][0].Piece
	home := w.Nodes["home"]
	j := home.Leases.Job(p.Job)
	j.GrantMark().Peers = append(j.GrantMark().Peers, home.Leases.Downlink(second).Holder()) // it has had another task
	w.Disk[p.Job] = *j.GrantMark()
	w.Deaf[first] = true // it fails there, and the acknowledgement does not arrive
	w.Step(first, Finished{Piece: p, State: task.Failed, Exit: 1, Ran: time.Second})
	w.Settle()
	w.Pass(time.Second)
	if len(w.Runs[second]) != 1 {
		t.Fatal("it is not tried again")
	}
	restart(w, terms, p.Job, 1)
	w.Deaf[first] = false
	w.Lost = between("home", second) // it does not come back so soon
	w.Pass(3 * time.Second)
	if n := len(w.Runs[first]); n > 1 {
		t.Errorf("it is started at %s while it runs at %s", first, second)
	}
}

// TestWhatAMiddleLentOnEndsWithItsLease: the home may have granted it to another peer since, and have forgotten that in a restart.
func TestWhatAMiddleLentOnEndsWithItsLease(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1, "other": 2})
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Estimate: 100 * time.Millisecond}
	middle, thief := w.Nodes["middle"], w.Nodes["thief"]
	middle.SetStealWindow("home", 2)
	w.Know("thief", "middle", 0, time.Minute) // it has nothing yet
	w.Pass(time.Second)
	w.Submit("home", 2, terms)
	w.Know("middle", "home", 0, time.Minute)
	w.Pass(time.Second)
	id := w.Nodes["home"].Jobs()[0].ID
	up := middle.Leases.Uplink("home")
	if up.UnstartedTasks() != 1 || len(w.Runs["middle"]) != 1 {
		t.Fatalf("%d wait at the middle, %d run", up.UnstartedTasks(), len(w.Runs["middle"]))
	}
	w.Lost = between("home", "middle")
	w.Pass(up.Lanes()[0].ExpiresAt() - w.Now - lease.MinLeaseToSubGrant - 500*time.Millisecond)
	w.Deaf["thief"] = true
	w.Know("thief", "middle", 0, time.Minute)
	w.Pass(400 * time.Millisecond)
	if up.UnstartedTasks() != 0 {
		t.Fatalf("the middle lends nothing on: %v", w)
	}
	w.Pass(up.Lanes()[0].ExpiresAt() - w.Now + 10*time.Millisecond)
	w.Deaf["thief"] = false
	w.Settle()
	w.Pass(LeaseTTL - HolderTTL + time.Second)
	w.Know("other", "home", 0, time.Minute)
	w.Pass(2 * time.Second)
	if len(w.Runs["other"]) != 2 || len(w.Runs["thief"]) != 0 {
		t.Fatalf("%d run elsewhere, %d at the thief", len(w.Runs["other"]), len(w.Runs["thief"]))
	}
	restart(w, terms, id, 2)
	w.Lost = between("home", "other")
	w.Pass(time.Second)
	w.Know("thief", "home", 0, time.Minute)
	w.Pass(3 * time.Second)
	if n := len(w.Runs["thief"]) + len(w.Runs["middle"]); n > 1 { // the middle's first was stopped
		t.Errorf("%d run that run elsewhere: %v", n, thief.Leases.Uplink("middle").Claims())
	}
}

// TestARestartedHomeKeepsWaitingForWhatItAdopts: a middle shows what it lent on, until it notices that its thief is
// gone; that may be an old attempt.
func TestARestartedHomeKeepsWaitingForWhatItAdopts(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1, "other": 3, "another": 3})
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Estimate: 100 * time.Millisecond}
	w.Nodes["middle"].SetStealWindow("home", 3)
	w.Submit("home", 3, terms)
	w.Know("middle", "home", 0, time.Minute)
	w.Pass(time.Second)
	w.Know("thief", "middle", 0, time.Minute)
	w.Pass(2 * time.Second)
	if len(w.Runs["thief"]) != 1 {
		t.Fatalf("%+v", w.Runs)
	}
	cuts := []func(Flight) bool{between("home", "middle")}
	w.Lost = func(f Flight) bool {
		for _, cut := range cuts {
			if cut(f) {
				return true
			}
		}
		return false
	}
	w.Pass(4 * time.Second)
	cuts = append(cuts, between("middle", "thief"))
	w.Pass(LeaseTTL - 3*time.Second)
	w.Know("other", "home", 0, time.Minute)
	w.Pass(time.Second)
	if len(w.Runs["other"]) != 3 {
		t.Fatalf("%d run elsewhere", len(w.Runs["other"]))
	}
	home := w.Nodes["home"]
	restart(w, terms, home.Jobs()[0].ID, 3)
	cuts = []func(Flight) bool{between("home", "other"), between("middle", "thief")}
	w.Pass(2 * time.Second)
	if len(w.Nodes["middle"].Leases.Uplink("home").Claims()) == 0 {
		t.Fatal("the middle has nothing any more")
	}
	w.Pass(2 * time.Second)
	w.Know("another", "home", 0, time.Minute)
	w.Pass(time.Second)
	if n := len(w.Runs["another"]); n > 0 {
		t.Errorf("%d start that run elsewhere", n)
	}
}

// TestOutcomesOfDurableJobsWaitForTheirHome: it is away for over a day, or says goodbye and comes back. Nothing runs a second time.
func TestOutcomesOfDurableJobsWaitForTheirHome(t *testing.T) {
	for _, leaves := range []bool{false, true} {
		for _, terms := range []Terms{
			{Name: "ends before the lease does", Kind: task.KindProc, Durable: true},
			{Name: "may run twice", Kind: task.KindProc, Durable: true, Idempotent: true},
			{Name: "function", Kind: task.KindFunc, Durable: true},
		} {
			w := NewConcert(t, map[PeerID]int{"home": 0, "peer": 1})
			w.Submit("home", 1, terms)
			w.Know("peer", "home", 0, time.Minute)
			w.Pass(time.Second)
			if len(w.Runs["peer"]) != 1 {
				t.Fatalf("%s: it does not run", terms.Name)
			}
			p := w.Runs["peer"][0].Piece
			w.Lost = between("home", "peer")
			if leaves {
				w.Step("peer", Left{Peer: "home"})
			}
			if terms.NeedsFencing() {
				w.Done("peer", time.Second)
			}
			w.Pass(time.Hour)
			if !terms.NeedsFencing() {
				w.Done("peer", time.Hour)
			}
			w.Pass(time.Duration(steady.Rounds(25, 3*24)) * time.Hour)
			if w.Nodes["peer"].Held() > 0 {
				t.Errorf("%s: the end of the peer would wait for its home", terms.Name)
			}
			restart(w, terms, p.Job, 1)
			w.Lost = nil
			w.Pass(5 * time.Second)
			if all := CommitsOf(w, "home", 0); len(all) != 1 || all[0].State != task.Done || all[0].Host != "peer" {
				t.Errorf("%s, left %v: %+v", terms.Name, leaves, all)
			}
		}
	}
}

func TestAHolderForgetsAnOutcomeAfterAWeekWithoutItsHomeNode(t *testing.T) {
	const day = 24 * time.Hour
	w, run := sleeper(t)
	cutOff(w, true)
	w.Done("thief", time.Second)
	isKept := func() bool { return len(w.Nodes["thief"].ExplainTask(run.Piece.Job, 0).Attempts) > 0 }
	w.Pass(time.Hour)
	w.Nodes["thief"].Leases.Uplink("home").BackdateRenewal(7*day - time.Hour - time.Minute)
	w.Pass(30 * time.Second)
	if !isKept() {
		t.Error("the outcome is gone before a week has passed")
	}
	w.Pass(2 * time.Minute)
	if isKept() {
		t.Error("the outcome is still there after a week")
	}
}

func TestADrainDoesNotWaitForAHomeNodeThatHasDiedWithItsJob(t *testing.T) {
	for isDurable, want := range map[bool]uint64{false: 0, true: 1} {
		w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
		w.Members()
		w.Pass(5 * time.Second)
		w.Submit("home", 1, Terms{Kind: task.KindProc, Durable: isDurable})
		w.Settle()
		cutOff(w, true)
		w.Done("thief", time.Second)
		thief := w.Nodes["thief"]
		if got := thief.Owed(); got != 1 {
			t.Errorf("durable %v: %d tasks are owed during the lease, want 1", isDurable, got)
		}
		w.Pass(2 * LeaseTTL)
		if got := thief.Owed(); got != want || thief.Held() != 1 {
			t.Errorf("durable %v: %d of %d tasks are owed after the lease, want %d of 1", isDurable, got, thief.Held(), want)
		}
	}
}

// TestARestartedHomeCompletesACancel: the journal has only a part of it, since the home ended while the cancel was being written.
func TestARestartedHomeCompletesACancel(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1})
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true}
	w.Submit("home", 4, terms)
	w.Pass(time.Second)
	reboot(w, Restored{Job: w.Nodes["home"].Jobs()[0].ID, Terms: terms, N: 4, Committed: []Span{{Lo: 0, Hi: 2}}, Cancelled: true})
	w.Pass(time.Minute)
	for i := uint64(2); i < 4; i++ {
		if all := CommitsOf(w, "home", i); len(all) != 1 || all[0].State != task.Cancelled {
			t.Errorf("task %d of a cancelled job: %+v", i, all)
		}
	}
	if !Did[Stopped](w, "home") || len(w.Runs["home"]) > 0 {
		t.Errorf("%d tasks of it were started: %+v", len(w.Runs["home"]), w.Did["home"])
	}
}

// withUndeliveredOutcome returns a cluster whose worker holds the outcome of a task for a home node that it can neither
// reach nor see among the members.
func withUndeliveredOutcome(t *testing.T) *Concert {
	t.Helper()
	w := NewConcert(t, map[PeerID]int{"home": 0, "worker": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 1, Terms{Name: "c", Kind: task.KindProc, Durable: true})
	w.Settle()
	w.Lost = between("home", "worker")
	if w.Done("worker", time.Second) != 1 {
		t.Fatalf("the worker has not run the task: %v", w)
	}
	w.Step("worker", Members{List: []Member{{Peer: "worker"}}})
	return w
}

// checkDeliveryOnReturn lets the home node of withUndeliveredOutcome return, and checks that it gets the outcome at once.
func checkDeliveryOnReturn(t *testing.T, w *Concert) {
	t.Helper()
	w.Lost = nil
	w.Members()
	w.Pass(time.Second)
	if len(CommitsOf(w, "home", 0)) != 1 {
		t.Errorf("the outcome has not arrived a second after the home node's return: %v", w)
	}
}

// TestAHomeNodeThatIsLongGoneIsRarelyDialled: an old node keeps outcomes for many home nodes that never return. One that
// does return gets its outcome at once.
func TestAHomeNodeThatIsLongGoneIsRarelyDialled(t *testing.T) {
	w := withUndeliveredOutcome(t)
	w.Pass(6 * time.Minute)
	uplink := w.Nodes["worker"].Leases.Uplink("home")
	before := EpochOf(uplink)
	w.Pass(time.Hour + 2*time.Minute)
	if dials := EpochOf(uplink) - before; dials > 13 {
		t.Errorf("the home node was dialled %d times in an hour", dials)
	}
	checkDeliveryOnReturn(t, w)
}

// TestAHomeNodeThatHasLeftIsRarelyDialled: a node that has left needs no time to prove that it is gone.
func TestAHomeNodeThatHasLeftIsRarelyDialled(t *testing.T) {
	w := withUndeliveredOutcome(t)
	w.Step("worker", Left{Peer: "home"})
	uplink := w.Nodes["worker"].Leases.Uplink("home")
	before := EpochOf(uplink)
	w.Pass(4 * time.Minute)
	if dials := EpochOf(uplink) - before; dials > 1 {
		t.Errorf("the home node was dialled %d times in four minutes", dials)
	}
	checkDeliveryOnReturn(t, w)
}

// TestARestoredHomeNodeIssuesNoJobIDTwice: a backup of a data directory makes a second process start with the same
// incarnation. Gossip then announces a higher one, which differs each time that the backup is restored.
func TestARestoredHomeNodeIssuesNoJobIDTwice(t *testing.T) {
	issued := make(map[JobID]bool)
	for raise := range uint64(3) {
		w := NewConcert(t, map[PeerID]int{"home": 0})
		members := Members{List: []Member{{Peer: "home", Incarnation: 1 + raise}}}
		for range 2 {
			w.Step("home", members)
			w.Submit("home", 1, Terms{Name: "c", Kind: task.KindProc})
		}
		for _, j := range w.Nodes["home"].Jobs() {
			issued[j.ID] = true
		}
	}
	if len(issued) != 6 {
		t.Errorf("six jobs have got the IDs %v", issued)
	}
}

// TestARestartedHomeWaitsForAnOutcomeInTransit: an outcome with large outputs arrives long after its holder has reconnected.
// The task runs again only if that holder is lost.
func TestARestartedHomeWaitsForAnOutcomeInTransit(t *testing.T) {
	for _, isHolderLost := range []bool{false, true} {
		w := NewConcert(t, map[PeerID]int{"home": 0, "holder": 1, "other": 1})
		terms := Terms{Name: "c", Kind: task.KindProc, Durable: true}
		w.Submit("home", 1, terms)
		w.Know("holder", "home", 0, time.Minute)
		w.Pass(2 * time.Second)
		p := w.Runs["holder"][0].Piece
		w.Lost = func(f Flight) bool {
			report, ok := f.Frame.Msg.(Report)
			return ok && len(report.Outcomes) > 0
		}
		w.Step("holder", Finished{Piece: p, State: task.Done, Ran: time.Second})
		w.Pass(time.Second)
		restart(w, terms, p.Job, 1)
		w.Pass(2 * LeaseTTL)
		w.Know("other", "home", 0, time.Minute)
		w.Pass(2 * time.Second)
		if n := len(w.Runs["holder"]) + len(w.Runs["other"]); n != 1 {
			t.Fatalf("the task has started %d times", n)
		}
		w.Lost = nil
		if isHolderLost {
			w.Lost = func(f Flight) bool { return f.From == "holder" || f.To == "holder" }
		}
		w.Pass(2 * LeaseTTL)
		w.Know("other", "home", 0, time.Minute)
		w.Pass(2 * time.Second)
		isDone, ranAgain := w.Nodes["home"].Leases.Job(p.Job).IsSettled(), len(w.Runs["other"]) > 0
		if isDone == isHolderLost || ranAgain != isHolderLost {
			t.Errorf("the holder is lost: %v, the job is done: %v, the task ran again: %v", isHolderLost, isDone, ranAgain)
		}
	}
}
