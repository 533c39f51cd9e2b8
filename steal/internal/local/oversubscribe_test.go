package local_test

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/local"
	"github.com/filchsched/filch/steal/internal/proto"
)

// holdCores has a job hold all cores of the node with commands that take for ever.
func holdCores(w *Concert, home PeerID, t Terms) {
	t.Name, t.Estimate = "long", time.Second
	if t.Kind == "" {
		t.Kind = task.KindProc
	}
	w.Submit(home, 100, t)
	w.Pass(5 * time.Second)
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
			w := NewConcert(t, c.nodes)
			w.Members()
			w.Pass(3 * time.Second)
			holdCores(w, c.first, c.long)
			if c.short.Kind == "" {
				c.short.Kind = task.KindProc
			}
			c.short.Name, c.short.Estimate = "short", time.Second
			w.Submit(c.then, 100, c.short)
			w.Settle()
			w.Pass(proto.OversubscribeDelay - local.OversubscribeInterval)
			if n := w.RunsOf("node", "short"); n > 0 {
				t.Errorf("%d start before they have waited for their share", n)
			}
			w.Pass(2 * local.OversubscribeInterval)
			if c.then != "node" {
				w.Pass(local.OversubscribeInterval) // it has to come here
			}
			if n := w.RunsOf("node", "short"); n != c.want {
				t.Errorf("%d start beside %d, want %d", n, w.RunsOf("node", "long"), c.want)
			}
			w.Pass(time.Minute)
			if n := w.RunsOf("node", "short"); n != c.want {
				t.Errorf("a minute later %d run, want %d", n, c.want)
			}
		})
	}
}

// TestWhatStartsBesideIsReplacedAtOnce: a job of short commands keeps its share beside long ones.
func TestWhatStartsBesideIsReplacedAtOnce(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 2})
	holdCores(w, "node", Terms{})
	w.Submit("node", 100, Terms{Name: "short", Kind: task.KindProc, Estimate: 100 * time.Millisecond})
	w.Pass(2 * time.Second)
	for k := range 10 {
		w.End("node", "short", 100*time.Millisecond)
		if n, long := w.RunsOf("node", "short"), w.RunsOf("node", "long"); n != 2 || long != 2 {
			t.Fatalf("round %d: %d short ones run beside %d", k, n, long)
		}
	}
}

// TestAllWhoWaitBesideALongCommandHaveTheirTurn: jobs of one short command that come together, and one after the other.
func TestAllWhoWaitBesideALongCommandHaveTheirTurn(t *testing.T) {
	for _, cores := range []int{1, 2} {
		w := NewConcert(t, map[PeerID]int{"node": cores})
		holdCores(w, "node", Terms{})
		wait := func(n int) (longest time.Duration) {
			for range n {
				w.Submit("node", 1, Terms{Name: "short", Kind: task.KindProc, Estimate: 10 * time.Millisecond})
			}
			for began := w.Now; n > 0; longest = w.Now - began {
				w.Pass(10 * time.Millisecond)
				n -= w.RunsOf("node", "short")
				w.End("node", "short", 10*time.Millisecond)
				if w.Now-began > time.Minute {
					t.Fatalf("%d cores: %d have not started after a minute", cores, n)
				}
			}
			return longest
		}
		for k := range 20 {
			if d := wait(1); d > proto.OversubscribeDelay+2*local.OversubscribeInterval {
				t.Errorf("%d cores: number %d of a row waits for %v", cores, k, d)
			}
		}
		if d := wait(7); d > proto.OversubscribeDelay+7*local.OversubscribeInterval {
			t.Errorf("%d cores: the last of seven waits for %v", cores, d)
		}
	}
}

// TestAJobWithMoreTasksThanCoresLeavesRoomForOthers, although its user asked for them.
func TestAJobWithMoreTasksThanCoresLeavesRoomForOthers(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 1})
	w.Submit("node", 1000, Terms{Name: "many", Kind: task.KindProc, Estimate: time.Second, Here: 20, Over: true})
	w.Pass(5 * time.Second)
	if n := w.RunsOf("node", "many"); n != 20 {
		t.Fatalf("%d of them run, want 20", n)
	}
	w.Submit("node", 1, Terms{Name: "short", Kind: task.KindProc, Estimate: time.Second})
	for range 12 {
		w.Pass(100 * time.Millisecond)
		w.End("node", "many", time.Second) // they end all the time, and the next ones start
	}
	if w.RunsOf("node", "short") != 1 {
		t.Error("another job waits for its end")
	}
}

