package core

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// TestSuitableMembersAreInvited: a home that cannot run its work invites members that may be able,
// few at a time, and less and less often.
func TestSuitableMembersAreInvited(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "far": 2, "wrong": 2})
	list := []Member{{Peer: "home"}, {Peer: "far", Kinds: []task.Kind{task.KindFunc}, Cores: 2}, {Peer: "wrong", Kinds: []task.Kind{task.KindProc}, Cores: 2}}
	for _, id := range w.order {
		w.step(id, Members{list})
		w.nodes[id].thief.withdrawLifelineOffers(w.nodes[id])
		w.nodes[id].thief.lifelines = nil // no offer waits anywhere
	}
	w.deaf["far"] = true
	w.submit("home", 2, Terms{})
	w.pass(time.Minute)
	n := len(messages[Invite](w, "home", "far"))
	if n < 3 || n > 20 || len(messages[Invite](w, "home", "wrong")) > 0 {
		t.Fatalf("%d invitations in a minute, and %d to a member that cannot run the work", n, len(messages[Invite](w, "home", "wrong")))
	}
	w.deaf["far"] = false
	w.pass(15 * time.Second) // it has been avoiding the home, which was silent to it
	if len(w.runs["far"]) != 2 {
		t.Errorf("the invited member does not come: %+v", w.runs)
	}
	w.sent = nil
	w.done("far", time.Second)
	w.pass(time.Minute)
	if n := len(messages[Invite](w, "home", "far")); n > 0 {
		t.Errorf("%d invitations to nothing", n)
	}
}

// TestInvitationIsNotOutbid: the one task of a home that cannot run it, beside another home that
// always has more.
func TestInvitationIsNotOutbid(t *testing.T) {
	const takes = 100 * time.Millisecond
	w := newConcert(t, map[PeerID]int{"many": 1, "one": 0, "peer": 1})
	w.members()
	w.pass(3 * time.Second)
	w.submit("many", 1000, Terms{Estimate: takes})
	before := 0
	w.served("peer", takes, func(Run) bool { before++; return before == 20 })
	w.submit("one", 1, Terms{Estimate: takes})
	w.settle()
	before = 0
	w.served("peer", takes, func(r Run) bool {
		if r.Piece.Job.Home == "one" {
			return true
		}
		w.know("peer", "many", 0, time.Minute) // gossip repeats it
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
		w := newConcert(t, nodes)
		w.nodes["it"].cfg.Labels = []string{"gpu=yes"}
		var list []Member
		for _, id := range w.order {
			list = append(list, Member{Peer: id, Labels: w.nodes[id].cfg.Labels})
		}
		for _, id := range w.order {
			w.step(id, Members{list})
		}
		it := w.nodes["it"]
		it.thief.withdrawLifelineOffers(it)
		it.thief.lifelines = []PeerID{"n00"}
		w.pass(5 * time.Second)
		w.submit("home", 1, Terms{Where: where})
		w.pass(minInviteInterval)
		if len(w.runs["it"]) != 1 {
			t.Errorf("%+v: it does not run where it can after %v", where, minInviteInterval)
		}
	}
}

// TestJobsThatWaitInVainHoldNoInvitationUp: earlier jobs are for a member that is gone, and for members that never come.
func TestJobsThatWaitInVainHoldNoInvitationUp(t *testing.T) {
	for _, vain := range [][]PeerID{{"gone"}, {"deaf1", "deaf2", "deaf3"}} {
		w := newConcert(t, map[PeerID]int{"home": 1, "it": 1, "deaf1": 1, "deaf2": 1, "deaf3": 1})
		w.members()
		w.deaf["deaf1"], w.deaf["deaf2"], w.deaf["deaf3"] = true, true, true
		it := w.nodes["it"]
		it.thief.withdrawLifelineOffers(it)
		it.thief.lifelines = nil
		w.submit("it", 1, Terms{Kind: task.KindProc}) // holds its core, so it asks only if it is invited
		w.submit("home", 1, Terms{Where: Where{On: vain}})
		w.submit("home", 1, Terms{Where: Where{On: vain}})
		w.pass(time.Minute)
		w.submit("home", 1, Terms{Kind: task.KindProc, Where: Where{On: []PeerID{"it"}}})
		w.pass(3 * time.Second)
		if len(w.runs["it"]) != 2 {
			t.Errorf("behind jobs for %s: it has not started after 3 s", vain)
		}
		if n := len(messages[Invite](w, "home", "deaf1")); n > 20 {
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
	w := newConcert(t, nodes)
	w.members()
	w.lost = func(f flight) bool { return slices.Contains(deaf, f.to) }
	w.nodes["home"].cfg.Check = false // it looks at all jobs in each step
	it := w.nodes["it"]
	it.thief.withdrawLifelineOffers(it)
	it.thief.lifelines = nil
	w.submit("it", 1, Terms{Kind: task.KindProc})
	for range 2000 {
		w.submit("home", 1, Terms{Where: Where{On: []PeerID{"gone"}}})
	}
	w.pass(time.Minute)
	w.sent = nil
	for range 30 {
		w.submit("home", 1, Terms{Where: Where{On: deaf}})
		w.pass(time.Second)
	}
	n := 0
	for _, p := range deaf {
		n += len(messages[Invite](w, "home", p))
	}
	if most := 30*invitesPerJob + 6*maxJobsPerRound*invitesPerJob; n > most {
		t.Errorf("%d invitations for 30 jobs in 30 s, want at most %d", n, most)
	}
	w.submit("home", 1, Terms{Kind: task.KindProc, Where: Where{On: []PeerID{"it"}}})
	w.pass(2 * time.Second)
	if len(w.runs["it"]) != 2 {
		t.Error("it has not started after 2 s")
	}
}

// TestAMemberWithTheDirectoryIsInvited: the only offer that waits is of a peer without the directory.
func TestAMemberWithTheDirectoryIsInvited(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "has": 1, "lacks": 1})
	w.members()
	it := w.nodes["has"]
	it.thief.withdrawLifelineOffers(it)
	it.thief.lifelines = []PeerID{"lacks"}
	w.pass(10 * time.Second)
	dir := &Dir{Path: "/d", File: "f"}
	w.submit("home", 1, Terms{Kind: task.KindProc, Where: Where{Dir: dir}})
	w.settle()
	w.proves(time.Minute, dir, "has")
	if len(w.runs["has"]) != 1 {
		t.Error("it does not run where it can after a minute")
	}
}

func TestInvitationsOfStrangersAreIgnored(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"me": 1})
	w.step("me", Received{From: "stranger", Frame: Frame{Inc: 1, Msg: Invite{Surplus: time.Hour}}})
	w.pass(time.Second)
	if len(w.sent) > 0 {
		t.Error("a stranger is asked")
	}
}

