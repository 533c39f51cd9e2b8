//go:build system

package host

import (
	"net/netip"
	"runtime"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
)

// nowhere are addresses without a node.
var nowhere = []ma.Multiaddr{ma.StringCast("/ip4/127.0.0.1/tcp/9"), ma.StringCast("/ip4/127.0.0.1/udp/9/quic-v1")}

// summoned makes a reach b without a working address of b.
func summoned(t *testing.T, a, b *Host) {
	t.Helper()
	connect(t, a, peer.AddrInfo{ID: b.ID()})
	for _, c := range a.swarm.ConnsToPeer(b.ID()) {
		if c.Stat().Direction != network.DirInbound {
			t.Errorf("there is a connection to %v", c.RemoteMultiaddr())
		}
	}
	serveEcho(b)
	says(t, a, b.ID(), "on the connection that you made because I asked")
	if s, c := a.Stats().Summoned, b.Stats().Called; s == 0 || c == 0 {
		t.Errorf("%d summonses, %d calls", s, c)
	}
}

// TestPeerThatNobodyCanDialIsSummoned: its datagrams arrive, so a summons can be sent to their source.
func TestPeerThatNobodyCanDialIsSummoned(t *testing.T) {
	a, b := start(t), start(t)
	b.Learn(a.ID(), a.Addrs())
	a.Learn(b.ID(), nowhere)
	from := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), portOf(t, b.Addrs()[0]))
	for ctx := within(t, patience); !heard(a, b.ID()); time.Sleep(5 * time.Millisecond) { // a probe is under way
		if a.Heard(b.ID(), from); ctx.Err() != nil {
			t.Fatal("probes are not answered")
		}
	}
	summoned(t, a, b)
}

func heard(h *Host, id peer.ID) bool {
	h.packets.mu.Lock()
	defer h.packets.mu.Unlock()
	return h.packets.peers[id].path.everReceived
}

// TestPeerWithoutUDPIsSummonedOverAMember: it only dials, over TCP, and has a connection with another member.
func TestPeerWithoutUDPIsSummonedOverAMember(t *testing.T) {
	a, m, between := start(t), start(t), func(c *Config) { c.Listen, c.NoUDP = nil, true }
	b := start(t, between)
	b.Learn(a.ID(), a.Addrs())
	connect(t, b, info(m))
	connect(t, a, info(m))
	a.Learn(b.ID(), nowhere)
	a.packets.addAddrs(m.ID(), m.Addrs())
	m.packets.addAddrs(a.ID(), a.Addrs())
	summoned(t, a, b)
}

// TestDialIsRepeatedWhenTheAddressArrives: gossip names a new member before its addresses are known.
func TestDialIsRepeatedWhenTheAddressArrives(t *testing.T) {
	a, relay, newcomer := start(t), start(t), start(t)
	connect(t, a, info(relay))
	ctx, connected := within(t, patience), make(chan error, 1)
	go func() { connected <- a.Connect(ctx, peer.AddrInfo{ID: newcomer.ID()}) }()
	for a.Stats().Summoned == 0 && ctx.Err() == nil {
		runtime.Gosched() // the request to dial back follows the failed dial
	}
	a.Learn(newcomer.ID(), newcomer.Addrs())
	if err := <-connected; err != nil {
		t.Error(err)
	}
}

// TestSummonsIsAMembersAndForOneOfThem: others have no effect.
func TestSummonsIsAMembersAndForOneOfThem(t *testing.T) {
	a, b := start(t), start(t)
	a.Learn(b.ID(), b.Addrs())
	key, me, other := a.packets.currentProbeKey(), shortID(a.ID()), shortID(b.ID())
	from := netip.MustParseAddrPort("127.0.0.1:9")
	for what, raw := range map[string][]byte{
		"of an unknown peer":                  probe{kind: dialBackType, from: shortID("stranger"), to: me}.marshal(key),
		"for another node":                    probe{kind: dialBackType, from: other, to: shortID("stranger")}.marshal(key),
		"to be forwarded for an unknown peer": probe{kind: relayDialBackType, from: shortID("stranger"), to: other}.marshal(key),
		"with the seal of another cluster":    probe{kind: dialBackType, from: other, to: me}.marshal(probeKey([]byte("another"))),
	} {
		before := a.Stats().Dropped.BadProbe
		if a.packets.handleDatagram(raw, from); a.Stats().Dropped.BadProbe == before {
			t.Errorf("a summons %s is taken", what)
		}
	}
	if len(a.dialBackRequests) > 0 {
		t.Error("this node dials a peer")
	}
}

// TestPeerThatSummonsAgainIsNotCalledAgain within minDialBackInterval, however often it asks.
func TestPeerThatSummonsAgainIsNotCalledAgain(t *testing.T) {
	a, b := start(t), start(t)
	a.Learn(b.ID(), b.Addrs())
	b.Learn(a.ID(), a.Addrs())
	raw := probe{kind: dialBackType, from: shortID(b.ID()), to: shortID(a.ID())}.marshal(a.packets.currentProbeKey())
	for range 20 {
		a.packets.handleDatagram(raw, netip.MustParseAddrPort("127.0.0.1:9"))
	}
	for ctx := within(t, patience); a.swarm.Connectedness(b.ID()) != network.Connected; time.Sleep(5 * time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatal("no peer is dialled")
		}
	}
	if n := a.Stats().Called; n != 1 {
		t.Errorf("%d calls for summonses that came together", n)
	}
}

// TestAnotherNodeAtAPeersAddress: a node was removed, and another one made in its place. Members that still need the old one do not
// dial the new one again and again; the old one is dialled at once if it comes back.
func TestAnotherNodeAtAPeersAddress(t *testing.T) {
	a, old := start(t), start(t)
	connect(t, a, info(old))
	place := func(c *Config) { c.Listen = []string{hostPort(t, old.Addrs()[0])} }
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	for ctx := within(t, patience); a.swarm.Connectedness(old.ID()) == network.Connected; runtime.Gosched() {
		if ctx.Err() != nil {
			t.Fatal("the connection does not end")
		}
	}
	other := start(t, place)
	for range 5 {
		if _, err := a.OpenStream(within(t, patience), old.ID(), echo); err == nil {
			t.Fatal("another node passed for it")
		}
	}
	if n := a.Stats().Refused[NotFilch]; n != 2 {
		t.Errorf("the other node was dialled %d times, not once over QUIC and once over TCP", n)
	}
	if k := a.Known(); len(k) != 0 {
		t.Errorf("the book still says %v", k)
	}
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	again := start(t, place, func(c *Config) { c.Identity = old.cfg.Identity })
	connect(t, again, info(a))
	for _, at := range again.Addrs() {
		if !a.staleAddrs.InterceptAddrDial(old.ID(), at) {
			t.Errorf("it has said that it is at %v, and would not be dialled there", at)
		}
	}
}
