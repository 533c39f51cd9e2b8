package thief_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/thief"
)

// TestASettlingListOpensNoChannel checks that a node takes new lifelines only from a list of members that is stable.
func TestASettlingListOpensNoChannel(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"a": 1, "b": 1, "c": 1})
	all := []Member{{Peer: "a"}, {Peer: "b"}, {Peer: "c"}}
	for _, step := range []struct {
		event Event
		want  []PeerID
	}{
		{SettlingMembers{List: all}, nil},
		{Members{List: all}, []PeerID{"b", "c"}},
		{SettlingMembers{List: []Member{all[0], all[2]}}, []PeerID{"c"}},
		{SettlingMembers{List: all}, []PeerID{"c"}},
	} {
		w.Step("a", step.event)
		w.Pass(time.Second)
		if got := w.Nodes["a"].Thief.Lifelines(); !slices.Equal(got, step.want) {
			t.Fatalf("after %T%v the lifelines are %v, want %v", step.event, step.event, got, step.want)
		}
	}
}

// TestAThiefWidensItsOfferNearestFirst follows the standing offer of a thief that has just finished a child.
func TestAThiefWidensItsOfferNearestFirst(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"thief": 1, "rack": 0, "zone": 0, "remote": 0})
	w.Members()
	w.Step("thief", Members{List: []Member{{Peer: "thief"}, {Peer: "rack", Level: 6}, {Peer: "zone", Level: 7}, {Peer: "remote", Level: 8}}})
	w.Pass(10 * time.Second)
	w.Submit("remote", 1, Terms{Child: true, Estimate: time.Minute})
	w.Settle()
	w.Sent = nil
	w.Done("thief", time.Minute)
	for _, want := range [][]PeerID{{"rack"}, {"rack", "zone"}, {"rack", "zone", "remote"}} {
		var asked []PeerID
		for _, f := range w.Sent {
			if o, ok := f.Frame.Msg.(Offer); ok && o.Standing {
				asked = append(asked, f.To)
			}
		}
		if !slices.Equal(asked, want) {
			t.Fatalf("the thief has asked %v, want %v", asked, want)
		}
		w.Pass(thief.ExportDelay)
	}
}

// TestAGrantOnAnUnusedChannelIsNotLost asks for work on a channel that has sent no heartbeats for a while, with frames that
// take a millisecond each. The old lease ends at any moment of the exchange, at the holder or at the grantor.
func TestAGrantOnAnUnusedChannelIsNotLost(t *testing.T) {
	for _, ttl := range []time.Duration{HolderTTL, LeaseTTL} {
		for early := time.Duration(0); early < 6*time.Millisecond; early += time.Millisecond {
			w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
			w.Step("thief", SettlingMembers{List: []Member{{Peer: "home"}, {Peer: "thief"}}}) // so it has no lifelines
			w.Step("home", SettlingMembers{List: []Member{{Peer: "home"}, {Peer: "thief"}}})
			w.Lost = func(f Flight) bool { _, invites := f.Frame.Msg.(Invite); return invites }
			w.Submit("home", 1, Terms{Estimate: time.Millisecond})
			w.Know("thief", "home", 0, time.Second)
			w.Pass(2 * time.Second)
			w.Done("thief", time.Millisecond)
			w.Pass(3 * time.Second)
			w.Pass(w.Nodes["thief"].Leases.Uplink("home").RenewedAt() + ttl - early - w.Now)
			w.Submit("home", 10, Terms{Estimate: time.Millisecond})
			w.Settle()
			w.Nodes["thief"].Thief.SetNextStealAt(w.Now)
			w.Nodes["thief"].SetStealWindow("home", 4) // more tasks than can start at once
			w.Know("thief", "home", 0, time.Second)
			w.Step("thief", Tick{})
			w.Alter = func(f *Flight) {
				w.Now += time.Millisecond
				w.Step(f.To, Tick{})
			}
			w.Settle()
			w.Pass(time.Second)
			wasTaken := slices.ContainsFunc(w.Did["home"], func(e Effect) bool { _, ok := e.(Took); return ok })
			refusals := len(Messages[Refused](w, "home", "thief"))
			if wasTaken || refusals > 0 || len(w.Runs["thief"]) == 0 {
				t.Errorf("%v before the end of a lease of %v: tasks were taken back: %v; %d refusals; %d runs", early, ttl, wasTaken, refusals, len(w.Runs["thief"]))
			}
		}
	}
}

