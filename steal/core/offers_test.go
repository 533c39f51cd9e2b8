package core_test

import (
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/local"
	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/steal/internal/thief"
)

// TestOnlyChildrenStartBeyondTheBound: runs that wait and start others in their place cannot pile up; the children that they wait
// for start all the same, before other own work.
func TestOnlyChildrenStartBeyondTheBound(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1})
	home := w.Nodes["home"]
	w.Submit("home", 2*local.MaxBlockedRunsPerCore, Terms{Estimate: time.Second})
	for range 10 + local.MaxBlockedRunsPerCore {
		w.Step("home", Slack{Cores: len(w.Runs["home"])}) // all of them wait
	}
	if n := len(w.Runs["home"]); n != 1+local.MaxBlockedRunsPerCore {
		t.Fatalf("%d runs that wait were started, want %d", n, 1+local.MaxBlockedRunsPerCore)
	}
	if home.Machine.FreeCores() != 0 || home.RoomForTasks() != 0 {
		t.Errorf("peers are told of %d free cores and %d tasks of room", home.Machine.FreeCores(), home.RoomForTasks())
	}
	before := len(w.Runs["home"])
	w.Step("home", Submit{Ref: 2, Terms: Terms{Name: "child", Kind: task.KindFunc, Estimate: time.Second, Child: true}, N: 3})
	for k := 1; k <= 3; k++ {
		if n := len(w.Runs["home"]) - before; n != k || !w.Runs["home"][before+k-1].Terms.Child {
			t.Fatalf("%d children run after %d steps", n, k)
		}
		w.Step("home", Slack{Cores: len(w.Runs["home"])})
	}
}

// TestAChildGoesToAWaitingPeerAtOnce, though by its estimate it would end here sooner.
func TestAChildGoesToAWaitingPeerAtOnce(t *testing.T) {
	for _, child := range []bool{true, false} {
		w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 1})
		w.Members()
		w.Pass(10 * time.Second)
		w.Submit("home", 1, Terms{Name: "parent", Estimate: time.Second, Where: Where{Local: true}})
		w.Settle()
		SetRTT(w.Nodes["home"].Leases.Uplink("thief"), 10*time.Millisecond)
		w.Step("home", Submit{Ref: 2, Terms: Terms{Name: "child", Kind: task.KindFunc, Estimate: 100 * time.Microsecond, Child: child}, N: 1})
		w.Settle()
		if n := len(w.Runs["thief"]); (n == 1) != child {
			t.Errorf("child %v: %d run at the thief", child, n)
		}
	}
}

// TestAKeptOfferIsAnswered: when its middle was refused, and when the middle gets no answer.
func TestAKeptOfferIsAnswered(t *testing.T) {
	for _, silent := range []bool{false, true} {
		w, speaker, others := NewRack(t, 3)
		w.Deaf["home"] = silent
		w.Know(others[0], "home", 8, time.Hour)
		w.Know(speaker, "home", 8, time.Hour)
		begun := w.Now
		for len(Messages[NoWork](w, speaker, others[0])) == 0 {
			if w.Now > begun+time.Second {
				t.Fatalf("silent %v: no answer after %v\n%v", silent, w.Now-begun, w)
			}
			w.Pass(10 * time.Millisecond)
		}
		if silent && w.Now < begun+OfferDeferTimeout/2 {
			t.Errorf("given up after %v", w.Now-begun)
		}
	}
}

// TestNoMiddleAsksForWhatCannotBeLentOn: a middle at the depth limit would keep the work for itself.
func TestNoMiddleAsksForWhatCannotBeLentOn(t *testing.T) {
	w, speaker, others := NewRack(t, 3)
	c := w.Nodes[speaker]
	*Field[PeerID](c.Thief, "lastVictim") = "home"
	*Field[PeerID](c.Thief, "lastStealSource") = "home"
	*Field[time.Duration](c.Thief, "lastStealAt") = c.State.Now
	for depth := uint8(1); depth <= proto.MaxLeaseDepth; depth++ {
		*Field[uint8](c.Thief, "lastStealDepth") = depth
		if c.DefersNewOffer(others[0]) != (depth < proto.MaxLeaseDepth) {
			t.Errorf("fed at depth %d", depth)
		}
	}
}

// TestNothingIsKeptAfterATryInVain: the waiting peers are answered, and ask elsewhere themselves.
func TestNothingIsKeptAfterATryInVain(t *testing.T) {
	w, speaker, others := NewRack(t, 3)
	c := w.Nodes[speaker]
	for tries := range thief.MaxStealTries {
		*Field[int](c.Thief, "failedTries") = tries
		if c.DefersNewOffer(others[0]) != (tries == 0) {
			t.Errorf("after %d tries in vain", tries)
		}
	}
}

// TestReservedCoresAreNotOffered: offers to peers say that no core is free.
func TestReservedCoresAreNotOffered(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"node": 4})
	w.Submit("node", 4, Terms{Name: "narrow", Estimate: time.Second})
	w.Submit("node", 1, Terms{Name: "wide", Needs: task.Resources{Cores: 3 * task.One}})
	w.Turns("node", 300*time.Millisecond, 2, Named("wide"))
	node := w.Nodes["node"]
	if node.CoresInUse() != task.Count(2) || node.Machine.FreeCores() != 0 || node.RoomForTasks() != 0 {
		t.Errorf("%v of 4 are in use, %d are free, and there is room for %d", node.CoresInUse(), node.Machine.FreeCores(), node.RoomForTasks())
	}
	w.Submit("node", 1, Terms{Name: "late"})
	late := node.Jobs()[2].ID
	if text := strings.Join(node.Explain(late, 0), "\n"); !strings.Contains(text, "reserving freed resources for a task of") || !strings.Contains(text, "3 cores") {
		t.Errorf("explain does not tell why it waits:\n%s", text)
	}
	if text := strings.Join(node.Explain(node.Jobs()[1].ID, 0), "\n"); !strings.Contains(text, "cores: 2 of 4 on this node in use by ") {
		t.Errorf("explain does not tell what it waits for:\n%s", text)
	}
}
