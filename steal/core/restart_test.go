package core

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// between are the frames of two peers, either way.
func between(a, b PeerID) func(flight) bool {
	return func(f flight) bool { return f.from == a && f.to == b || f.from == b && f.to == a }
}

// TestARestartedHomeWaitsForWhatItDoesNotKnow: a holder that comes back with an old attempt at a command does not prove that no
// newer one runs elsewhere.
func TestARestartedHomeWaitsForWhatItDoesNotKnow(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.members()
	w.pass(5 * time.Second)
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Retries: 3}
	w.submit("home", 1, terms)
	w.settle()
	first, second := PeerID("a"), PeerID("b")
	if len(w.runs[first]) == 0 {
		first, second = second, first
	}
	p := w.runs[first][0].Piece
	home := w.nodes["home"]
	j := home.jobs[p.Job]
	j.grantMark.Peers = append(j.grantMark.Peers, home.downlinks[second].holder()) // it has had another task
	w.disk[p.Job] = j.grantMark
	w.deaf[first] = true // it fails there, and the acknowledgement does not arrive
	w.step(first, Finished{Piece: p, State: task.Failed, Exit: 1, Ran: time.Second})
	w.settle()
	w.pass(time.Second)
	if len(w.runs[second]) != 1 {
		t.Fatal("it is not tried again")
	}
	w.restart(terms, p.Job, 1)
	w.deaf[first] = false
	w.lost = between("home", second) // it does not come back so soon
	w.pass(3 * time.Second)
	if n := len(w.runs[first]); n > 1 {
		t.Errorf("it is started at %s while it runs at %s", first, second)
	}
}

// TestWhatAMiddleLentOnEndsWithItsLease: the home may have granted it to another peer since, and have forgotten that in a restart.
func TestWhatAMiddleLentOnEndsWithItsLease(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1, "other": 2})
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Estimate: 100 * time.Millisecond}
	middle, thief := w.nodes["middle"], w.nodes["thief"]
	middle.uplinkTo("home").stealWindow = 2
	w.know("thief", "middle", 0, time.Minute) // it has nothing yet
	w.pass(time.Second)
	w.submit("home", 2, terms)
	w.know("middle", "home", 0, time.Minute)
	w.pass(time.Second)
	id := w.nodes["home"].allJobs[0].id
	up := middle.uplinks["home"]
	if up.unstartedTasks() != 1 || len(w.runs["middle"]) != 1 {
		t.Fatalf("%d wait at the middle, %d run", up.unstartedTasks(), len(w.runs["middle"]))
	}
	w.lost = between("home", "middle")
	w.pass(up.lanes[0].expiresAt - w.now - minLeaseToSubGrant - 500*time.Millisecond)
	w.deaf["thief"] = true
	w.know("thief", "middle", 0, time.Minute)
	w.pass(400 * time.Millisecond)
	if up.unstartedTasks() != 0 {
		t.Fatalf("the middle lends nothing on: %v", w)
	}
	w.pass(up.lanes[0].expiresAt - w.now + 10*time.Millisecond)
	w.deaf["thief"] = false
	w.settle()
	w.pass(LeaseTTL - HolderTTL + time.Second)
	w.know("other", "home", 0, time.Minute)
	w.pass(2 * time.Second)
	if len(w.runs["other"]) != 2 || len(w.runs["thief"]) != 0 {
		t.Fatalf("%d run elsewhere, %d at the thief", len(w.runs["other"]), len(w.runs["thief"]))
	}
	w.restart(terms, id, 2)
	w.lost = between("home", "other")
	w.pass(time.Second)
	w.know("thief", "home", 0, time.Minute)
	w.pass(3 * time.Second)
	if n := len(w.runs["thief"]) + len(w.runs["middle"]); n > 1 { // the middle's first was stopped
		t.Errorf("%d run that run elsewhere: %v", n, thief.uplinks["middle"].claims())
	}
}

