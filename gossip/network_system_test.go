//go:build system

package gossip

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	"github.com/marcopolo/simnet"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/host"
	"github.com/filchsched/filch/gossip/identity"
)

// A hostNode is a cluster's member on a real host.
type hostNode struct {
	host    *host.Host
	cluster *Cluster
	stop    func()
}

// startHost starts a member with a host of this configuration.
func startHost(t testing.TB, i int, secret identity.Secret, cfg host.Config, log *logBuffer) *hostNode {
	t.Helper()
	logger := slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	cfg.Identity, cfg.Secret, cfg.Logger = simIdentity(7, i), secret, logger
	h, err := host.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	record := core.Record{Name: fmt.Sprintf("node-%d", i), Arch: "amd64", OS: "linux", Cores: 4}
	for _, a := range h.Addrs() {
		record.Addrs = append(record.Addrs, a.String())
	}
	c, err := New(Config{
		Network: NewHostNetwork(h), Identity: cfg.Identity, Secret: secret, Record: record, Incarnation: 1, Logger: logger,
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	if err := c.waitForSerf(ctx); err != nil { // until then, the host refuses the streams of joining nodes
		t.Fatal(err)
	}
	return &hostNode{h, c, func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("node %d: %v", i, err)
		}
		if err := h.Close(); err != nil {
			t.Errorf("node %d: closing its host: %v", i, err)
		}
	}}
}

func (n *hostNode) info() peer.AddrInfo {
	return peer.AddrInfo{ID: n.host.ID(), Addrs: n.host.Addrs()}
}

// sees reports whether n has so many members, each with its record.
func (n *hostNode) sees(members int) bool {
	count := 0
	for _, m := range n.cluster.Members() {
		if m.State == core.Alive && m.Record != nil {
			count++
		}
	}
	return count == members
}

// knowsTrips reports whether n has a round trip to every other member, as short as within
// one machine.
func (n *hostNode) knowsTrips() bool {
	for _, m := range n.cluster.Members() {
		if !m.Self && (m.RTT <= 0 || m.RTT > time.Second) {
			return false
		}
	}
	return true
}

// waitFor waits for changes of the node until ok returns true.
func (n *hostNode) waitFor(ctx context.Context, ok func() bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changes := n.cluster.Watch(ctx)
	for !ok() {
		if _, more := <-changes; !more {
			return fmt.Errorf("%w; members %+v; stats %+v", context.Cause(ctx), n.cluster.Members(), n.cluster.Stats())
		}
	}
	return nil
}

// TestRealHostsOnLoopback: five members over QUIC, TCP and UDP of this machine find each
// other with all their records, notice one that leaves, and exchange their load.
func TestRealHostsOnLoopback(t *testing.T) {
	secret := identity.Secret(sha256.Sum256([]byte("loopback")))
	log := &logBuffer{}
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	var nodes []*hostNode
	for i := range 5 {
		n := startHost(t, i, secret, host.Config{Listen: []string{"127.0.0.1:0"}}, log)
		defer func() { n.stop() }()
		nodes = append(nodes, n)
		if i > 0 {
			if err := n.cluster.Join(ctx, []peer.AddrInfo{nodes[0].info()}); err != nil {
				t.Fatal(err)
			}
		}
	}
	for i, n := range nodes {
		if err := n.waitFor(ctx, func() bool { return n.sees(5) }); err != nil {
			t.Fatalf("node %d: %v", i, err)
		}
	}
	for i, n := range nodes {
		if err := n.waitFor(ctx, n.knowsTrips); err != nil {
			t.Fatalf("node %d does not know how far the others are: %v", i, err)
		}
	}
	for _, n := range nodes[1:] {
		n.cluster.SetLoad(core.Load{FreeCores: 4})
	}
	nodes[0].cluster.SetLoad(core.Load{Waiting: 100, Queued: time.Minute})
	for i, n := range nodes[1:] {
		err := n.waitFor(ctx, func() bool {
			m, _ := n.cluster.Member(nodes[0].host.ID())
			return m.Heard && m.News.Standing&core.Surplus != 0
		})
		if err != nil {
			t.Fatalf("node %d does not hear of the surplus: %v", i+1, err)
		}
	}
	if err := nodes[4].cluster.Leave(ctx); err != nil {
		t.Error(err)
	}
	for i, n := range nodes[:4] {
		err := n.waitFor(ctx, func() bool {
			m, _ := n.cluster.Member(nodes[4].host.ID())
			return m.State == core.Left
		})
		if err != nil {
			t.Fatalf("node %d does not hear of the goodbye: %v", i, err)
		}
	}
	for line := range strings.Lines(log.String()) {
		t.Errorf("a healthy cluster is quiet, this one logged: %s", line)
	}
}

