package thief_test

import (
	"fmt"
	"testing"
	"time"

	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/thief"
)

// TestALaggingThiefDialsFewPeers lets no peer answer, and counts the peers that a thief turns to within ten seconds.
// One member is a home node with much work, and all others have a task that they have taken ahead.
func TestALaggingThiefDialsFewPeers(t *testing.T) {
	peersTried := func(members int, late time.Duration) int {
		c := NewNode(Config{ID: "me", Incarnation: 1, Cores: 1, Seed: 1}, 0)
		list := []Member{{Peer: "me"}, {Peer: "home", Level: 5}}
		candidates := []Candidate{{Peer: "home", Level: 5, Surplus: time.Hour, Home: true}}
		for i := len(list); i < members; i++ {
			p := PeerID(fmt.Sprint("n", i))
			list, candidates = append(list, Member{Peer: p, Level: 2}), append(candidates, Candidate{Peer: p, Level: 2, Surplus: time.Second})
		}
		c.Step(late, SettlingMembers{List: list})
		c.Step(late, Candidates{List: candidates})
		c.Step(late, Members{List: list})
		for c.State.NextTickAt < 10*time.Second {
			c.Step(c.State.NextTickAt+late, Tick{})
		}
		return FieldLen(c.Leases, "uplinks")
	}
	const late = 300 * time.Millisecond
	if n := peersTried(40, late); n != 1 {
		t.Errorf("a lagging thief among 40 members tries %d peers, want only the home node", n)
	}
	if n := peersTried(40, 0); n < 3 {
		t.Errorf("a healthy thief tries only %d peers", n)
	}
	if n := peersTried(thief.MaxMembersIgnoringStepDelay, late); n < 3 {
		t.Errorf("a lagging thief in a small cluster tries only %d peers", n)
	}
}
