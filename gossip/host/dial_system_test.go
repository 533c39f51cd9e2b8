//go:build system

package host

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	"github.com/marcopolo/simnet"
	ma "github.com/multiformats/go-multiaddr"
	"github.com/quic-go/quic-go"

	"github.com/filchsched/filch/testbed/steady"
)

// Two nodes that discover each other dial each other. Each then has two connections, and the one that either
// closes must not be the one that the other uses.

// bothDial has two hosts connect to each other, the second one later, and use the connection.
func bothDial(ctx context.Context, a, b *Host, later time.Duration) error {
	var errs [2]error
	var both sync.WaitGroup
	meet := func(from, to *Host) error {
		if err := from.Connect(ctx, peer.AddrInfo{ID: to.ID(), Addrs: to.Addrs()}); err != nil {
			return err
		}
		return trySay(ctx, from, to.ID(), "there")
	}
	both.Go(func() { errs[0] = meet(a, b) })
	both.Go(func() {
		if later > 0 {
			time.Sleep(later)
		}
		errs[1] = meet(b, a)
	})
	both.Wait()
	if errs[0] != nil || errs[1] != nil {
		return fmt.Errorf("the first: %v; the second: %v", errs[0], errs[1])
	}
	return nil
}

// TestBothDialAtOnce: with real sockets, over QUIC and TCP.
func TestBothDialAtOnce(t *testing.T) {
	for i := range 200 {
		a, b := start(t), start(t)
		serveEcho(a)
		serveEcho(b)
		if err := bothDial(within(t, patience), a, b, 0); err != nil {
			t.Errorf("pair %d: %v", i, err)
		}
		a.Close()
		b.Close()
	}
}

// twoHosts returns two hosts on a simulated network with this latency.
func twoHosts(t *testing.T, latency time.Duration) (hosts [2]*Host) {
	nw := &simnet.Simnet{LatencyFunc: simnet.StaticLatency(latency)}
	for i := range hosts {
		h, err := New(simulatedConfig(nw, i))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { h.Close() })
		serveEcho(h)
		hosts[i] = h
	}
	nw.Start()
	t.Cleanup(nw.Close)
	return hosts
}

// TestBothDialAtAnyDistance: in virtual time, the second begins at each step of the first one's way.
func TestBothDialAtAnyDistance(t *testing.T) {
	for _, latency := range []time.Duration{5 * time.Millisecond, 80 * time.Millisecond, 200 * time.Millisecond} {
		for step := range 25 {
			later := time.Duration(step) * latency / 4
			synctest.Test(t, func(t *testing.T) {
				hosts := twoHosts(t, latency)
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				if err := bothDial(ctx, hosts[0], hosts[1], later); err != nil {
					t.Errorf("%v away, %v later: %v", latency, later, err)
				}
			})
		}
	}
}

// TestDialThatIsGivenUpDoesNotCount: a peer that dials several addresses closes the slower connections. The other side may get one of them
// first, and no other.
func TestDialThatIsGivenUpDoesNotCount(t *testing.T) {
	a, b := start(t), start(t)
	serveEcho(a)
	a.Learn(b.ID(), b.Addrs())
	second, err := a.swarm.DialPeer(within(t, patience), b.ID())
	if err != nil {
		t.Fatal(err)
	}
	for ctx := within(t, patience); b.swarm.Connectedness(a.ID()) != network.Connected; runtime.Gosched() {
		if ctx.Err() != nil {
			t.Fatal("it does not arrive")
		}
	}
	if len(b.usableConns(a.ID())) > 0 {
		t.Error("it counts before there was a hello")
	}
	second.Close()
	connect(t, b, info(a))
	says(t, b, a.ID(), "on another one")
}

// A killableSocket is one process's use of a socket that a later process uses again.
type killableSocket struct {
	net.PacketConn
	isKilled atomic.Bool
}

func (s *killableSocket) WriteTo(packet []byte, to net.Addr) (int, error) {
	if s.isKilled.Load() {
		return len(packet), nil
	}
	return s.PacketConn.WriteTo(packet, to)
}

func (s *killableSocket) Close() error { return nil }