// TestManySmallJobsDoNotStartAllAtOnce: each is entitled to a small part of a core, and one at a time has it.
func TestManySmallJobsDoNotStartAllAtOnce(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 4})
	for range 100 {
		w.Submit("node", 1, Terms{Name: "one", Kind: task.KindProc})
	}
	w.Pass(time.Minute)
	if n := w.RunsOf("node", "one"); n != 5 {
		t.Errorf("%d run on 4 cores", n)
	}
}

// TestCallsStartBesideCommandsOnly: the engine has as many workers as there are cores, and other calls have three of the four.
func TestCallsStartBesideCommandsOnly(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 4})
	w.Submit("node", 3, Terms{Name: "calls", Estimate: time.Second})
	w.Submit("node", 1, Terms{Name: "command", Kind: task.KindProc, Estimate: time.Second})
	w.Pass(time.Second)
	w.Submit("node", 100, Terms{Name: "more", Estimate: time.Second, Nice: -10})
	w.Pass(10 * time.Second)
	if n := w.RunsOf("node", "more"); n != 1 {
		t.Errorf("%d calls start beside one command, want 1", n)
	}
}

// TestMemoryBoundsWhatStartsBeside as anything else.
func TestMemoryBoundsWhatStartsBeside(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 2})
	w.Nodes["node"].SetMemory(100)
	holdCores(w, "node", Terms{Needs: task.Resources{Memory: 40}})
	w.Submit("node", 100, Terms{Name: "small", Kind: task.KindProc, Needs: task.Resources{Memory: 10}})
	w.Submit("node", 100, Terms{Name: "large", Kind: task.KindProc, Needs: task.Resources{Memory: 30}})
	w.Pass(3 * time.Second)
	if large, small := w.RunsOf("node", "large"), w.RunsOf("node", "small"); large != 0 || small == 0 {
		t.Errorf("of 20 bytes that are left %d tasks of 30 have some, and %d of 10", large, small)
	}
}

// TestAPeersTaskThatIsHereStartsBesideTheOwners: it came when there was room, and the owner took that.
func TestAPeersTaskThatIsHereStartsBesideTheOwners(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 1, "peer": 0})
	w.Members()
	w.Pass(3 * time.Second)
	w.Nodes["node"].SetStealWindow("peer", 3)
	w.Submit("peer", 3, Terms{Name: "theirs", Kind: task.KindProc, Estimate: 100 * time.Millisecond})
	w.Pass(time.Second)
	w.Submit("node", 10, Terms{Name: "long", Kind: task.KindProc})
	w.Done("node", 100*time.Millisecond)
	if w.RunsOf("node", "long") != 1 || w.Nodes["node"].Leases.Uplink("peer").UnstartedTasks() == 0 {
		t.Fatalf("%d run, and %d wait", w.RunsOf("node", "long"), w.Nodes["node"].Leases.Uplink("peer").UnstartedTasks())
	}
	w.Pass(proto.OversubscribeDelay + 2*local.OversubscribeInterval)
	if n := w.RunsOf("node", "theirs"); n != 1 {
		t.Errorf("%d of the peer's start beside the owner's, want 1", n)
	}
}

// TestAJobDoesNotStartBesideItself: its tasks may come from its home and from a middle.
func TestAJobDoesNotStartBesideItself(t *testing.T) {
	w, _ := LentOn(t, task.KindProc)
	w.Step("home", Extend{Job: w.Runs["thief"][0].Piece.Job, N: 20})
	w.Nodes["thief"].SetStealWindow("home", 3)
	w.Know("thief", "home", 0, time.Minute)
	w.Pass(5 * time.Second)
	if u := w.Nodes["thief"].Leases.Uplink("home"); u.UnstartedTasks() == 0 {
		t.Fatalf("nothing of it waits from its home\n%v", w)
	}
	if n := len(w.Runs["thief"]); n != 1 {
		t.Errorf("%d run on one core", n)
	}
}