// TestJoiningAnotherClusterSaysSo: a node with another secret gets an error that names this as the reason.
func TestJoiningAnotherClusterSaysSo(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	log := &logBuffer{}
	listen := host.Config{Listen: []string{"127.0.0.1:0"}}
	ours := startHost(t, 0, identity.Secret(sha256.Sum256([]byte("ours"))), listen, log)
	defer ours.stop()
	theirs := startHost(t, 1, identity.Secret(sha256.Sum256([]byte("theirs"))), listen, log)
	defer theirs.stop()
	err := theirs.cluster.Join(ctx, []peer.AddrInfo{ours.info()})
	if err == nil || !strings.Contains(err.Error(), "cluster") {
		t.Errorf("joining with another secret: %v", err)
	}
	if !ours.sees(1) || !theirs.sees(1) {
		t.Error("a stranger is a member")
	}
}

// fixedSource is the source address of every packet of a simulated host.
type fixedSource struct{ ip net.IP }

func (f fixedSource) PreferredSourceIPForDestination(*net.UDPAddr) (net.IP, error) { return f.ip, nil }

// simulatedSocket is a socket of the simulated network. The network treats an IPv4 address of 4
// bytes as different from the same one of 16.
type simulatedSocket struct{ *simnet.SimConn }

func (s simulatedSocket) WriteTo(b []byte, to net.Addr) (int, error) {
	if at, ok := to.(*net.UDPAddr); ok {
		to = long(at)
	}
	return s.SimConn.WriteTo(b, to)
}

func long(at *net.UDPAddr) *net.UDPAddr {
	return &net.UDPAddr{IP: at.IP.To16(), Port: at.Port}
}

// simulatedHost is a host's configuration on a simulated network.
func simulatedHost(nw *simnet.Simnet, i int) host.Config {
	const speed = 1_000_000_000 // bits per second
	link := simnet.NodeBiDiLinkSettings{
		Downlink: simnet.LinkSettings{BitsPerSecond: speed}, Uplink: simnet.LinkSettings{BitsPerSecond: speed},
	}
	ip := simnet.IntToPublicIPv4(i)
	return host.Config{
		Listen: []string{net.JoinHostPort(ip.String(), "8000")},
		QUIC: []quicreuse.Option{
			quicreuse.OverrideSourceIPSelector(func() (quicreuse.SourceIPSelector, error) { return fixedSource{ip}, nil }),
			quicreuse.OverrideListenUDP(func(_ string, at *net.UDPAddr) (net.PacketConn, error) {
				return simulatedSocket{nw.NewEndpoint(long(at), link)}, nil
			}),
		},
	}
}

