package core_test

import (
	"testing"
	"time"

	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestVictimKeepsHalf: at most half of the surplus in estimated time, rounded up.
func TestVictimKeepsHalf(t *testing.T) {
	for _, test := range []struct{ queued, given int }{{1, 1}, {2, 1}, {3, 2}, {10, 5}, {11, 6}} {
		w := NewConcert(t, map[PeerID]int{"home": 1, "thief": 64})
		w.Step("home", Tick{})
		w.Submit("home", uint64(test.queued)+1, Terms{Estimate: 10 * time.Millisecond}) // one of them starts
		w.Know("thief", "home", 0, time.Second)
		w.Pass(time.Millisecond)
		grants := Messages[Grant](w, "home", "thief")
		if len(grants) == 0 {
			t.Fatalf("%d queued: nothing was granted\n%v", test.queued, w)
		}
		given := 0
		for _, p := range grants[0].Parts {
			given += int(p.Len())
		}
		if given != test.given {
			t.Errorf("%d queued: %d given, want %d", test.queued, given, test.given)
		}
	}
}

// TestSlowStart: one task per free core at first, then as many more as come back.
func TestSlowStart(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 2})
	w.Step("home", Tick{})
	w.Submit("home", 1000, Terms{Estimate: 60 * time.Millisecond})
	w.Know("thief", "home", 0, time.Minute)
	w.Pass(time.Millisecond)
	if n := len(w.Runs["thief"]); n != 2 {
		t.Fatalf("%d tasks run at first, want one for each of 2 cores", n)
	}
	asked := uint32(0)
	for range 6 {
		w.Pass(60 * time.Millisecond)
		w.Done("thief", 60*time.Millisecond)
		w.Know("thief", "home", 0, time.Minute)
		w.Pass(time.Millisecond)
		offers := Messages[Offer](w, "thief", "home")
		n := offers[len(offers)-1].Tasks
		if n < asked || asked > 0 && n > 2*asked+2 {
			t.Errorf("asks for %d after %d", n, asked)
		}
		asked = n
	}
	if asked < 8 {
		t.Errorf("asks for %d after six rounds", asked)
	}
}

// TestStandingOfferIsAnsweredAtOnce: work that appears at a lifeline is granted in
// the same step, and starts when the grant arrives, without another round trip.
func TestStandingOfferIsAnsweredAtOnce(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Sent = nil
	w.Submit("home", 4, Terms{})
	if len(Messages[Grant](w, "home", "thief")) != 1 {
		t.Fatalf("no grant in the step in which the work appeared\n%v", w)
	}
	w.Settle()
	if len(w.Runs["thief"]) != 1 {
		t.Fatalf("the thief does not run it: it has no lease ready\n%v", w)
	}
}

// TestFirstAnswerConsumesTheOffer: the thief withdraws it from the others, and hands back what they grant
// meanwhile.
func TestFirstAnswerConsumesTheOffer(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"a": 0, "b": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Deaf["b"] = true
	w.Submit("a", 1, Terms{Estimate: time.Minute})
	w.Settle() // the thief has work, and its withdrawal is under way to b
	if len(Messages[Withdraw](w, "thief", "b")) != 1 {
		t.Fatalf("the offer at b is not withdrawn\n%v", w)
	}
	w.Submit("b", 1, Terms{Estimate: time.Minute})
	w.Deaf["b"] = false
	w.Settle()
	if n := len(w.Runs["thief"]); n != 1 {
		t.Fatalf("%d tasks run on one core", n)
	}
	ends := Messages[Report](w, "thief", "b")
	if len(ends) != 1 || len(ends[0].Ends) != 1 || ends[0].Ends[0].Kind != EndReturned {
		t.Fatalf("what b granted is not handed back: %+v", ends)
	}
}

// TestAnAnsweredQuestionLeavesTheThiefAwake: a question to a lifeline takes the place of the standing offer there. If the
// work that answers it is over before all cores are busy, the thief must not believe that its offer still stands.
func TestAnAnsweredQuestionLeavesTheThiefAwake(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	work := Terms{Estimate: time.Microsecond}
	w.Submit("home", 1000, work) // the thief has learned to ask for many, so that it has room beside some
	w.Settle()
	for w.Done("thief", time.Microsecond) > 0 {
	}
	w.Pass(5 * time.Second) // and has left an offer at home
	w.Deaf["home"] = true
	w.Step("thief", Received{From: "home", Frame: Frame{Inc: 1, Msg: Invite{Surplus: time.Second}}})
	w.Pass(2 * time.Millisecond) // it asks, and at home
	w.Submit("home", 2, work)    // the offer is answered meanwhile,
	w.Submit("home", 2, work)
	w.Deaf["home"] = false
	w.Settle() // and then the question
	for w.Done("thief", time.Microsecond) > 0 {
	}
	w.Pass(5 * time.Second)
	w.Submit("home", 1, work)
	w.Settle()
	if len(w.Runs["thief"]) != 1 {
		t.Errorf("the thief sleeps beside work: %+v", w.Nodes["thief"].Thief)
	}
}

// TestWorkGoesBackToItsLender: home asks its holder, and gets its own tasks back
// uncharged instead of a sub-grant.
func TestWorkGoesBackToItsLender(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Nodes["thief"].SetStealWindow("home", 100)
	w.Submit("home", 40, Terms{Estimate: time.Millisecond})
	w.Settle()
	before := w.Nodes["thief"].Held()
	w.Step("home", Resize{Cores: 4})
	w.Know("home", "thief", 0, time.Second)
	w.Pass(100 * time.Millisecond)
	if after := w.Nodes["thief"].Held(); after >= before || len(Messages[Grant](w, "thief", "home")) > 0 {
		t.Errorf("the thief held %d, and holds %d\n%v", before, after, w)
	}
}

// TestStandingOfferSaysThatACoreIsFree: an offer that was laid while no core was free is laid anew
// when one is, so that a peer with little work does not keep it for itself.
func TestStandingOfferSaysThatACoreIsFree(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 1, Terms{Estimate: 10 * time.Millisecond})
	w.Pass(2 * time.Second) // it runs, and another one is asked for ahead
	w.Sent = nil
	w.Done("thief", 10*time.Millisecond)
	w.Pass(2 * time.Second)
	var last Offer
	for _, o := range Messages[Offer](w, "thief", "home") {
		last = o
	}
	if !last.Standing || last.Cores != 1 {
		t.Errorf("its last offer is %+v", last)
	}
}

// TestANodeLooksForWorkAfterItsOwnJob gives a job to an idle node, which withdraws its standing offer. When the job
// has ended, the node must not sit out the rest of its idle pause, because no offer would bring it work meanwhile.
func TestANodeLooksForWorkAfterItsOwnJob(t *testing.T) {
	for idle := 5 * time.Second; idle < 6*time.Second; idle += 100 * time.Millisecond {
		w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
		w.Members()
		w.Pass(idle)
		w.Submit("thief", 1, Terms{Estimate: time.Minute})
		w.Pass(200 * time.Millisecond)
		w.Done("thief", 200*time.Millisecond)
		w.Settle()
		if !w.Nodes["home"].HasPeerWaitingForWork() {
			t.Fatalf("after %v of idleness and a job of its own, the node has no offer at its peer\n%v", idle, w)
		}
	}
}
