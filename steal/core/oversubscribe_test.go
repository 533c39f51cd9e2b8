package core

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// runsOf counts the runs of a job at a node.
func (w *concert) runsOf(at PeerID, name string) (n int) {
	for _, r := range w.runs[at] {
		if r.Terms.Name == name {
			n++
		}
	}
	return n
}

// end ends the runs of a job at a node.
func (w *concert) end(at PeerID, name string, took time.Duration) {
	for _, r := range slices.Clone(w.runs[at]) {
		if r.Terms.Name == name {
			w.step(at, Finished{Piece: r.Piece, State: task.Done, Ran: took})
		}
	}
	w.runs[at] = slices.DeleteFunc(w.runs[at], func(r Run) bool { return w.nodes[at].runs[r.Piece] == nil })
}

// hold has a job hold all cores of the node with commands that take for ever.
func (w *concert) hold(home PeerID, t Terms) {
	t.Name, t.Estimate = "long", time.Second
	if t.Kind == "" {
		t.Kind = task.KindProc
	}
	w.submit(home, 100, t)
	w.pass(5 * time.Second)
}

// TestAJobStartsItsShareBesideLongCommands: a second after it came, whether own commands or those of others hold the cores.
func TestAJobStartsItsShareBesideLongCommands(t *testing.T) {
	peers := map[PeerID]int{"node": 4, "peer": 0}
	for _, c := range []struct {
		name        string
		nodes       map[PeerID]int
		first, then PeerID // homes
		long, short Terms
		want        int
	}{
		{"of the same home", map[PeerID]int{"node": 4}, "node", "node", Terms{}, Terms{}, 4},
		{"on one core", map[PeerID]int{"node": 1}, "node", "node", Terms{}, Terms{}, 1},
		{"the owner's beside a peer's", peers, "peer", "node", Terms{}, Terms{}, 4},
		{"a peer's beside the owner's", peers, "node", "peer", Terms{}, Terms{}, 4},
		{"of less weight", map[PeerID]int{"node": 4}, "node", "node", Terms{}, Terms{Nice: 5}, 1},
		{"of hardly any weight", map[PeerID]int{"node": 4}, "node", "node", Terms{}, Terms{Nice: 19}, 1},
		{"of more weight", map[PeerID]int{"node": 4}, "node", "node", Terms{}, Terms{Nice: -5}, 4},
		{"calls", map[PeerID]int{"node": 4}, "node", "node", Terms{}, Terms{Kind: task.KindFunc}, 4},
		{"calls beside calls", map[PeerID]int{"node": 4}, "node", "node", Terms{Kind: task.KindFunc}, Terms{Kind: task.KindFunc}, 0},
		{"of two cores each", map[PeerID]int{"node": 4}, "node", "node", Terms{}, Terms{Needs: task.Resources{Cores: 2 * task.One}}, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newConcert(t, c.nodes)
			w.members()
			w.pass(3 * time.Second)
			w.hold(c.first, c.long)
			if c.short.Kind == "" {
				c.short.Kind = task.KindProc
			}
			c.short.Name, c.short.Estimate = "short", time.Second
			w.submit(c.then, 100, c.short)
			w.settle()
			w.pass(oversubscribeDelay - oversubscribeInterval)
			if n := w.runsOf("node", "short"); n > 0 {
				t.Errorf("%d start before they have waited for their share", n)
			}
			w.pass(2 * oversubscribeInterval)
			if c.then != "node" {
				w.pass(oversubscribeInterval) // it has to come here
			}
			if n := w.runsOf("node", "short"); n != c.want {
				t.Errorf("%d start beside %d, want %d", n, w.runsOf("node", "long"), c.want)
			}
			w.pass(time.Minute)
			if n := w.runsOf("node", "short"); n != c.want {
				t.Errorf("a minute later %d run, want %d", n, c.want)
			}
		})
	}
}

// TestWhatStartsBesideIsReplacedAtOnce: a job of short commands keeps its share beside long ones.
func TestWhatStartsBesideIsReplacedAtOnce(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 2})
	w.hold("node", Terms{})
	w.submit("node", 100, Terms{Name: "short", Kind: task.KindProc, Estimate: 100 * time.Millisecond})
	w.pass(2 * time.Second)
	for k := range 10 {
		w.end("node", "short", 100*time.Millisecond)
		if n, long := w.runsOf("node", "short"), w.runsOf("node", "long"); n != 2 || long != 2 {
			t.Fatalf("round %d: %d short ones run beside %d", k, n, long)
		}
	}
}