// TestTwentyHostsOnASimulatedNetwork: the real drivers, libp2p and QUIC included, on a
// network of 20 ms round trip in virtual time: burst join, load news, a crash, a leave.
func TestTwentyHostsOnASimulatedNetwork(t *testing.T) {
	const count = 20
	synctest.Test(t, func(t *testing.T) {
		nw := &simnet.Simnet{LatencyFunc: simnet.StaticLatency(10 * time.Millisecond), Logger: slog.New(slog.DiscardHandler)}
		secret := identity.Secret(sha256.Sum256([]byte("simnet")))
		log := &logBuffer{}
		nw.Start()
		defer nw.Close()
		var nodes []*hostNode
		for i := range count {
			nodes = append(nodes, startHost(t, i, secret, simulatedHost(nw, i), log))
		}
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
		defer cancel()
		begun := time.Now()
		for _, n := range nodes[1:] {
			go n.cluster.Join(ctx, []peer.AddrInfo{nodes[0].info()})
		}
		for i, n := range nodes {
			if err := n.waitFor(ctx, func() bool { return n.sees(count) }); err != nil {
				t.Fatalf("node %d: %v", i, err)
			}
		}
		joined := time.Since(begun)
		time.Sleep(time.Minute)
		connections := 0
		for _, n := range nodes {
			connections += len(n.host.Libp2p().Network().Conns())
		}

		crashed, left := nodes[13], nodes[7]
		crashed.stop()
		begun = time.Now()
		rest := append(append([]*hostNode{}, nodes[:13]...), nodes[14:]...)
		for i, n := range rest {
			err := n.waitFor(ctx, func() bool {
				m, _ := n.cluster.Member(crashed.host.ID())
				return m.State == core.Failed
			})
			if err != nil {
				t.Fatalf("node %d does not notice the crash: %v", i, err)
			}
		}
		noticed := time.Since(begun)
		begun = time.Now()
		if err := left.cluster.Leave(ctx); err != nil {
			t.Error(err)
		}
		for i, n := range rest {
			err := n.waitFor(ctx, func() bool {
				m, _ := n.cluster.Member(left.host.ID())
				return n == left || m.State == core.Left
			})
			if err != nil {
				t.Fatalf("node %d does not hear of the goodbye: %v", i, err)
			}
		}
		t.Logf("20 hosts, 20 ms round trip: joined in %v, crash known to all after %v, goodbye after %v; %.1f connections per host when idle",
			joined, noticed, time.Since(begun), float64(connections)/count)
		for _, n := range rest {
			if f := n.cluster.Stats().Failures; f != 1 {
				t.Errorf("%d failures declared, there was one: %+v", f, n.cluster.Stats())
			}
			n.stop()
		}
		if text := log.String(); text != "" {
			t.Errorf("a healthy cluster is quiet, this one logged:\n%.3000s", text)
		}
		time.Sleep(5 * time.Minute) // timers of QUIC and memberlist run out
	})
}

// TestAServerThatCrashesInALoopLeavesNoLiveMembersBehind restarts a server with new identities. memberlist alone would
// need several minutes to find the dead ones.
func TestAServerThatCrashesInALoopLeavesNoLiveMembersBehind(t *testing.T) {
	secret := identity.Secret(sha256.Sum256([]byte("crashes")))
	config := host.Config{Listen: []string{"127.0.0.1:0"}}
	ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
	defer cancel()
	gateway := startHost(t, 0, secret, config, &logBuffer{})
	defer gateway.stop()
	const restarts = 8
	for i := 1; i <= restarts; i++ {
		server := startHost(t, i, secret, config, &logBuffer{})
		err := server.cluster.Join(ctx, []peer.AddrInfo{gateway.info()})
		if err == nil {
			err = gateway.waitFor(ctx, func() bool {
				failed := 0
				for _, m := range gateway.cluster.Members() {
					if m.State == core.Failed {
						failed++
					}
				}
				return failed == i-1 && gateway.sees(2)
			})
		}
		server.stop() // without leaving
		if err != nil {
			t.Fatalf("start %d: %v", i, err)
		}
	}
}

// TestADayLaterAHostStillKnowsItsMembersAndHasForgottenTheDead lets the timers of addresses and of departed members expire.
func TestADayLaterAHostStillKnowsItsMembersAndHasForgottenTheDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nw := &simnet.Simnet{LatencyFunc: simnet.StaticLatency(time.Millisecond), Logger: slog.New(slog.DiscardHandler)}
		nw.Start()
		defer nw.Close()
		secret := identity.Secret(sha256.Sum256([]byte("a day")))
		var nodes []*hostNode
		for i := range 3 {
			config := simulatedHost(nw, i)
			config.Listen = append(config.Listen, net.JoinHostPort(simnet.IntToPublicIPv4(i).String(), "8001"))
			nodes = append(nodes, startHost(t, i, secret, config, &logBuffer{}))
		}
		observer, member, crashed := nodes[0], nodes[1], nodes[2]
		for _, n := range nodes[1:] {
			if err := n.cluster.Join(t.Context(), []peer.AddrInfo{observer.info()}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		crashed.stop()
		time.Sleep(25 * time.Hour)
		store := observer.host.Libp2p().Peerstore()
		if got, want := store.Addrs(member.host.ID()), member.host.Addrs(); len(got) != len(want) {
			t.Errorf("the member's addresses are %v, want %v", got, want)
		}
		if _, isKnown := observer.cluster.Member(crashed.host.ID()); isKnown || len(store.PeersWithKeys()) != 2 {
			t.Errorf("the crashed member is known: %v; the host stores the keys of %v", isKnown, store.PeersWithKeys())
		}
		observer.stop()
		member.stop()
		time.Sleep(time.Minute) // for the timers of Serf and QUIC
	})
}