// TestADialReplacesAConnectionToAKilledProcess checks the case in which libp2p answers a dial with an unused connection
// to the peer's previous process.
func TestADialReplacesAConnectionToAKilledProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nw := &simnet.Simnet{LatencyFunc: simnet.StaticLatency(time.Millisecond)}
		link := simnet.LinkSettings{BitsPerSecond: 100_000_000}
		address := &net.UDPAddr{IP: simnet.IntToPublicIPv4(1), Port: 7447}
		endpoint := nw.NewEndpoint(address, simnet.NodeBiDiLinkSettings{Downlink: link, Uplink: link})
		defer endpoint.Close()
		startServer := func(socket *killableSocket) *Host {
			return start(t, simulated(nw, 1), func(c *Config) {
				c.QUIC = append(c.QUIC, quicreuse.OverrideListenUDP(func(string, *net.UDPAddr) (net.PacketConn, error) { return socket, nil }))
			})
		}
		firstSocket := &killableSocket{PacketConn: endpoint}
		client, server := start(t, simulated(nw, 0)), startServer(firstSocket)
		nw.Start()
		t.Cleanup(nw.Close)

		client.Learn(server.ID(), server.Addrs())
		if _, err := client.swarm.DialPeer(within(t, patience), server.ID()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		firstSocket.isKilled.Store(true)
		server.Close()
		server = startServer(&killableSocket{PacketConn: endpoint})
		if err := client.dial(within(t, patience), server.ID()); err != nil {
			t.Error(err)
		}
	})
}

// TestHelloMayComeBeforeTheConnectionIsTold: libp2p returns a connection to the dialling call before it announces it.
func TestHelloMayComeBeforeTheConnectionIsTold(t *testing.T) {
	a, b := start(t), start(t)
	connect(t, a, info(b))
	c, conns := a.usableConns(b.ID())[0], newConnTracker()
	conns.recordHello(c, time.Millisecond)
	conns.add(c, time.Now())
	if !conns.hasHello(c) {
		t.Error("the hello is forgotten")
	}
	c.Close()
	conns.remove(c)
	conns.recordHello(c, time.Millisecond)
	if conns.hasHello(c) {
		t.Error("what is closed is remembered for ever")
	}
}

// TestAGivenUpDialKeepsTheConnection to the callers on both sides that wait longer: in virtual time, callers of both sides
// start at any moment, and some give up at any moment.
func TestAGivenUpDialKeepsTheConnection(t *testing.T) {
	t.Parallel()
	for seed := range uint64(steady.Rounds(60, 300)) {
		rng := rand.New(rand.NewPCG(seed, 0))
		upTo := func(most time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(most))) }
		latency := upTo(400 * time.Millisecond)
		synctest.Test(t, func(t *testing.T) {
			hosts := twoHosts(t, latency)
			var callers sync.WaitGroup
			defer callers.Wait()
			for k := range 8 {
				from, to, later, patient := hosts[k%2], hosts[1-k%2], upTo(3*time.Second), k < 4
				limit := upTo(3 * time.Second)
				if patient {
					limit = patience
				}
				callers.Go(func() {
					time.Sleep(later)
					ctx, cancel := context.WithTimeout(t.Context(), limit)
					defer cancel()
					err := from.Connect(ctx, info(to))
					if err == nil {
						err = trySay(ctx, from, to.ID(), "there")
					}
					if err != nil && patient {
						t.Errorf("seed %d, %v away, %v later: %v", seed, latency, later, err)
					}
				})
			}
		})
	}
}