// TestAJobThatWaitsForAHeldNodeStartsThereBesideOthers: only that node can run it, and an earlier job holds all cores there, with more tasks
// than there are cores. That job may be of the same home.
func TestAJobThatWaitsForAHeldNodeStartsThereBesideOthers(t *testing.T) {
	for _, first := range []PeerID{"node", "home"} {
		w := NewConcert(t, map[PeerID]int{"home": 2, "node": 2, "other": 2})
		w.Members()
		w.Pass(3 * time.Second)
		there := Where{On: []PeerID{"node"}}
		holdCores(w, first, Terms{Where: there})
		w.Submit("other", 100, Terms{Name: "theirs", Kind: task.KindProc, Estimate: time.Second}) // nor is any other idle
		w.Pass(20 * time.Second)
		w.Submit("home", 1, Terms{Name: "one", Kind: task.KindProc, Where: there})
		w.Settle()
		w.Pass(proto.OversubscribeDelay + 4*local.OversubscribeInterval)
		if n := w.RunsOf("node", "one"); n != 1 {
			t.Errorf("beside a job of %s's %d start, want 1", first, n)
		}
		w.Submit("home", 100, Terms{Name: "more", Kind: task.KindProc, Where: there, Nice: -5})
		w.Pass(time.Minute)
		if n, held := w.RunsOf("node", "more"), w.Nodes["node"].Leases.Uplink("home").UnstartedTasks(); n != 2 || held > 4 {
			t.Errorf("beside a job of %s's %d start, want 2; %d more wait there", first, n, held)
		}
		for range 20 { // each is replaced by the next
			w.End("node", "more", time.Second)
			w.Pass(local.OversubscribeInterval)
		}
		if n := w.Nodes["home"].Jobs()[len(w.Nodes["home"].Jobs())-1].CommittedCount(); n < 38 {
			t.Errorf("beside a job of %s's %d have ended, want 40", first, n)
		}
	}
}

// TestAPeerWithRoomIsServedBeforeOneWhoseCoresAreHeld: a job that others may run does not go to a node that is busy for long.
func TestAPeerWithRoomIsServedBeforeOneWhoseCoresAreHeld(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "held": 1, "room": 1})
	w.Members()
	w.Pass(3 * time.Second)
	holdCores(w, "held", Terms{Where: Where{Local: true}})
	w.Submit("home", 100, Terms{Name: "one", Kind: task.KindProc, Estimate: time.Second})
	w.Pass(time.Minute)
	if there, room := w.RunsOf("held", "one"), w.RunsOf("room", "one"); there != 0 || room != 1 {
		t.Errorf("%d run where the core is held, and %d where it is free", there, room)
	}
}

// TestOversubscriptionEndsWithTheLongCommands checks that two jobs that have run beside each other return to one
// command per core once the commands that were in the way have ended. Both jobs run the same program, so the estimate
// of its run time says little about either.
func TestOversubscriptionEndsWithTheLongCommands(t *testing.T) {
	const cores, step, settled, end = 2, 100 * time.Millisecond, 30 * time.Second, 130 * time.Second
	w := NewConcert(t, map[PeerID]int{"node": cores})
	lengths := []time.Duration{10 * time.Second, time.Second}
	for _, length := range lengths {
		w.Submit("node", 1000, Terms{Name: "sh", Kind: task.KindProc, Estimate: length})
	}
	node, began := w.Nodes["node"], w.Now
	mean := make(map[time.Duration]float64) // running commands, by their length
	for w.Now-began < end {
		w.Pass(step)
		for _, r := range slices.Clone(w.Runs["node"]) {
			if run := node.Machine.RunOf(r.Piece); run != nil && w.Now-run.StartedAt() >= r.Terms.Estimate {
				w.Step("node", Finished{Piece: r.Piece, State: task.Done, Ran: r.Terms.Estimate})
			}
		}
		w.Runs["node"] = slices.DeleteFunc(w.Runs["node"], func(r Run) bool { return node.Machine.RunOf(r.Piece) == nil })
		if w.Now-began > settled {
			for _, r := range w.Runs["node"] {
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
