package core_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/proto"
)

// TestSuitableMembersAreInvited: a home that cannot run its work invites members that may be able,
// few at a time, and less and less often.
func TestSuitableMembersAreInvited(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "far": 2, "wrong": 2})
	list := []Member{{Peer: "home"}, {Peer: "far", Kinds: []task.Kind{task.KindFunc}, Cores: 2}, {Peer: "wrong", Kinds: []task.Kind{task.KindProc}, Cores: 2}}
	for _, id := range w.Order {
		w.Step(id, Members{List: list})
		w.Nodes[id].Thief.WithdrawLifelineOffers()
		w.Nodes[id].ReplaceLifelines(nil) // no offer waits anywhere
	}
	w.Deaf["far"] = true
	w.Submit("home", 2, Terms{})
	w.Pass(time.Minute)
	n := len(Messages[Invite](w, "home", "far"))
	if n < 3 || n > 20 || len(Messages[Invite](w, "home", "wrong")) > 0 {
		t.Fatalf("%d invitations in a minute, and %d to a member that cannot run the work", n, len(Messages[Invite](w, "home", "wrong")))
	}
	w.Deaf["far"] = false
	w.Pass(15 * time.Second) // it has been avoiding the home, which was silent to it
	if len(w.Runs["far"]) != 2 {
		t.Errorf("the invited member does not come: %+v", w.Runs)
	}
	w.Sent = nil
	w.Done("far", time.Second)
	w.Pass(time.Minute)
	if n := len(Messages[Invite](w, "home", "far")); n > 0 {
		t.Errorf("%d invitations to nothing", n)
	}
}

// TestInvitationIsNotOutbid: the one task of a home that cannot run it, beside another home that
// always has more.
func TestInvitationIsNotOutbid(t *testing.T) {
	const takes = 100 * time.Millisecond
	w := NewConcert(t, map[PeerID]int{"many": 1, "one": 0, "peer": 1})
	w.Members()
	w.Pass(3 * time.Second)
	w.Submit("many", 1000, Terms{Estimate: takes})
	before := 0
	w.Served("peer", takes, func(Run) bool { before++; return before == 20 })
	w.Submit("one", 1, Terms{Estimate: takes})
	w.Settle()
	before = 0
	w.Served("peer", takes, func(r Run) bool {
		if r.Piece.Job.Home == "one" {
			return true
		}
		w.Know("peer", "many", 0, time.Minute) // gossip repeats it
		before++
		return before > 100
	})
	t.Logf("it waits for %d of the other home", before)
	if before > 10 {
		t.Errorf("it waits for %d of the other home", before)
	}
}

// TestTheOneSuitableMemberIsInvited: of many members with waiting offers, only one may run the task; by name or by label.
func TestTheOneSuitableMemberIsInvited(t *testing.T) {
	for _, where := range []Where{{On: []PeerID{"it"}}, {Require: []string{"gpu=yes"}}} {
		nodes := map[PeerID]int{"home": 1, "it": 1}
		for k := range 50 {
			nodes[PeerID(fmt.Sprintf("n%02d", k))] = 1
		}
		w := NewConcert(t, nodes)
		w.Nodes["it"].State.Config.Labels = []string{"gpu=yes"}
		var list []Member
		for _, id := range w.Order {
			list = append(list, Member{Peer: id, Labels: w.Nodes[id].State.Config.Labels})
		}
		for _, id := range w.Order {
			w.Step(id, Members{List: list})
		}
		it := w.Nodes["it"]
		it.Thief.WithdrawLifelineOffers()
		it.ReplaceLifelines([]PeerID{"n00"})
		w.Pass(5 * time.Second)
		w.Submit("home", 1, Terms{Where: where})
		w.Pass(proto.MinInviteInterval)
		if len(w.Runs["it"]) != 1 {
			t.Errorf("%+v: it does not run where it can after %v", where, proto.MinInviteInterval)
		}
	}
}

// TestJobsThatWaitInVainHoldNoInvitationUp: earlier jobs are for a member that is gone, and for members that never come.
func TestJobsThatWaitInVainHoldNoInvitationUp(t *testing.T) {
	for _, vain := range [][]PeerID{{"gone"}, {"deaf1", "deaf2", "deaf3"}} {
		w := NewConcert(t, map[PeerID]int{"home": 1, "it": 1, "deaf1": 1, "deaf2": 1, "deaf3": 1})
		w.Members()
		w.Deaf["deaf1"], w.Deaf["deaf2"], w.Deaf["deaf3"] = true, true, true
		it := w.Nodes["it"]
		it.Thief.WithdrawLifelineOffers()
		it.ReplaceLifelines(nil)
		w.Submit("it", 1, Terms{Kind: task.KindProc}) // holds its core, so it asks only if it is invited
		w.Submit("home", 1, Terms{Where: Where{On: vain}})
		w.Submit("home", 1, Terms{Where: Where{On: vain}})
		w.Pass(time.Minute)
		w.Submit("home", 1, Terms{Kind: task.KindProc, Where: Where{On: []PeerID{"it"}}})
		w.Pass(3 * time.Second)
		if len(w.Runs["it"]) != 2 {
			t.Errorf("behind jobs for %s: it has not started after 3 s", vain)
		}
		if n := len(Messages[Invite](w, "home", "deaf1")); n > 20 {
			t.Errorf("%d invitations to one member in a minute", n)
		}
	}
}