// TestAllWhoWaitBesideALongCommandHaveTheirTurn: jobs of one short command that come together, and one after the other.
func TestAllWhoWaitBesideALongCommandHaveTheirTurn(t *testing.T) {
	for _, cores := range []int{1, 2} {
		w := newConcert(t, map[PeerID]int{"node": cores})
		w.hold("node", Terms{})
		wait := func(n int) (longest time.Duration) {
			for range n {
				w.submit("node", 1, Terms{Name: "short", Kind: task.KindProc, Estimate: 10 * time.Millisecond})
			}
			for began := w.now; n > 0; longest = w.now - began {
				w.pass(10 * time.Millisecond)
				n -= w.runsOf("node", "short")
				w.end("node", "short", 10*time.Millisecond)
				if w.now-began > time.Minute {
					t.Fatalf("%d cores: %d have not started after a minute", cores, n)
				}
			}
			return longest
		}
		for k := range 20 {
			if d := wait(1); d > oversubscribeDelay+2*oversubscribeInterval {
				t.Errorf("%d cores: number %d of a row waits for %v", cores, k, d)
			}
		}
		if d := wait(7); d > oversubscribeDelay+7*oversubscribeInterval {
			t.Errorf("%d cores: the last of seven waits for %v", cores, d)
		}
	}
}

// TestAJobWithMoreTasksThanCoresLeavesRoomForOthers, although its user asked for them.
func TestAJobWithMoreTasksThanCoresLeavesRoomForOthers(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 1})
	w.submit("node", 1000, Terms{Name: "many", Kind: task.KindProc, Estimate: time.Second, Here: 20, Over: true})
	w.pass(5 * time.Second)
	if n := w.runsOf("node", "many"); n != 20 {
		t.Fatalf("%d of them run, want 20", n)
	}
	w.submit("node", 1, Terms{Name: "short", Kind: task.KindProc, Estimate: time.Second})
	for range 12 {
		w.pass(100 * time.Millisecond)
		w.end("node", "many", time.Second) // they end all the time, and the next ones start
	}
	if w.runsOf("node", "short") != 1 {
		t.Error("another job waits for its end")
	}
}

// TestManySmallJobsDoNotStartAllAtOnce: each is entitled to a small part of a core, and one at a time has it.
func TestManySmallJobsDoNotStartAllAtOnce(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 4})
	for range 100 {
		w.submit("node", 1, Terms{Name: "one", Kind: task.KindProc})
	}
	w.pass(time.Minute)
	if n := w.runsOf("node", "one"); n != 5 {
		t.Errorf("%d run on 4 cores", n)
	}
}

// TestCallsStartBesideCommandsOnly: the engine has as many workers as there are cores, and other calls have three of the four.
func TestCallsStartBesideCommandsOnly(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 4})
	w.submit("node", 3, Terms{Name: "calls", Estimate: time.Second})
	w.submit("node", 1, Terms{Name: "command", Kind: task.KindProc, Estimate: time.Second})
	w.pass(time.Second)
	w.submit("node", 100, Terms{Name: "more", Estimate: time.Second, Nice: -10})
	w.pass(10 * time.Second)
	if n := w.runsOf("node", "more"); n != 1 {
		t.Errorf("%d calls start beside one command, want 1", n)
	}
}

// TestMemoryBoundsWhatStartsBeside as anything else.
func TestMemoryBoundsWhatStartsBeside(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 2})
	w.nodes["node"].resources[resMemory].capacity = 100
	w.hold("node", Terms{Needs: task.Resources{Memory: 40}})
	w.submit("node", 100, Terms{Name: "small", Kind: task.KindProc, Needs: task.Resources{Memory: 10}})
	w.submit("node", 100, Terms{Name: "large", Kind: task.KindProc, Needs: task.Resources{Memory: 30}})
	w.pass(3 * time.Second)
	if large, small := w.runsOf("node", "large"), w.runsOf("node", "small"); large != 0 || small == 0 {
		t.Errorf("of 20 bytes that are left %d tasks of 30 have some, and %d of 10", large, small)
	}
}

// TestAPeersTaskThatIsHereStartsBesideTheOwners: it came when there was room, and the owner took that.
func TestAPeersTaskThatIsHereStartsBesideTheOwners(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 1, "peer": 0})
	w.members()
	w.pass(3 * time.Second)
	w.nodes["node"].uplinkTo("peer").stealWindow = 3
	w.submit("peer", 3, Terms{Name: "theirs", Kind: task.KindProc, Estimate: 100 * time.Millisecond})
	w.pass(time.Second)
	w.submit("node", 10, Terms{Name: "long", Kind: task.KindProc})
	w.done("node", 100*time.Millisecond)
	if w.runsOf("node", "long") != 1 || w.nodes["node"].uplinks["peer"].unstartedTasks() == 0 {
		t.Fatalf("%d run, and %d wait", w.runsOf("node", "long"), w.nodes["node"].uplinks["peer"].unstartedTasks())
	}
	w.pass(oversubscribeDelay + 2*oversubscribeInterval)
	if n := w.runsOf("node", "theirs"); n != 1 {
		t.Errorf("%d of the peer's start beside the owner's, want 1", n)
	}
}