// TestARestartedHomeKeepsWaitingForWhatItAdopts: a middle shows what it lent on, until it notices that its thief is
// gone; that may be an old attempt.
func TestARestartedHomeKeepsWaitingForWhatItAdopts(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "middle": 1, "thief": 1, "other": 3, "another": 3})
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true, Estimate: 100 * time.Millisecond}
	w.nodes["middle"].uplinkTo("home").stealWindow = 3
	w.submit("home", 3, terms)
	w.know("middle", "home", 0, time.Minute)
	w.pass(time.Second)
	w.know("thief", "middle", 0, time.Minute)
	w.pass(2 * time.Second)
	if len(w.runs["thief"]) != 1 {
		t.Fatalf("%+v", w.runs)
	}
	cuts := []func(flight) bool{between("home", "middle")}
	w.lost = func(f flight) bool {
		for _, cut := range cuts {
			if cut(f) {
				return true
			}
		}
		return false
	}
	w.pass(4 * time.Second)
	cuts = append(cuts, between("middle", "thief"))
	w.pass(LeaseTTL - 3*time.Second)
	w.know("other", "home", 0, time.Minute)
	w.pass(time.Second)
	if len(w.runs["other"]) != 3 {
		t.Fatalf("%d run elsewhere", len(w.runs["other"]))
	}
	home := w.nodes["home"]
	w.restart(terms, home.allJobs[0].id, 3)
	cuts = []func(flight) bool{between("home", "other"), between("middle", "thief")}
	w.pass(2 * time.Second)
	if len(w.nodes["middle"].uplinks["home"].claims()) == 0 {
		t.Fatal("the middle has nothing any more")
	}
	w.pass(2 * time.Second)
	w.know("another", "home", 0, time.Minute)
	w.pass(time.Second)
	if n := len(w.runs["another"]); n > 0 {
		t.Errorf("%d start that run elsewhere", n)
	}
}

// TestOutcomesOfDurableJobsWaitForTheirHome: it is away for days, or says goodbye and comes back. Nothing runs a second time.
func TestOutcomesOfDurableJobsWaitForTheirHome(t *testing.T) {
	for _, leaves := range []bool{false, true} {
		for _, terms := range []Terms{
			{Name: "ends before the lease does", Kind: task.KindProc, Durable: true},
			{Name: "may run twice", Kind: task.KindProc, Durable: true, Idempotent: true},
			{Name: "function", Kind: task.KindFunc, Durable: true},
		} {
			w := newConcert(t, map[PeerID]int{"home": 0, "peer": 1})
			w.submit("home", 1, terms)
			w.know("peer", "home", 0, time.Minute)
			w.pass(time.Second)
			if len(w.runs["peer"]) != 1 {
				t.Fatalf("%s: it does not run", terms.Name)
			}
			p := w.runs["peer"][0].Piece
			w.lost = between("home", "peer")
			if leaves {
				w.step("peer", Left{Peer: "home"})
			}
			if terms.needsFencing() {
				w.done("peer", time.Second)
			}
			w.pass(time.Hour)
			if !terms.needsFencing() {
				w.done("peer", time.Hour)
			}
			w.pass(3 * 24 * time.Hour)
			if w.nodes["peer"].Held() > 0 {
				t.Errorf("%s: the end of the peer would wait for its home", terms.Name)
			}
			w.restart(terms, p.Job, 1)
			w.lost = nil
			w.pass(5 * time.Second)
			if all := commitsOf(w, "home", 0); len(all) != 1 || all[0].State != task.Done || all[0].Host != "peer" {
				t.Errorf("%s, left %v: %+v", terms.Name, leaves, all)
			}
		}
	}
}

// TestARestartedHomeCompletesACancel: the journal has only a part of it, since the home ended while the cancel was being written.
func TestARestartedHomeCompletesACancel(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 1})
	terms := Terms{Name: "c", Kind: task.KindProc, Durable: true}
	w.submit("home", 4, terms)
	w.pass(time.Second)
	w.reboot(Restored{Job: w.nodes["home"].allJobs[0].id, Terms: terms, N: 4, Committed: []Span{{0, 2}}, Cancelled: true})
	w.pass(time.Minute)
	for i := uint64(2); i < 4; i++ {
		if all := commitsOf(w, "home", i); len(all) != 1 || all[0].State != task.Cancelled {
			t.Errorf("task %d of a cancelled job: %+v", i, all)
		}
	}
	if !did[Stopped](w, "home") || len(w.runs["home"]) > 0 {
		t.Errorf("%d tasks of it were started: %+v", len(w.runs["home"]), w.did["home"])
	}
}
