//go:build system

package host

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	"github.com/marcopolo/simnet"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/filchsched/filch/gossip/identity"
)

// hostPort returns HOST:PORT of an address.
func hostPort(t testing.TB, a ma.Multiaddr) string {
	t.Helper()
	na, err := manet.ToNetAddr(ipAndPort(a))
	if err != nil {
		t.Fatal(err)
	}
	return na.String()
}

func TestMembersConnectOverBothTransports(t *testing.T) {
	for _, transport := range []string{"quic-v1", "tcp"} {
		t.Run(transport, func(t *testing.T) {
			a, b := start(t), start(t)
			serveEcho(a)
			serveEcho(b)
			connect(t, a, only(transport, info(b)))
			if c := a.swarm.ConnsToPeer(b.ID()); len(c) != 1 || !strings.Contains(c[0].RemoteMultiaddr().String(), transport) {
				t.Errorf("connections: %v", c)
			}
			says(t, a, b.ID(), "there")
			says(t, b, a.ID(), "and back, on the same connection")
			if n := len(b.swarm.Conns()); n != 1 {
				t.Errorf("%d connections", n)
			}
		})
	}
}

func TestOnePortForBothTransports(t *testing.T) {
	h := start(t)
	addrs := h.Addrs()
	if len(addrs) != 2 || portOf(t, addrs[0]) != portOf(t, addrs[1]) || portOf(t, addrs[0]) == 0 {
		t.Errorf("listening on %v", addrs)
	}
}

func TestPacketsBetweenMembers(t *testing.T) {
	a, b := start(t), start(t)
	sink := listenPackets(b, 3)
	a.Learn(b.ID(), b.Addrs())
	if err := a.SendPacket(b.ID(), 3, []byte("hello")); err != nil {
		t.Fatal(err)
	}
	if from := sink.wait(t, "hello"); from.ID != "" || from.Addr.Port() != portOf(t, a.Addrs()[0]) {
		t.Errorf("from %v", from)
	}
	if n := len(a.swarm.Conns()); n != 0 {
		t.Errorf("a datagram made %d connections", n)
	}
}

func TestDialOnlyHostListensNowhere(t *testing.T) {
	a, b := start(t, func(c *Config) { c.Listen = nil }), start(t)
	if len(a.Addrs()) != 0 || len(a.listenAddrs()) != 0 {
		t.Errorf("announced %v, listening on %v", a.Addrs(), a.listenAddrs())
	}
	serveEcho(a)
	sinkA, sinkB := listenPackets(a, 1), listenPackets(b, 1)
	connect(t, a, info(b))
	says(t, b, a.ID(), "over the connection that you made")
	if err := a.SendPacket(b.ID(), 1, []byte("there")); err != nil {
		t.Fatal(err)
	}
	if from := sinkB.wait(t, "there"); from.ID != a.ID() {
		t.Errorf("from %v", from)
	}
	if err := b.SendPacket(a.ID(), 1, []byte("back")); err != nil {
		t.Fatal(err)
	}
	sinkA.wait(t, "back")
}

// A member's packet may be forwarded by another, as answers to indirect probes are. That must
// not redirect packets for the one to the other.
func TestAnswerThatWasPassedOnMovesNobody(t *testing.T) {
	a, b, c := start(t), start(t), start(t)
	atB, atC := listenPackets(b, 3), listenPackets(c, 3)
	a.Learn(b.ID(), b.Addrs())
	a.Heard(b.ID(), netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), portOf(t, c.Addrs()[0])))
	for range 3 {
		if err := a.SendPacket(b.ID(), 3, []byte("for b")); err != nil {
			t.Fatal(err)
		}
		atB.wait(t, "for b")
	}
	a.Learn(c.ID(), c.Addrs())
	if err := a.SendPacket(c.ID(), 3, []byte("for c")); err != nil {
		t.Fatal(err)
	}
	atC.wait(t, "for c") // and nothing before
}

