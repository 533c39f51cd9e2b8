package recorder

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/internal/gauge"
)

// TestARosterRemembersLossesAndFormerMembers checks that a failed node counts as lost even after it has come back, and
// that a node that left cleanly does not.
func TestARosterRemembersLossesAndFormerMembers(t *testing.T) {
	var r roster
	now := time.Unix(1e9, 0)
	see := func(name string, states ...gossipcore.State) {
		for _, s := range states {
			now = now.Add(time.Minute)
			r.observe(&gossip.Member{ID: peer.ID(name), Name: name, State: s}, now)
		}
	}
	see("rebooted", gossipcore.Alive, gossipcore.Failed, gossipcore.Failed, gossipcore.Alive)
	see("left", gossipcore.Alive, gossipcore.Failed, gossipcore.Left)
	see("dead", gossipcore.Alive, gossipcore.Suspect, gossipcore.Failed, 0)
	var back roster
	back.restore(r.snapshot(), now)
	if l := back.snapshot().Lost; len(l) != 2 || l[0].Node != "rebooted" || l[0].Back.Sub(l[0].At) != 2*time.Minute || l[1].Node != "dead" || l[1].Back != nil {
		t.Errorf("%+v", l)
	}
	if got := back.name(peer.ID("dead").String()); got != "dead" {
		t.Errorf("a forgotten member is called %q", got)
	}
	for k := range maxLostNodes + 1 {
		r.observe(&gossip.Member{ID: peer.ID(fmt.Sprint(k)), State: gossipcore.Failed}, now)
	}
	if n := len(r.snapshot().Lost); n != maxLostNodes {
		t.Errorf("%d losses", n)
	}
	now = now.Add(formerMemberTTL)
	if see("last", gossipcore.Left); len(r.snapshot().Members) != 2 || len(r.snapshot().Lost) != 0 {
		t.Errorf("two months later: %+v", r.snapshot())
	}
}

// TestARosterRemembersWhichMembersLeftWithFailures checks that this is remembered even after gossip has dropped the
// members, so that the list of failures can name them.
func TestARosterRemembersWhichMembersLeftWithFailures(t *testing.T) {
	now := time.Unix(1e9, 0)
	for failed, clean := range []bool{true, false} {
		var r roster
		r.observe(&gossip.Member{ID: "laptop", State: gossipcore.Left, Gauge: gauge.Reading{Failed: failed}.Encode()}, now)
		r.observe(&gossip.Member{ID: "laptop"}, now)
		if all := r.snapshot().Members; len(all) != 1 || all[0].Clean != clean {
			t.Errorf("a member has left with %d failed jobs: %+v", failed, all)
		}
	}
}

// A forgetfulCluster lists one member, and then reports that gossip has dropped it.
type forgetfulCluster struct {
	Cluster
	member gossip.Member
}

func (c forgetfulCluster) Members() []gossip.Member           { return []gossip.Member{c.member} }
func (forgetfulCluster) Member(peer.ID) (gossip.Member, bool) { return gossip.Member{}, false }

func (c forgetfulCluster) Watch(context.Context) <-chan gossip.Change {
	changes := make(chan gossip.Change, 1)
	changes <- gossip.Change{ID: c.member.ID, What: gossipcore.ChangedState}
	close(changes)
	return changes
}

func TestDroppingADepartedMemberDoesNotWakeTheRecorder(t *testing.T) {
	for state, want := range map[gossipcore.State]bool{gossipcore.Alive: true, gossipcore.Left: false, gossipcore.Failed: false} {
		cluster, woken := forgetfulCluster{member: gossip.Member{ID: "laptop", State: state}}, false
		if err := new(roster).follow(t.Context(), cluster, func() { woken = true }); err != nil || woken != want {
			t.Errorf("dropping a member in the state %v: woken is %v, want %v (%v)", state, woken, want, err)
		}
	}
}

func TestARosterNotesARestartOnlyIfItWasUnannounced(t *testing.T) {
	var r roster
	now := time.Unix(1e9, 0)
	see := func(id peer.ID, state gossipcore.State, incarnation uint64) time.Time {
		r.observe(&gossip.Member{ID: id, State: state, Record: &gossipcore.Record{Incarnation: incarnation}}, now)
		return r.byID[id.String()].Restarted
	}
	see("killed", gossipcore.Alive, 1)
	see("stopped", gossipcore.Alive, 1)
	see("stopped", gossipcore.Left, 1)
	if killed, stopped := see("killed", gossipcore.Alive, 2), see("stopped", gossipcore.Alive, 2); killed.IsZero() || !stopped.IsZero() {
		t.Errorf("the killed node has restarted at %v, and the stopped one at %v", killed, stopped)
	}
}
