//go:build system

package host

import (
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/testbed/steady"
)

// A testPolicy allows every circuit, or none.
type testPolicy struct{ barsRelays atomic.Bool }

func (p *testPolicy) MayRelay(peer.ID) (may, isKnown bool) { return !p.barsRelays.Load(), true }
func (p *testPolicy) MayMeet(_, _ peer.ID) bool            { return true }

func policyOf(h *Host) *testPolicy { return (*h.relayPolicy.Load()).(*testPolicy) }

func startWithRelays(t *testing.T, change ...func(*Config)) *Host {
	h := start(t, change...)
	h.UseRelays(new(testPolicy))
	return h
}

func dialOnly(c *Config) { c.Listen = nil }

// twoNATs returns two hosts that can only dial, and a hub to which both are connected.
func twoNATs(t *testing.T, transport string) (a, hub, b *Host) {
	a, hub, b = startWithRelays(t, dialOnly), startWithRelays(t), startWithRelays(t, dialOnly)
	connect(t, a, only(transport, info(hub)))
	connect(t, b, only(transport, info(hub)))
	return a, hub, b
}

// Two nodes that cannot dial each other exchange data through a third, with a TLS session of their own.
func TestTwoNodesMeetThroughARelay(t *testing.T) {
	t.Parallel()
	overBoth(t, func(t *testing.T, transport string) {
		a, hub, b := twoNATs(t, transport)
		neighbour := startWithRelays(t) // it cannot reach b, and must not hide the hub
		connect(t, a, info(neighbour))
		near, far := bothEnds(t, a, b)
		pass(t, near, far, 4<<20)
		pass(t, far, near, 4<<20)
		var session *secureConn
		if !far.Conn().As(&session) || session.remote != a.ID() || relayOf(far.Conn()) != hub.ID() {
			t.Errorf("the stream comes from %s at %s", far.Conn().RemotePeer(), far.Conn().RemoteMultiaddr())
		}
		bothEnds(t, b, a)
		if n := len(a.circuits.to(b.ID())); n != 1 {
			t.Errorf("there are %d circuits", n)
		}
		if a.Route(b.ID()) != NoRoute || len(a.Predecessors(hub.ID())) > 1 {
			t.Error("the circuit passes for a direct connection")
		}
	})
}

// Each of the three nodes enforces by itself who may be a relay.
func TestEveryNodeCanRefuseARelay(t *testing.T) {
	t.Parallel()
	for k, role := range []string{"the dialler", "the relay", "the far end"} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			a, hub, b := twoNATs(t, "quic-v1")
			policyOf([]*Host{a, hub, b}[k]).barsRelays.Store(true)
			_, err := a.OpenStream(AllowRelay(within(t, patience)), b.ID(), echo)
			if err == nil || !strings.Contains(err.Error(), "relay") {
				t.Errorf("opening a stream returns %v", err)
			}
		})
	}
}

// A reservation that was made earlier does not override the policy.
func TestAReservationGivesNoLastingRight(t *testing.T) {
	t.Parallel()
	a, hub, b := twoNATs(t, "quic-v1")
	if err := a.askRelay(within(t, patience), hub.ID(), b.ID(), 0); err != nil {
		t.Fatal(err)
	}
	for _, h := range []*Host{hub, b} {
		policyOf(h).barsRelays.Store(true)
		if a.circuits.dial(within(t, patience), b.ID(), hub.ID()) == nil {
			t.Errorf("there is a circuit; the hub objects: %t", h == hub)
		}
		policyOf(h).barsRelays.Store(false)
	}
}

func TestACircuitEndsWhenItsRelayIsBarred(t *testing.T) {
	t.Parallel()
	a, _, b := twoNATs(t, "quic-v1")
	near, far := bothEnds(t, a, b)
	b.maintainCircuits()
	pass(t, near, far, 100)
	policyOf(b).barsRelays.Store(true)
	b.maintainCircuits()
	if _, err := near.Write([]byte("more")); err == nil {
		if _, err := io.ReadFull(far, make([]byte, 4)); err == nil {
			t.Error("the circuit still carries data")
		}
	}
}

// The far end shuts an expelled node out, even if the relay has not heard of the expulsion.
func TestAnExpelledNodeLosesItsCircuits(t *testing.T) {
	t.Parallel()
	a, hub, b := twoNATs(t, "quic-v1")
	serveEcho(b)
	bothEnds(t, a, b)
	b.Rekey(identity.OnlyKeys(rotated(t, []peer.ID{hub.ID(), b.ID()}, []peer.ID{a.ID()})))
	if len(b.circuits.to(a.ID())) > 0 {
		t.Fatal("the circuit is open")
	}
	steady.Until(t, "a new circuit is refused", func() bool {
		if trySay(AllowRelay(within(t, patience)), a, b.ID(), "again") == nil {
			t.Fatal("the expelled node is served")
		}
		return b.Stats().Refused[Expelled] > 0
	})
}

// NoPath reports only a lasting outage, and ends it by itself once a relay appears.
func TestNoPathEndsWhenARelayAppears(t *testing.T) {
	t.Parallel()
	a, hub, b := twoNATs(t, "quic-v1")
	policyOf(hub).barsRelays.Store(true)
	<-a.relaySearches.start(b.ID(), func() error { return a.findRelay(b.ID()) }).done
	if err := a.NoPath(b.ID()); err != nil {
		t.Errorf("after one failure: %v", err)
	}
	a.relaySearches.mu.Lock()
	outage := a.relaySearches.outages[b.ID()]
	outage.begunAt = outage.begunAt.Add(-time.Hour)
	a.relaySearches.outages[b.ID()] = outage
	a.relaySearches.mu.Unlock()
	if err := a.NoPath(b.ID()); err == nil || !strings.Contains(err.Error(), "no relay reaches it") {
		t.Errorf("after an hour of failures: %v", err)
	}
	policyOf(hub).barsRelays.Store(false)
	steady.Until(t, "there is a path", func() bool { return a.NoPath(b.ID()) == nil && len(a.circuits.to(b.ID())) > 0 })
}
