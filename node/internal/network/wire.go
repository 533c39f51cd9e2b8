package network

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/host"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/internal/job/apierr"
	"github.com/filchsched/filch/node/internal/absent"
	"github.com/filchsched/filch/node/internal/datadir"
	"github.com/filchsched/filch/node/internal/gate"
	"github.com/filchsched/filch/node/internal/inmemory"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// A Transport is the network transport that a node uses: a gossip.Network with the additional methods that the node
// needs.
type Transport interface {
	gossip.Network
	// Found returns a channel of the members that are discovered on the local network, or nil without mDNS.
	Found() <-chan peer.AddrInfo
	// Known returns the remembered peers, starting with the most recently seen.
	Known() []peer.AddrInfo
	Close() error
}

// AnnouncedAddrs formats the addresses that fit into an announcement, in the given order.
func AnnouncedAddrs(addrs []multiaddr.Multiaddr) []string {
	var all []string
	for _, a := range addrs {
		if s := a.String(); len(s) <= gossipcore.MaxAddrLen && !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	return all[:min(len(all), gossipcore.MaxAddrs)]
}

// openWire opens the node's port. dir is nil if there is no data directory.
func openWire(n *Network, dir *datadir.Dir) (Transport, error) {
	if open := n.config.InMemory; open != nil {
		return memoryWire{open(n.config.Identity.ID())}, nil
	}
	if n.config.Host != nil {
		return openUserHostWire(n)
	}
	c := host.Config{
		Identity: n.config.Identity, Secret: n.config.Secret, Keyring: n.config.Keyring,
		Listen: n.config.Listen, MDNS: n.config.MDNS, Metered: n.config.Metered,
		Urgent: gate.Urgent, Logger: n.config.Log,
	}
	if dir != nil {
		c.BookFile = dir.File(datadir.PeersFile)
	}
	if at := host.FindCopy(context.Background(), c, n.ownAddrsInJoinStrings()); at != "" {
		return nil, WithCopiedIdentityHint(n.config.Dir, fmt.Errorf("%w at %s", gossip.ErrTwice, at))
	}
	h, err := host.New(c)
	if err != nil {
		return nil, err
	}
	return hostWire{gossip.NewHostNetwork(h), h}, nil
}

// ownAddrsInJoinStrings returns the addresses that the join strings give for this node's identity. They are this node's
// own if all machines are started with one join string, and those of the original if this machine is a clone.
func (n *Network) ownAddrsInJoinStrings() (addrs []multiaddr.Multiaddr) {
	for _, p := range n.config.JoinPeers {
		if p.ID == n.config.Identity.ID() {
			addrs = append(addrs, p.Addrs...)
		}
	}
	return addrs
}

// hostWire adapts filch's own libp2p host to the Transport interface.
type hostWire struct {
	*gossip.HostNetwork
	host *host.Host
}

// Found implements Transport.
func (w hostWire) Found() <-chan peer.AddrInfo { return w.host.Found() }

// Known implements Transport.
func (w hostWire) Known() []peer.AddrInfo { return w.host.Known() }

// Unreached implements reachabilityChecker.
func (w hostWire) Unreached(id peer.ID) bool { return w.host.Unreached(id) }

// Down implements exitDetector.
func (w hostWire) Down(ctx context.Context, id peer.ID) bool { return w.host.Down(ctx, id) }

// Rekey makes the host admit connections with new keys. Package rotation calls it.
func (w hostWire) Rekey(k identity.Keys) { w.host.Rekey(k) }

// Close implements Transport.
func (w hostWire) Close() error { return w.host.Close() }

// HostStats returns the host's counters.
func (w hostWire) HostStats() host.Stats { return w.host.Stats() }

// userHostWire adapts the program's own libp2p host (Config.Host) to the Transport interface.
type userHostWire struct {
	*gossip.ForeignNetwork
	foreign *host.Foreign
}

func openUserHostWire(n *Network) (Transport, error) {
	f, err := host.NewForeign(n.config.Host, n.config.Identity, n.config.Secret, n.config.Log)
	if err != nil {
		return nil, err
	}
	return userHostWire{gossip.NewForeignNetwork(f), f}, nil
}

// Found implements Transport.
func (userHostWire) Found() <-chan peer.AddrInfo { return nil }

// Known implements Transport. The program must remember the addresses of former members itself, in its peerstore.
func (userHostWire) Known() []peer.AddrInfo { return nil }

// Close implements Transport. It does not close the program's host.
func (w userHostWire) Close() error { return w.foreign.Close() }

// HostStats returns the host's counters.
func (w userHostWire) HostStats() host.Stats { return w.foreign.Stats() }

// memoryWire adapts an in-memory network to the Transport interface.
type memoryWire struct{ inmemory.Network }

// Found implements Transport.
func (memoryWire) Found() <-chan peer.AddrInfo { return nil }

// Known implements Transport.
func (memoryWire) Known() []peer.AddrInfo { return nil }

// Close implements Transport.
func (w memoryWire) Close() error {
	w.Network.Close()
	return nil
}

// Streams adapts a node's network transport to steal.Network. The peer at the other end of a stream is always a
// member, because the transport admits no other connections. A core.PeerID is the text form of a peer ID.
type Streams struct {
	wire     gossip.Network
	gate     *gate.Gate
	cluster  Membership
	throttle *absent.Throttle
}

// Open implements steal.Network.
func (p Streams) Open(ctx context.Context, to core.PeerID, name string) (steal.Stream, error) {
	id, err := peer.Decode(string(to))
	if err != nil {
		return nil, fmt.Errorf("invalid node ID %q: %w", apierr.Clip(string(to)), err)
	}
	if err := p.throttle.Skip(string(to), time.Now()); err != nil && !p.isPresent(id) {
		return nil, err
	}
	s, err := p.gate.OpenStream(ctx, id, protocol.ID(name))
	p.throttle.Record(string(to), err, time.Now())
	return s, err
}

func (p Streams) isPresent(id peer.ID) bool {
	m, ok := p.cluster.Member(id)
	return ok && m.State.Present()
}

// Handle implements steal.Network.
func (p Streams) Handle(name string, f func(core.PeerID, steal.Stream)) {
	if f == nil {
		p.gate.HandleStreams(protocol.ID(name), nil)
		return
	}
	p.gate.HandleStreams(protocol.ID(name), func(s gossip.Stream) { f(core.PeerID(s.Peer().String()), s) })
}

// An exitDetector is a network transport that can tell when a peer's process has exited; see host.Host.Down.
type exitDetector interface {
	Down(context.Context, peer.ID) bool
}

// Down implements steal.Prober.
func (p Streams) Down(ctx context.Context, of core.PeerID) bool {
	id, err := peer.Decode(string(of))
	w, ok := p.wire.(exitDetector)
	return err == nil && ok && w.Down(ctx, id)
}

// NoStreams is the steal.Network of a standalone node.
type NoStreams struct{}

// Open implements steal.Network.
func (NoStreams) Open(context.Context, core.PeerID, string) (steal.Stream, error) {
	return nil, apierr.ErrStandalone
}

// Handle implements steal.Network.
func (NoStreams) Handle(string, func(core.PeerID, steal.Stream)) {}