// TestAJobDoesNotStartBesideItself: its tasks may come from its home and from a middle.
func TestAJobDoesNotStartBesideItself(t *testing.T) {
	w, _ := lentOn(t, task.KindProc)
	w.step("home", Extend{Job: w.runs["thief"][0].Piece.Job, N: 20})
	w.nodes["thief"].uplinkTo("home").stealWindow = 3
	w.know("thief", "home", 0, time.Minute)
	w.pass(5 * time.Second)
	if u := w.nodes["thief"].uplinks["home"]; u.unstartedTasks() == 0 {
		t.Fatalf("nothing of it waits from its home\n%v", w)
	}
	if n := len(w.runs["thief"]); n != 1 {
		t.Errorf("%d run on one core", n)
	}
}

// TestAJobThatWaitsForAHeldNodeStartsThereBesideOthers: only that node can run it, and an earlier job holds all cores there, with more tasks
// than there are cores. That job may be of the same home.
func TestAJobThatWaitsForAHeldNodeStartsThereBesideOthers(t *testing.T) {
	for _, first := range []PeerID{"node", "home"} {
		w := newConcert(t, map[PeerID]int{"home": 2, "node": 2, "other": 2})
		w.members()
		w.pass(3 * time.Second)
		there := Where{On: []PeerID{"node"}}
		w.hold(first, Terms{Where: there})
		w.submit("other", 100, Terms{Name: "theirs", Kind: task.KindProc, Estimate: time.Second}) // nor is any other idle
		w.pass(20 * time.Second)
		w.submit("home", 1, Terms{Name: "one", Kind: task.KindProc, Where: there})
		w.settle()
		w.pass(oversubscribeDelay + 4*oversubscribeInterval)
		if n := w.runsOf("node", "one"); n != 1 {
			t.Errorf("beside a job of %s's %d start, want 1", first, n)
		}
		w.submit("home", 100, Terms{Name: "more", Kind: task.KindProc, Where: there, Nice: -5})
		w.pass(time.Minute)
		if n, held := w.runsOf("node", "more"), w.nodes["node"].uplinks["home"].unstartedTasks(); n != 2 || held > 4 {
			t.Errorf("beside a job of %s's %d start, want 2; %d more wait there", first, n, held)
		}
		for range 20 { // each is replaced by the next
			w.end("node", "more", time.Second)
			w.pass(oversubscribeInterval)
		}
		if n := w.nodes["home"].allJobs[len(w.nodes["home"].allJobs)-1].committedCount; n < 38 {
			t.Errorf("beside a job of %s's %d have ended, want 40", first, n)
		}
	}
}

// TestAPeerWithRoomIsServedBeforeOneWhoseCoresAreHeld: a job that others may run does not go to a node that is busy for long.
func TestAPeerWithRoomIsServedBeforeOneWhoseCoresAreHeld(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "held": 1, "room": 1})
	w.members()
	w.pass(3 * time.Second)
	w.hold("held", Terms{Where: Where{Local: true}})
	w.submit("home", 100, Terms{Name: "one", Kind: task.KindProc, Estimate: time.Second})
	w.pass(time.Minute)
	if there, room := w.runsOf("held", "one"), w.runsOf("room", "one"); there != 0 || room != 1 {
		t.Errorf("%d run where the core is held, and %d where it is free", there, room)
	}
}

// TestOversubscriptionEndsWithTheLongCommands checks that two jobs that have run beside each other return to one
// command per core once the commands that were in the way have ended. Both jobs run the same program, so the estimate
// of its run time says little about either.
func TestOversubscriptionEndsWithTheLongCommands(t *testing.T) {
	const cores, step, settled, end = 2, 100 * time.Millisecond, 30 * time.Second, 130 * time.Second
	w := newConcert(t, map[PeerID]int{"node": cores})
	lengths := []time.Duration{10 * time.Second, time.Second}
	for _, length := range lengths {
		w.submit("node", 1000, Terms{Name: "sh", Kind: task.KindProc, Estimate: length})
	}
	node, began := w.nodes["node"], w.now
	mean := make(map[time.Duration]float64) // running commands, by their length
	for w.now-began < end {
		w.pass(step)
		for _, r := range slices.Clone(w.runs["node"]) {
			if run := node.runs[r.Piece]; run != nil && w.now-run.startedAt >= r.Terms.Estimate {
				w.step("node", Finished{Piece: r.Piece, State: task.Done, Ran: r.Terms.Estimate})
			}
		}
		w.runs["node"] = slices.DeleteFunc(w.runs["node"], func(r Run) bool { return node.runs[r.Piece] == nil })
		if w.now-began > settled {
			for _, r := range w.runs["node"] {
				mean[r.Terms.Estimate] += float64(step) / float64(end-settled)
			}
		}
	}
	for _, length := range lengths {
		if n := mean[length]; n < 0.49*cores || n > 0.51*cores {
			t.Errorf("oversubscribed: on average %.1f commands of %v run on %d cores, want half as many as cores", n, length, cores)
		}
	}
}
