package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	libp2phost "github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/host"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/internal/feature"
	"github.com/filchsched/filch/node/internal/absent"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/datadir"
	"github.com/filchsched/filch/node/internal/follower"
	"github.com/filchsched/filch/node/internal/inmemory"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
	stealing "github.com/filchsched/filch/steal/wire"
)

// A netTransport is the network transport that a node uses: a gossip.Network with the additional methods that the node
// needs.
type netTransport interface {
	gossip.Network
	// Found returns a channel of the members that are discovered on the local network, or nil without mDNS.
	Found() <-chan peer.AddrInfo
	// Known returns the remembered peers, starting with the most recently seen.
	Known() []peer.AddrInfo
	Close() error
}

// announcedAddrs formats the addresses that fit into an announcement, in the given order.
func announcedAddrs(addrs []multiaddr.Multiaddr) []string {
	var all []string
	for _, a := range addrs {
		if s := a.String(); len(s) <= gossipcore.MaxAddrLen && !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	return all[:min(len(all), gossipcore.MaxAddrs)]
}

// DefaultPort is the UDP and TCP port on which "filch up" listens by default.
const DefaultPort = host.DefaultPort

// openWire opens the node's port. dir is nil if there is no data directory.
func openWire(n *Node, dir *datadir.Dir) (netTransport, error) {
	if open := n.config.inMemory; open != nil {
		return memoryWire{open(n.self.identity.ID())}, nil
	}
	if n.config.Host != nil {
		return openUserHostWire(n)
	}
	c := host.Config{
		Identity: n.self.identity, Secret: n.self.secret, Keyring: n.self.ring,
		Listen: n.config.Listen, MDNS: n.config.MDNS,
		Logger: n.log,
	}
	if dir != nil {
		c.BookFile = dir.File(datadir.PeersFile)
	}
	if at := host.FindCopy(context.Background(), c, n.ownAddrsInJoinStrings()); at != "" {
		return nil, n.addCopiedIdentityHint(fmt.Errorf("%w at %s", ErrCopied, at))
	}
	h, err := host.New(c)
	if err != nil {
		return nil, err
	}
	return hostWire{gossip.NewHostNetwork(h), h}, nil
}

// ownAddrsInJoinStrings returns the addresses that the join strings give for this node's identity. They are this node's
// own if all machines are started with one join string, and those of the original if this machine is a clone.
func (n *Node) ownAddrsInJoinStrings() (addrs []multiaddr.Multiaddr) {
	for _, p := range n.joinInfo.peers {
		if p.ID == n.self.identity.ID() {
			addrs = append(addrs, p.Addrs...)
		}
	}
	return addrs
}

// hostWire adapts filch's own libp2p host to the wire interface.
type hostWire struct {
	*gossip.HostNetwork
	host *host.Host
}

// Found implements wire.
func (w hostWire) Found() <-chan peer.AddrInfo { return w.host.Found() }

// Known implements wire.
func (w hostWire) Known() []peer.AddrInfo { return w.host.Known() }

// Unreached implements reachabilityChecker.
func (w hostWire) Unreached(id peer.ID) bool { return w.host.Unreached(id) }

// Down implements exitDetector.
func (w hostWire) Down(ctx context.Context, id peer.ID) bool { return w.host.Down(ctx, id) }

// Rekey makes the host admit connections with new keys. Package rotation calls it.
func (w hostWire) Rekey(k identity.Keys) { w.host.Rekey(k) }

// Close implements wire.
func (w hostWire) Close() error { return w.host.Close() }

// collect exports the host's counters.
func (w hostWire) collect(m metricWriter) { collectHost(m, w.host.Stats()) }

func collectHost(m metricWriter, s host.Stats) {
	m.counter("admitted_total", "Incoming and outgoing connections that passed authentication.", s.Admitted, nil)
	m.gauge("connections", "Open connections to other nodes.", float64(s.Connections), nil)
	m.gauge("handshakes", "Connections that have not been authenticated yet.", float64(s.Pending), nil)
	for _, reason := range refusalReasons {
		m.counter("refused_total", "Incoming and outgoing connections that were refused, by reason.", s.Refused[reason], []string{"reason"}, string(reason))
	}
	m.counter("summons_total", "Reverse connections for nodes that cannot be dialled: requested by this node (asked), or opened by it on request (called).", s.Summoned, []string{"side"}, "asked")
	m.counter("summons_total", "Reverse connections for nodes that cannot be dialled: requested by this node (asked), or opened by it on request (called).", s.Called, []string{"side"}, "called")
	m.counter("packets_sent_total", "Packets sent, by transport.", s.SentDatagrams, []string{"way"}, "udp")
	m.counter("packets_sent_total", "Packets sent, by transport.", s.SentOnStreams, []string{"way"}, "stream")
	m.counter("packets_received_total", "Packets received, by transport.", s.GotDatagrams, []string{"way"}, "udp")
	m.counter("packets_received_total", "Packets received, by transport.", s.GotOnStreams, []string{"way"}, "stream")
	m.counter("packets_sent_bytes_total", "Bytes of packets sent.", s.SentBytes, nil)
	m.counter("packets_received_bytes_total", "Bytes of packets received.", s.GotBytes, nil)
	for reason, count := range map[string]uint64{
		"limited": s.Dropped.Limited, "unknown": s.Dropped.Unknown, "oversized": s.Dropped.Oversized,
		"bad_probe": s.Dropped.BadProbe, "queue_full": s.Dropped.QueueFull, "no_path": s.Dropped.NoPath,
	} {
		m.counter("packets_dropped_total", "Packets dropped, by reason.", count, []string{"reason"}, reason)
	}
}

// refusalReasons lists all reasons for refusing a connection, so that each counter is exported even while it is zero.
var refusalReasons = []host.Reason{
	host.WrongCluster, host.NoCertificate, host.Expired, host.NotForPeer, host.Forged,
	host.NotFilch, host.Abandoned, host.Silent, host.Crowded, host.TooMany, host.Expelled,
}

// userHostWire adapts the program's own libp2p host (Config.Host) to the wire interface.
type userHostWire struct {
	*gossip.ForeignNetwork
	foreign *host.Foreign
}

func openUserHostWire(n *Node) (netTransport, error) {
	f, err := host.NewForeign(n.config.Host, n.self.identity, n.self.secret, n.log)
	if err != nil {
		return nil, err
	}
	return userHostWire{gossip.NewForeignNetwork(f), f}, nil
}

// Found implements wire.
func (userHostWire) Found() <-chan peer.AddrInfo { return nil }

// Known implements wire. The program must remember the addresses of former members itself, in its peerstore.
func (userHostWire) Known() []peer.AddrInfo { return nil }

// Close implements wire. It does not close the program's host.
func (w userHostWire) Close() error { return w.foreign.Close() }

// collect exports the host's counters.
func (w userHostWire) collect(m metricWriter) { collectHost(m, w.foreign.Stats()) }

// useHostIdentity replaces the node's identity with that of the libp2p host.
func (s *nodeIdentity) useHostIdentity(h libp2phost.Host) error {
	id, err := host.ForeignIdentity(h)
	if err != nil {
		return fmt.Errorf("%w: host: %w", ErrConfig, err)
	}
	s.identity = id
	return nil
}

func init() {
	inmemory.Use = func(config any, open func(peer.ID) inmemory.Network) {
		config.(*Config).inMemory = open
	}
	inmemory.SleepHoldsCores = func(config any) { config.(*Config).sleepHoldsCores = true }
}

// memoryWire adapts an in-memory network to the wire interface.
type memoryWire struct{ inmemory.Network }

// Found implements wire.
func (memoryWire) Found() <-chan peer.AddrInfo { return nil }

// Known implements wire.
func (memoryWire) Known() []peer.AddrInfo { return nil }

// Close implements wire.
func (w memoryWire) Close() error {
	w.Network.Close()
	return nil
}

// peerStreams adapts a node's network transport to steal.Network. The peer at the other end of a stream is always a
// member, because the transport admits no other connections. A core.PeerID is the text form of a peer ID.
type peerStreams struct {
	wire     gossip.Network
	cluster  membership
	throttle *absent.Throttle
}

// Open implements steal.Network.
func (p peerStreams) Open(ctx context.Context, to core.PeerID, name string) (steal.Stream, error) {
	id, err := peer.Decode(string(to))
	if err != nil {
		return nil, fmt.Errorf("invalid node ID %q: %w", clipForError(string(to)), err)
	}
	if err := p.throttle.Skip(string(to), time.Now()); err != nil && !p.isPresent(id) {
		return nil, err
	}
	s, err := p.wire.OpenStream(ctx, id, protocol.ID(name))
	p.throttle.Record(string(to), err, time.Now())
	return s, err
}

func (p peerStreams) isPresent(id peer.ID) bool {
	m, ok := p.cluster.Member(id)
	return ok && m.State.Present()
}

// Handle implements steal.Network.
func (p peerStreams) Handle(name string, f func(core.PeerID, steal.Stream)) {
	if f == nil {
		p.wire.HandleStreams(protocol.ID(name), nil)
		return
	}
	p.wire.HandleStreams(protocol.ID(name), func(s gossip.Stream) { f(core.PeerID(s.Peer().String()), s) })
}

// An exitDetector is a network transport that can tell when a peer's process has exited; see host.Host.Down.
type exitDetector interface {
	Down(context.Context, peer.ID) bool
}

// Down implements steal.Prober.
func (p peerStreams) Down(ctx context.Context, of core.PeerID) bool {
	id, err := peer.Decode(string(of))
	w, ok := p.wire.(exitDetector)
	return err == nil && ok && w.Down(ctx, id)
}

// noStreams is the steal.Network of a standalone node.
type noStreams struct{}

// Open implements steal.Network.
func (noStreams) Open(context.Context, core.PeerID, string) (steal.Stream, error) {
	return nil, apierr.ErrStandalone
}

// Handle implements steal.Network.
func (noStreams) Handle(string, func(core.PeerID, steal.Stream)) {}

// protocolVersions returns the versions of the stealing protocol that a member has announced. A "filch run" process is
// no member and announces nothing, so its connection to this node uses the oldest version.
func (n *Node) protocolVersions(p core.PeerID) (unknown stealing.Versions) {
	id, err := peer.Decode(string(p))
	if err != nil || n.network == nil {
		return unknown
	}
	m, _ := n.network.cluster.Member(id)
	return follower.VersionsOf(m.Record)
}

// featureEvidence returns what a member has published that shows its features.
func (n *Node) featureEvidence(p core.PeerID) (unknown feature.Evidence) {
	id, err := peer.Decode(string(p))
	if err != nil || !n.isReady() || n.network == nil {
		return unknown
	}
	m, _ := n.network.cluster.Member(id)
	return m.Evidence()
}