// TestANewJobIsInvitedForAtOnce behind thousands that wait in vain; and a stream of new jobs costs two invitations for each.
func TestANewJobIsInvitedForAtOnce(t *testing.T) {
	nodes, deaf := map[PeerID]int{"home": 1, "it": 1}, []PeerID(nil)
	for k := range 30 {
		deaf = append(deaf, PeerID(fmt.Sprint("deaf", k)))
		nodes[deaf[k]] = 1
	}
	w := NewConcert(t, nodes)
	w.Members()
	w.Lost = func(f Flight) bool { return slices.Contains(deaf, f.To) }
	w.Nodes["home"].State.Config.Check = false // it looks at all jobs in each step
	it := w.Nodes["it"]
	it.Thief.WithdrawLifelineOffers()
	it.ReplaceLifelines(nil)
	w.Submit("it", 1, Terms{Kind: task.KindProc})
	for range 2000 {
		w.Submit("home", 1, Terms{Where: Where{On: []PeerID{"gone"}}})
	}
	w.Pass(time.Minute)
	w.Sent = nil
	for range 30 {
		w.Submit("home", 1, Terms{Where: Where{On: deaf}})
		w.Pass(time.Second)
	}
	n := 0
	for _, p := range deaf {
		n += len(Messages[Invite](w, "home", p))
	}
	if most := 30*InvitesPerJob + 6*MaxJobsPerRound*InvitesPerJob; n > most {
		t.Errorf("%d invitations for 30 jobs in 30 s, want at most %d", n, most)
	}
	w.Submit("home", 1, Terms{Kind: task.KindProc, Where: Where{On: []PeerID{"it"}}})
	w.Pass(2 * time.Second)
	if len(w.Runs["it"]) != 2 {
		t.Error("it has not started after 2 s")
	}
}

// TestAMemberWithTheDirectoryIsInvited: the only offer that waits is of a peer without the directory.
func TestAMemberWithTheDirectoryIsInvited(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "has": 1, "lacks": 1})
	w.Members()
	it := w.Nodes["has"]
	it.Thief.WithdrawLifelineOffers()
	it.ReplaceLifelines([]PeerID{"lacks"})
	w.Pass(10 * time.Second)
	dir := &Dir{Path: "/d", File: "f"}
	w.Submit("home", 1, Terms{Kind: task.KindProc, Where: Where{Dir: dir}})
	w.Settle()
	proves(w, time.Minute, dir, "has")
	if len(w.Runs["has"]) != 1 {
		t.Error("it does not run where it can after a minute")
	}
}

func TestInvitationsOfStrangersAreIgnored(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"me": 1})
	w.Step("me", Received{From: "stranger", Frame: Frame{Inc: 1, Msg: Invite{Surplus: time.Hour}}})
	w.Pass(time.Second)
	if len(w.Sent) > 0 {
		t.Error("a stranger is asked")
	}
}

// TestNearestOfferFirst: the nearest of those that wait, in whatever order they came.
func TestNearestOfferFirst(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.Members()
	w.Step("home", Members{List: []Member{{Peer: "home"}, {Peer: "a", Level: 5}, {Peer: "b", Level: 1}}})
	w.Pass(5 * time.Second)
	w.Submit("home", 1, Terms{})
	w.Settle()
	if len(w.Runs["b"]) != 1 {
		t.Errorf("it goes far: %+v", w.Runs)
	}
}

// TestATaskStaysWhereItStartsSooner: it does not go where the way alone takes longer than the core at home is busy, and goes
// where it starts sooner.
func TestATaskStaysWhereItStartsSooner(t *testing.T) {
	for rtt, moves := range map[time.Duration]int{400 * time.Millisecond: 0, time.Millisecond: 1} {
		w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 1})
		w.Members()
		w.Pass(5 * time.Second)
		SetRTT(w.Nodes["home"].Leases.UplinkTo("thief"), rtt)
		w.Submit("home", 2, Terms{Estimate: 100 * time.Millisecond})
		w.Settle()
		if len(w.Runs["home"]) != 1 || len(w.Runs["thief"]) != moves {
			t.Errorf("round trip %v: home runs %d, the thief %d", rtt, len(w.Runs["home"]), len(w.Runs["thief"]))
		}
	}
}

// TestTwoWithLittleDoNotStealItFromEachOther: a task that is held ahead stays where
// it starts as soon as elsewhere.
func TestTwoWithLittleDoNotStealItFromEachOther(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 3, Terms{Estimate: 100 * time.Millisecond})
	w.Pass(2 * time.Second)
	if n := len(Messages[Grant](w, "a", "b")) + len(Messages[Grant](w, "b", "a")); n > 1 {
		t.Errorf("one task moved %d times", n)
	}
}

func TestADirectedCallDoesNotWaitForARoundOfInvitations(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "first": 1, "second": 1})
	for _, id := range w.Order { // members that are settling have no lifelines
		w.Step(id, SettlingMembers{List: []Member{{Peer: "first"}, {Peer: "home"}, {Peer: "second"}}})
	}
	for _, peer := range []PeerID{"first", "second"} {
		w.Submit("home", 1, Terms{Name: "f", Kind: task.KindFunc, Where: Where{On: []PeerID{peer}}})
		w.Settle()
		w.Pass(20 * time.Millisecond)
		if len(w.Runs[peer]) != 1 {
			t.Errorf("the %s call has not started after 20 ms", peer)
		}
	}
}

func TestAThiefAsksAgainSoonAfterABrokenConnection(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 1})
	w.Submit("home", 100, Terms{Name: "f", Kind: task.KindFunc})
	w.Lost = func(Flight) bool { return true }
	w.Know("thief", "home", 1, time.Minute)
	w.Pass(time.Millisecond)
	w.Lost = nil
	w.Step("thief", Broken{Peer: "home", Up: true, Epoch: 1})
	w.Pass(200 * time.Millisecond)
	if len(w.Runs["thief"]) == 0 {
		t.Error("the thief has no task 200 ms after its connection broke")
	}
}