// TestLifelinesReachAllMembers: from any member to any other in few hops.
func TestLifelinesReachAllMembers(t *testing.T) {
	for _, n := range []int{2, 3, 7, 20, 64, 1000} {
		var list []Member
		for k := range n {
			list = append(list, Member{Peer: PeerID(fmt.Sprintf("p%04d", k)), Place: fmt.Sprintf("rack%02d", k/40)})
		}
		next := make(map[PeerID][]PeerID)
		near := 0
		for _, m := range list {
			c := NewNode(Config{ID: m.Peer, Incarnation: 1}, 0)
			c.Step(0, Members{List: list})
			next[m.Peer] = c.Thief.Lifelines()
			var a, b int
			fmt.Sscanf(string(m.Peer), "p%d", &a)
			fmt.Sscanf(string(c.Thief.Lifelines()[0]), "p%d", &b)
			if a/40 == b/40 {
				near++
			}
		}
		depth := map[PeerID]int{list[0].Peer: 0}
		queue := []PeerID{list[0].Peer}
		most := 0
		for len(queue) > 0 {
			p := queue[0]
			queue = queue[1:]
			for _, q := range next[p] {
				if _, ok := depth[q]; !ok {
					depth[q] = depth[p] + 1
					most = max(most, depth[q])
					queue = append(queue, q)
				}
			}
		}
		if len(depth) != n {
			t.Errorf("%d members: %d are reached", n, len(depth))
		}
		if most > 20 {
			t.Errorf("%d members: the farthest is %d hops away", n, most)
		}
		if near*10 < n*8 {
			t.Errorf("%d members: only %d have a lifeline in their own rack", n, near)
		}
	}
}

// TestNoMemberIsTheLifelineOfMany counts the standing offers that each member gets, because each keeps a connection open.
func TestNoMemberIsTheLifelineOfMany(t *testing.T) {
	const rack, zone, remote = 6, 7, 8
	const maxOffers = 10
	for name, describe := range map[string]func(viewer, k int) Member{
		"only the round trip to the first node is measured": func(_, k int) Member {
			if k == 0 {
				return Member{Place: "//h0", Level: rack}
			}
			return Member{Place: fmt.Sprint("//h", k), Level: remote}
		},
		"racks are labelled, and only the first node is measured": func(viewer, k int) Member {
			m := Member{Place: fmt.Sprintf("/r%d/h%d", k/10, k), Level: remote}
			if k/10 == viewer/10 {
				m.Level = rack
			} else if k == 0 {
				m.Level = zone
			}
			return m
		},
		"a laptop is alone in its zone": func(viewer, k int) Member {
			m := Member{Place: fmt.Sprint("lab/r/h", k), Level: rack}
			if k == 0 {
				m.Place = "home//laptop"
			}
			if k == 0 || viewer == 0 {
				m.Level = remote
			}
			return m
		},
	} {
		for _, size := range []int{40, 100} {
			offers := make(map[PeerID]int)
			for viewer := range size {
				list := make([]Member, size)
				for k := range list {
					list[k] = describe(viewer, k)
					list[k].Peer = PeerID(fmt.Sprint("p", k))
				}
				c := NewNode(Config{ID: list[viewer].Peer, Incarnation: 1}, 0)
				c.Step(0, Members{List: list})
				for _, p := range c.Thief.Lifelines() {
					offers[p]++
				}
			}
			for k := range size {
				if n := offers[PeerID(fmt.Sprint("p", k))]; n < 1 || n > maxOffers {
					t.Errorf("%s: member %d of %d is the lifeline of %d others, want 1 to %d", name, k, size, n, maxOffers)
				}
			}
		}
	}
}