// TestAVictimWithoutWorkNamesOthers: the nearest peers that it believes in, but not the thief itself;
// and the thief asks there, if it is a member.
func TestAVictimWithoutWorkNamesOthers(t *testing.T) {
	poor := New(Config{ID: "poor", Incarnation: 1}, 0)
	poor.Step(0, Candidates{[]Candidate{{Peer: "far", Level: 5, Surplus: time.Hour}, {Peer: "rich", Level: 1, Surplus: time.Second},
		{Peer: "thief", Surplus: time.Hour}, {Peer: "old", Surplus: time.Hour, Age: 9 * time.Second}, {Peer: "none"}}})
	names := poor.suggestVictims("thief")
	if len(names) != 2 || names[0] != "rich" || names[1] != "far" {
		t.Fatalf("names %v", names)
	}
	thief := New(Config{ID: "thief", Incarnation: 1, Cores: 1}, 0)
	thief.Step(0, Members{[]Member{{Peer: "thief"}, {Peer: "rich"}}})
	u := thief.uplinkTo("poor")
	u.offer = ownOffer{number: 7}
	thief.thief.handleNoWork(thief, u, &NoWork{Offer: 7, Ask: names})
	if b, ok := thief.thief.pickVictim(&thief.peerSelector); !ok || b.Peer != "rich" || len(thief.thief.victims) != 1 {
		t.Errorf("picks %q of %+v", b.Peer, thief.thief.victims)
	}
}

// TestNearestOfferFirst: the nearest of those that wait, in whatever order they came.
func TestNearestOfferFirst(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.members()
	w.step("home", Members{[]Member{{Peer: "home"}, {Peer: "a", Level: 5}, {Peer: "b", Level: 1}}})
	w.pass(5 * time.Second)
	w.submit("home", 1, Terms{})
	w.settle()
	if len(w.runs["b"]) != 1 {
		t.Errorf("it goes far: %+v", w.runs)
	}
}

// TestATaskStaysWhereItStartsSooner: it does not go where the way alone takes longer than the core at home is busy, and goes
// where it starts sooner.
func TestATaskStaysWhereItStartsSooner(t *testing.T) {
	for rtt, moves := range map[time.Duration]int{400 * time.Millisecond: 0, time.Millisecond: 1} {
		w := newConcert(t, map[PeerID]int{"home": 1, "thief": 1})
		w.members()
		w.pass(5 * time.Second)
		w.nodes["home"].uplinkTo("thief").rtt = rtt
		w.submit("home", 2, Terms{Estimate: 100 * time.Millisecond})
		w.settle()
		if len(w.runs["home"]) != 1 || len(w.runs["thief"]) != moves {
			t.Errorf("round trip %v: home runs %d, the thief %d", rtt, len(w.runs["home"]), len(w.runs["thief"]))
		}
	}
}

// TestTwoWithLittleDoNotStealItFromEachOther: a task that is held ahead stays where
// it starts as soon as elsewhere.
func TestTwoWithLittleDoNotStealItFromEachOther(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.members()
	w.pass(5 * time.Second)
	w.submit("home", 3, Terms{Estimate: 100 * time.Millisecond})
	w.pass(2 * time.Second)
	if n := len(messages[Grant](w, "a", "b")) + len(messages[Grant](w, "b", "a")); n > 1 {
		t.Errorf("one task moved %d times", n)
	}
}
