package thief_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/filchsched/filch/internal/cause"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/proto"
)

// TestAVictimWithoutWorkNamesOthers: the nearest peers that it believes in, but not the thief itself;
// and the thief asks there, if it is a member.
func TestAVictimWithoutWorkNamesOthers(t *testing.T) {
	poor := NewNode(Config{ID: "poor", Incarnation: 1}, 0)
	poor.Step(0, Candidates{List: []Candidate{{Peer: "far", Level: 5, Surplus: time.Hour}, {Peer: "rich", Level: 1, Surplus: time.Second},
		{Peer: "thief", Surplus: time.Hour}, {Peer: "old", Surplus: time.Hour, Age: 9 * time.Second}, {Peer: "none"}}})
	names := poor.Thief.SuggestVictims("thief")
	if len(names) != 2 || names[0] != "rich" || names[1] != "far" {
		t.Fatalf("names %v", names)
	}
	thief := NewNode(Config{ID: "thief", Incarnation: 1, Cores: 1}, 0)
	thief.Step(0, Members{List: []Member{{Peer: "thief"}, {Peer: "rich"}}})
	thief.Thief.HandleNoWork("poor", &NoWork{Offer: 7, Ask: names}, false)
	if b, ok := thief.Thief.PickVictim(); !ok || b.Peer != "rich" || len(thief.Thief.Victims()) != 1 {
		t.Errorf("picks %q of %+v", b.Peer, thief.Thief.Victims())
	}
}

func TestDistantHomeNodesAreTriedRarely(t *testing.T) {
	c := InRacks(t)
	homes := []Candidate{{Peer: "n01", Level: 1, Surplus: time.Hour, Home: true}}
	for k := range 29 {
		homes = append(homes, Candidate{Peer: PeerID(fmt.Sprint("n", 50+k)), Level: 2, Surplus: time.Hour, Home: true})
	}
	c.Thief.UpdateVictims(homes)
	tried := make(map[PeerID]int)
	for end := c.State.Now + 100*time.Second; c.State.Now < end; c.State.Now += 10 * time.Millisecond {
		if p, limit := c.Thief.LeastServedHome(homes[0], proto.EncodeService(8)); limit > 0 {
			tried[p]++
			c.Thief.NoteRequestSent()
			c.Thief.HandleServiceLimitDecline(p, proto.EncodeService(8))
		}
	}
	if len(tried) != 2 {
		t.Errorf("%d of 29 distant home nodes were tried in 100 s, want one each minute", len(tried))
	}
	for p, n := range tried {
		if n > 15 {
			t.Errorf("%s always declines and was tried %d times in 100 s", p, n)
		}
	}
}

// TestAThiefDividesItsRequestsBetweenEarlierReleases checks that a thief does not starve the smaller of two jobs whose
// home nodes report no service, and that it still prefers the larger of two sources of one job.
func TestAThiefDividesItsRequestsBetweenEarlierReleases(t *testing.T) {
	for _, c := range []struct {
		homeOfSmall PeerID // empty if the smaller source is a home node that has granted nothing yet
		least, most int
	}{{"small", 35, 65}, {"", 35, 65}, {"large", 0, 0}} {
		w := NewConcert(t, map[PeerID]int{"thief": 0})
		w.Know("thief", "large", 1, time.Hour)
		w.Know("thief", "small", 1, time.Minute)
		thief := w.Nodes["thief"]
		for peer, home := range map[PeerID]PeerID{"large": "large", "small": c.homeOfSmall} {
			if home == "" {
				thief.Thief.UpdateVictims([]Candidate{{Peer: peer, Level: 1, Surplus: time.Minute, Home: true}})
				continue
			}
			thief.Thief.RecordGrantHistory(peer, &Grant{Parts: []Part{{Piece: Piece{Job: JobID{Home: home}}}}})
		}
		small := 0
		for range 100 {
			if b, _ := thief.Thief.PickVictim(); b.Peer == "small" {
				small++
			}
		}
		if small < c.least || small > c.most {
			t.Errorf("with a job of %q, the smaller source gets %d of 100 requests, want %d to %d", c.homeOfSmall, small, c.least, c.most)
		}
	}
}

// TestAGrantForAnEarlierOfferLeavesTheRequestPending checks that a thief does not replace a request whose answer is under
// way. If it did, every answer would be stale, and a thief without room would refuse one grant after another.
func TestAGrantForAnEarlierOfferLeavesTheRequestPending(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Submit("home", 100, Terms{Estimate: time.Minute})
	w.Know("thief", "home", 0, time.Hour)
	w.Pass(time.Second)
	thief := w.Nodes["thief"].Thief
	if len(w.Runs["thief"]) != 1 {
		t.Fatalf("the thief runs %d tasks on its one core", len(w.Runs["thief"]))
	}
	thief.AskBelow("home", proto.EncodeService(8))
	thief.HandleOfferGranted("home", &Grant{Rest: time.Hour}, true)
	if thief.CurrentVictim() != "home" {
		t.Error("the thief has given up its request")
	}
}