// loud makes a host log at Debug, too.
func loud(l *logbook) func(*Config) {
	return func(c *Config) {
		c.Logger = slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
}

// quiet requires that the reason was counted, and that there is no warning.
func quiet(t *testing.T, member *Host, why Reason, log *logbook) {
	t.Helper()
	line := log.wait(t, "reason="+string(why))
	if !strings.Contains(line, "level=DEBUG") {
		t.Errorf("logged %s", line)
	}
	if n := member.Stats().Refused[why]; n == 0 {
		t.Error("not counted")
	}
	if alarms := log.with("level=WARN"); len(alarms) > 0 {
		t.Errorf("alarms: %s", alarms)
	}
}

// helloRecord is the beginning of a TLS handshake: the head of a record, and half of its announced length.
var helloRecord = "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + strings.Repeat("r", 200)

// Peers are dialled over QUIC and TCP at once, and the slower dial is given up in any
// state. That is no refusal to log; a peer that sent invalid data before
// is a stranger.
func TestDialsGivenUpAreNoAlarm(t *testing.T) {
	for _, c := range []struct{ name, said string }{
		{"before the first byte", ""},
		{"in the greeting", tcpPreamble[:7]},
		{"after the greeting", tcpPreamble},
		{"in the TLS handshake", tcpPreamble + helloRecord},
	} {
		t.Run(c.name, func(t *testing.T) {
			log := newLogbook()
			member := start(t, loud(log))
			talk(tcpAddress(t, member), []byte(c.said))
			quiet(t, member, Abandoned, log)
		})
	}
	for _, c := range []struct{ name, said string }{
		{"one byte", "x"},
		{"a wrong end of the greeting", tcpPreamble[:len(tcpPreamble)-1] + "x"},
		{"no TLS behind the greeting", tcpPreamble + "GET / HTTP/1.1\r\n\r\n"},
	} {
		t.Run(c.name, func(t *testing.T) {
			log := newLogbook()
			member := start(t, logging(log))
			talk(tcpAddress(t, member), []byte(c.said))
			refused(t, member, NotFilch, log)
		})
	}
}

// A dial over QUIC that is given up falls silent. From a member's address, silence is taken
// for that; from any other it is a silent stranger.
func TestSilenceOfQUICWhereAMemberIs(t *testing.T) {
	for _, from := range []string{"127.0.0.1", "127.0.0.5"} {
		t.Run("from "+from, func(t *testing.T) {
			t.Parallel()
			log := newLogbook()
			member := start(t, loud(log))
			connect(t, start(t), only("tcp", info(member))) // from 127.0.0.1
			pc, err := net.ListenPacket("udp", from+":0")
			if err != nil {
				t.Fatal(err)
			}
			dialler := &quic.Transport{Conn: &deaf{PacketConn: pc, closed: make(chan struct{})}}
			ctx, giveUp := context.WithCancel(context.Background())
			var wg sync.WaitGroup
			wg.Go(func() {
				dialler.Dial(ctx, udpAddress(t, member), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{alpn}}, nil)
			})
			line := log.wait(t, "reason="+string(Silent))
			giveUp()
			wg.Wait()
			dialler.Conn.Close()
			dialler.Close()
			if from == "127.0.0.1" {
				quiet(t, member, Silent, log)
			} else if !strings.Contains(line, "level=WARN") {
				t.Errorf("logged %s", line)
			}
		})
	}
}

// TestRoundTripOfAConnection: the dialling side has it, and over QUIC both.
func TestRoundTripOfAConnection(t *testing.T) {
	for _, transport := range []string{"quic-v1", "tcp"} {
		a, b := start(t), start(t)
		if a.RTT(b.ID()) != 0 {
			t.Error("known without a connection")
		}
		connect(t, a, only(transport, info(b)))
		if rtt := a.RTT(b.ID()); rtt <= 0 || rtt > patience {
			t.Errorf("%s: the dialler knows %v", transport, rtt)
		}
		if rtt := b.RTT(a.ID()); transport != "tcp" && (rtt <= 0 || rtt > patience) {
			t.Errorf("%s: the other side knows %v", transport, rtt)
		}
	}
}

// TestAPeerThatReturnsElsewhereIsReachedAtOnce: its machine or process was gone without a word, and the old connection still looks alive.
func TestAPeerThatReturnsElsewhereIsReachedAtOnce(t *testing.T) {
	a, b := start(t), start(t)
	front, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	back, err := net.Dial("udp4", hostPort(t, b.Addrs()[0]))
	if err != nil {
		t.Fatal(err)
	}
	var caller atomic.Value // the address of a
	var gone atomic.Bool
	var relay sync.WaitGroup
	relay.Go(func() {
		for buf := make([]byte, 1<<16); ; {
			n, from, err := front.ReadFrom(buf)
			if err != nil {
				return
			}
			if caller.Store(from); !gone.Load() {
				back.Write(buf[:n])
			}
		}
	})
	relay.Go(func() {
		for buf := make([]byte, 1<<16); ; {
			n, err := back.Read(buf)
			if err != nil {
				return
			}
			if !gone.Load() {
				front.WriteTo(buf[:n], caller.Load().(net.Addr))
			}
		}
	})
	defer relay.Wait()
	defer front.Close()
	defer back.Close()
	connect(t, a, peer.AddrInfo{ID: b.ID(), Addrs: []ma.Multiaddr{ma.StringCast(fmt.Sprintf("/ip4/127.0.0.1/udp/%d/quic-v1", front.LocalAddr().(*net.UDPAddr).Port))}})
	gone.Store(true)
	a.Learn(b.ID(), nowhere)
	for ctx := within(t, patience); a.Stats().Called == 0; time.Sleep(5 * time.Millisecond) { // it is dialled when the old connection has not answered
		if ctx.Err() != nil {
			t.Fatal("the dead connection was not tested when the peer had a new address")
		}
	}
	serveEcho(b)
	says(t, a, b.ID(), "at your new address")
}