// A datagram of a member from a new address starts a probe, and the member is found there.
func TestMemberThatMovedIsFound(t *testing.T) {
	a, b := start(t), start(t)
	at := listenPackets(b, 3)
	a.Learn(b.ID(), []ma.Multiaddr{ma.StringCast("/ip4/127.0.0.1/udp/9/quic-v1")}) // no node is there
	a.Heard(b.ID(), netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), portOf(t, b.Addrs()[0])))
	again := time.NewTicker(50 * time.Millisecond)
	defer again.Stop()
	for ctx := within(t, patience); ; {
		if err := a.SendPacket(b.ID(), 3, []byte("again")); err != nil {
			t.Fatal(err)
		}
		select {
		case <-at:
			return
		case <-again.C:
		case <-ctx.Done():
			t.Fatal("packets never get there")
		}
	}
}

// TestUnreachedPeerIsNamed until there is a connection, from either side.
func TestUnreachedPeerIsNamed(t *testing.T) {
	a, b := start(t), start(t)
	a.Learn(b.ID(), multiaddrs("/ip4/127.0.0.1/tcp/1"))
	if a.Unreached(b.ID()) {
		t.Error("nothing has been tried yet")
	}
	for ctx := within(t, patience); !a.Unreached(b.ID()); time.Sleep(time.Millisecond) {
		a.SendPacket(b.ID(), 1, []byte("x"))
		if ctx.Err() != nil {
			t.Fatal("a peer at a closed port is not unreached")
		}
	}
	connect(t, b, info(a))
	if a.Unreached(b.ID()) {
		t.Error("there is a connection")
	}
}

// simulated puts a host on a simulated network.
func simulated(nw *simnet.Simnet, i int) func(*Config) {
	ip := simnet.IntToPublicIPv4(i)
	link := simnet.LinkSettings{BitsPerSecond: 100_000_000}
	return func(c *Config) {
		c.Identity = identity.FromSeed(seed(byte(i)))
		c.Listen = []string{fmt.Sprintf("%s:7447", ip)}
		c.QUIC = []quicreuse.Option{
			quicreuse.OverrideSourceIPSelector(func() (quicreuse.SourceIPSelector, error) { return onlySource{ip}, nil }),
			quicreuse.OverrideListenUDP(func(_ string, at *net.UDPAddr) (net.PacketConn, error) {
				return nw.NewEndpoint(at, simnet.NodeBiDiLinkSettings{Downlink: link, Uplink: link}), nil
			}),
		}
	}
}

type onlySource struct{ ip net.IP }

func (s onlySource) PreferredSourceIPForDestination(*net.UDPAddr) (net.IP, error) { return s.ip, nil }

// The real host, with its TLS, its QUIC and its packets, runs on a simulated
// network in virtual time: twenty nodes, 20 ms apart, for ten minutes.
func TestHostsInVirtualTime(t *testing.T) {
	begun := time.Now()
	synctest.Test(t, func(t *testing.T) {
		const latency, nodes = 20 * time.Millisecond, 20
		nw := &simnet.Simnet{LatencyFunc: simnet.StaticLatency(latency)}
		var hosts []*Host
		var sinks []packetSink
		for i := range nodes {
			h, err := New(simulatedConfig(nw, i))
			if err != nil {
				t.Fatal(err)
			}
			defer h.Close()
			serveEcho(h)
			hosts, sinks = append(hosts, h), append(sinks, listenPackets(h, 1))
		}
		nw.Start() // it needs all nodes before
		defer nw.Close()
		for i, h := range hosts {
			next := hosts[(i+1)%nodes]
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if err := h.Connect(ctx, info(next)); err != nil {
				t.Fatal(err)
			}
			since := time.Now()
			if err := trySay(ctx, h, next.ID(), "across"); err != nil {
				t.Fatal(err)
			}
			if d := time.Since(since); d > 3*latency {
				t.Errorf("an open connection and a new stream took %v, more than one round trip of %v", d, 2*latency)
			}
			if err := h.SendPacket(next.ID(), 1, []byte("packet")); err != nil {
				t.Fatal(err)
			}
			sinks[(i+1)%nodes].wait(t, "packet")
			cancel()
		}
		time.Sleep(10 * time.Minute) // virtual
		for _, h := range hosts {
			if s := h.Stats(); s.Connections != 0 {
				t.Errorf("%d connections are open after ten idle minutes", s.Connections)
			}
		}
	})
	t.Logf("%v of real time", time.Since(begun).Round(time.Millisecond))
}

func simulatedConfig(nw *simnet.Simnet, i int) Config {
	c := Config{Secret: secret}
	simulated(nw, i)(&c)
	return c
}