// TestAThiefBalancesTasksBesideAnEarlierRelease checks that neither distance nor the size of grants starves a job if a
// home node reports no service. The first home node has more work, and grants four tasks at a time instead of one.
func TestAThiefBalancesTasksBesideAnEarlierRelease(t *testing.T) {
	type kind int
	const (
		current kind = iota
		earlier
		firstRelease // the home of a job is its run, and the node does not announce the job
		nestedCalls  // no release reports a service for these
		middle       // nor for tasks that a node grants on
	)
	for _, c := range []struct {
		name          string
		first, second kind
		levelOfSecond uint8
		percent       int // of all tasks, from the second home node
	}{
		{"equal distances", earlier, current, 1, 50},
		{"the nearer is earlier", earlier, current, 2, 33},
		{"the farther is earlier", current, earlier, 2, 33},
		{"both are earlier", earlier, earlier, 2, 33},
		{"the first release", firstRelease, current, 1, 50},
		{"the first release twice", firstRelease, firstRelease, 2, 33},
		{"both are current", current, current, 2, 0}, // fairVictim compares their services instead
		{"a middle", middle, current, 2, 0},
		{"nested calls", nestedCalls, current, 2, 0},
	} {
		thief := NewConcert(t, map[PeerID]int{"thief": 4}).Nodes["thief"].Thief
		thief.UpdateVictims([]Candidate{
			{Peer: "first", Level: 1, Surplus: time.Hour, Home: c.first != firstRelease},
			{Peer: "second", Level: c.levelOfSecond, Surplus: time.Minute, Home: c.second != firstRelease},
		})
		taken := make(map[PeerID]int)
		take := func(peer PeerID) {
			release, tasks := c.first, 4
			if peer == "second" {
				release, tasks = c.second, 1
			}
			grant := Grant{Parts: []Part{{Piece: Piece{Job: JobID{Home: peer}, Span: Span{Hi: uint64(tasks)}}, Depth: 1}}}
			switch part := &grant.Parts[0]; release {
			case current:
				grant.Service = proto.EncodeService(1)
			case firstRelease:
				part.Job.Home, part.Depth = "guest", 2
			case middle:
				part.Job.Home, part.Depth = "a node that has just joined", 2
			case nestedCalls:
				part.Terms.Root = JobID{Home: "second"}
			}
			thief.RecordGrantService(peer, &grant, false)
			taken[peer] += tasks
		}
		take("second")
		for range 300 {
			victim, _ := thief.PickVictim()
			take(victim.Peer)
		}
		if percent := 100 * taken["second"] / (taken["first"] + taken["second"]); percent < c.percent-1 || percent > c.percent+1 {
			t.Errorf("%s: the thief took %v, want %d %% from the second", c.name, taken, c.percent)
		}
	}
}

// TestBalancingLeavesAnEarlierReleaseItsTurn although it grants many short tasks at once, or another home node fails to
// grant anything, or keeps inviting the thief.
func TestBalancingLeavesAnEarlierReleaseItsTurn(t *testing.T) {
	grantOf := func(home PeerID, tasks uint64, service proto.Service) *Grant {
		return &Grant{Service: service, Parts: []Part{{Piece: Piece{Job: JobID{Home: home}, Span: Span{Hi: tasks}}, Depth: 1}}}
	}
	for _, name := range []string{"short tasks", "silence", "invitation"} {
		w := NewConcert(t, map[PeerID]int{"thief": 1, "earlier": 0, "other": 0})
		w.Members()
		thief := w.Nodes["thief"].Thief
		thief.UpdateVictims([]Candidate{
			{Peer: "earlier", Level: 0, Surplus: time.Hour, Home: true},
			{Peer: "other", Level: 1, Surplus: time.Minute, Home: true},
		})
		thief.RecordGrantHistory("earlier", grantOf("earlier", 100, 0))
		if name == "silence" {
			thief.BackOff("other", cause.NoAnswer)
			thief.Now += time.Second // the backoff has ended
		} else {
			thief.RecordGrantHistory("other", grantOf("other", 1, 1))
			thief.RecordGrantHistory("other", grantOf("other", 1, 1))
		}
		if name == "invitation" {
			thief.HandleCatchUpInvite("other", proto.Invite{Surplus: time.Minute, Service: 1})
			thief.ClearInviterPriority("other") // an invitation comes first once
		}
		if victim, _ := thief.PickVictim(); victim.Peer != "earlier" {
			t.Errorf("%s: the thief asks %q", name, victim.Peer)
		}
	}
}
