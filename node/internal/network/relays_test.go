package network

import (
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/node/internal/gate"
)

type memberTable map[peer.ID]gossip.Member

func (t memberTable) Member(id peer.ID) (gossip.Member, bool) {
	m, ok := t[id]
	return m, ok
}

// A relay is neither metered nor restricted, and connects only present members of which one is trusted.
func TestWhoMayRelayAndWhoMayMeet(t *testing.T) {
	plain := gossip.Member{State: core.Alive, Record: new(core.Record)}
	members := memberTable{
		"server": plain, "camera": plain, "sensor": plain,
		"modem":  {State: core.Alive, Record: &core.Record{Labels: map[string]string{task.MeteredKey: task.MeteredValue}}},
		"failed": {State: core.Failed, Record: new(core.Record)},
	}
	trusted := []peer.ID{"expelled", "failed", "modem", "server"}
	policy := relayPolicy{gate.New(nil, identity.TrustList{Exists: true, Trusted: trusted}), members}
	for id, want := range map[peer.ID]bool{"server": true, "modem": false, "camera": false, "expelled": false} {
		if may, isKnown := policy.MayRelay(id); (may && isKnown) != want {
			t.Errorf("%s may relay: %t, known: %t", string(id), may, isKnown)
		}
	}
	for pair, want := range map[[2]peer.ID]bool{
		{"server", "modem"}: true, {"camera", "server"}: true,
		{"camera", "sensor"}: false, {"server", "failed"}: false, {"expelled", "server"}: false,
	} {
		if got := policy.MayMeet(pair[0], pair[1]); got != want {
			t.Errorf("%s may meet %s: %t", string(pair[0]), string(pair[1]), got)
		}
	}
}
