//go:build system

package host

import (
	"errors"
	"testing"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/identity"
)

// rotated returns the keyring after a rotation that lists members and expels others.
func rotated(t *testing.T, members, expelled []peer.ID) *identity.Keyring {
	t.Helper()
	k, next := identity.NewKeyring(secret), identity.Secret(seed(150))
	r, err := k.Rotate(identity.NewOperator(), next, members, expelled)
	if err != nil {
		t.Fatal(err)
	}
	if k, err = k.Adopt(r, next); err != nil {
		t.Fatal(err)
	}
	return k
}

// TestARotationCutsConnections with the expelled peer and none with a member. Afterwards the old secret admits members only.
func TestARotationCutsConnections(t *testing.T) {
	t.Parallel()
	overBoth(t, func(t *testing.T, transport string) {
		a, member, expelled, stranger := start(t), start(t), start(t), start(t)
		for _, p := range []*Host{member, expelled} {
			if err := a.Connect(within(t, patience), only(transport, info(p))); err != nil {
				t.Fatal(err)
			}
		}
		kept := a.usableConns(member.ID())
		a.Rekey(identity.OnlyKeys(rotated(t, []peer.ID{a.ID(), member.ID()}, []peer.ID{expelled.ID()})))
		if len(a.swarm.ConnsToPeer(expelled.ID())) > 0 {
			t.Error("the connection with the expelled peer is open")
		}
		if now := a.usableConns(member.ID()); len(now) == 0 || len(kept) == 0 || now[0] != kept[0] {
			t.Error("the connection with a member was cut")
		}
		late := start(t, func(c *Config) { c.Identity = member.cfg.Identity }) // it was off, and has the old secret
		if err := late.Connect(within(t, patience), only(transport, info(a))); err != nil {
			t.Errorf("a member with the old secret is refused: %v", err)
		}
		for _, p := range []*Host{expelled, stranger} {
			p.swarm.ClosePeer(a.ID()) // it may not have heard yet that the other side has closed their connection
			err := p.Connect(within(t, patience), only(transport, info(a)))
			if !errors.As(err, new(*RefusedError)) || !errors.As(err, new(*RotatedError)) {
				t.Errorf("a peer with the old secret that is no member connects: %v", err)
			}
			if err := a.Connect(within(t, patience), only(transport, info(p))); err == nil || a.swarm.Connectedness(p.ID()) == network.Connected {
				t.Errorf("this node connects to a peer that is no member: %v", err)
			}
		}
		if s := a.Stats(); s.Refused[Expelled] == 0 || s.Refused[WrongCluster] == 0 {
			t.Errorf("refused: %v", s.Refused)
		}
	})
}
