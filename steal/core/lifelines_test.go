package core

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// TestLifelinesConnectMembersThatDisagree gives each member its own idea of the distances, with and without labels.
func TestLifelinesConnectMembersThatDisagree(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		members := make([]Member, 2+rng.IntN(40))
		for k := range members {
			members[k] = Member{Peer: PeerID(fmt.Sprint("n", k)), Place: fmt.Sprint(rng.Uint64N(1 + seed%4))}
		}
		thievesOf := make(map[PeerID][]PeerID)
		for _, self := range members {
			// Each member looks for distances that leave the first member out. Random distances alone hardly ever isolate it.
			var lifelines []PeerID
			for range 20 {
				for k := range members {
					members[k].Level = uint8(5 + rng.IntN(4))
				}
				members[0].Level = 8 // no member finds the first one near
				lifelines = chooseLifelines(self.Peer, members)
				if !slices.Contains(lifelines, members[0].Peer) {
					break
				}
			}
			for _, p := range lifelines {
				thievesOf[p] = append(thievesOf[p], self.Peer)
			}
		}
		reached := []PeerID{members[0].Peer}
		for k := 0; k < len(reached); k++ {
			for _, p := range thievesOf[reached[k]] {
				if !slices.Contains(reached, p) {
					reached = append(reached, p)
				}
			}
		}
		if len(reached) != len(members) {
			t.Fatalf("seed %d: work reaches %d of %d members", seed, len(reached), len(members))
		}
	}
}

// TestAThiefWidensItsOfferNearestFirst follows the standing offer of a thief that has just finished a child.
func TestAThiefWidensItsOfferNearestFirst(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"thief": 1, "rack": 0, "zone": 0, "remote": 0})
	w.members()
	w.step("thief", Members{[]Member{{Peer: "thief"}, {Peer: "rack", Level: 6}, {Peer: "zone", Level: 7}, {Peer: "remote", Level: 8}}})
	w.pass(10 * time.Second)
	w.submit("remote", 1, Terms{Child: true, Estimate: time.Minute})
	w.settle()
	w.sent = nil
	w.done("thief", time.Minute)
	for _, want := range [][]PeerID{{"rack"}, {"rack", "zone"}, {"rack", "zone", "remote"}} {
		var asked []PeerID
		for _, f := range w.sent {
			if o, ok := f.frame.Msg.(Offer); ok && o.Standing {
				asked = append(asked, f.to)
			}
		}
		if !slices.Equal(asked, want) {
			t.Fatalf("the thief has asked %v, want %v", asked, want)
		}
		w.pass(exportDelay)
	}
}

// TestAGrantOnAnUnusedChannelIsNotLost asks for work on a channel that has sent no heartbeats for a while, with frames that
// take a millisecond each. The old lease ends at any moment of the exchange, at the holder or at the grantor.
func TestAGrantOnAnUnusedChannelIsNotLost(t *testing.T) {
	for _, ttl := range []time.Duration{HolderTTL, LeaseTTL} {
		for early := time.Duration(0); early < 6*time.Millisecond; early += time.Millisecond {
			w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
			w.step("thief", SettlingMembers{[]Member{{Peer: "home"}, {Peer: "thief"}}}) // so it has no lifelines
			w.step("home", SettlingMembers{[]Member{{Peer: "home"}, {Peer: "thief"}}})
			w.lost = func(f flight) bool { _, invites := f.frame.Msg.(Invite); return invites }
			w.submit("home", 1, Terms{Estimate: time.Millisecond})
			w.know("thief", "home", 0, time.Second)
			w.pass(2 * time.Second)
			w.done("thief", time.Millisecond)
			w.pass(3 * time.Second)
			w.pass(w.nodes["thief"].uplinks["home"].ackedBeatSentAt + ttl - early - w.now)
			w.submit("home", 10, Terms{Estimate: time.Millisecond})
			w.settle()
			w.nodes["thief"].thief.nextStealAt = w.now
			w.nodes["thief"].uplinks["home"].stealWindow = 4 // more tasks than can start at once
			w.know("thief", "home", 0, time.Second)
			w.step("thief", Tick{})
			w.alter = func(f *flight) {
				w.now += time.Millisecond
				w.step(f.to, Tick{})
			}
			w.settle()
			w.pass(time.Second)
			wasTaken := slices.ContainsFunc(w.did["home"], func(e Effect) bool { _, ok := e.(Took); return ok })
			refusals := len(messages[Refused](w, "home", "thief"))
			if wasTaken || refusals > 0 || len(w.runs["thief"]) == 0 {
				t.Errorf("%v before the end of a lease of %v: tasks were taken back: %v; %d refusals; %d runs", early, ttl, wasTaken, refusals, len(w.runs["thief"]))
			}
		}
	}
}
