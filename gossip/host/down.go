package host

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	manet "github.com/multiformats/go-multiaddr/net"
)

// This file distinguishes a peer that has exited from a peer that is cut off. If the peer's process has ended, its
// machine is still reachable and refuses connections to the peer's port. Silence proves nothing, and neither does an
// ICMP rejection from a firewall. A firewall that sends TCP resets in the machine's name cannot be told from the
// machine.

const (
	// portClosedCheckTimeout limits how long Down waits for the peer's machine to answer.
	portClosedCheckTimeout = time.Second
	// disconnectedAddrTTL is how long a peer's address is remembered after its last connection closed, or after Down last
	// found the port closed. After a longer absence, the peer may have a new address, and another machine may have its
	// old one.
	disconnectedAddrTTL = 10 * time.Second
)

// disconnectedPeers remembers the IP addresses of peers that have just disconnected. It is safe for concurrent use.
type disconnectedPeers struct {
	mu     sync.Mutex
	byPeer map[peer.ID]disconnectedAddr
}

type disconnectedAddr struct {
	addr      netip.Addr
	expiresAt time.Time
}

func (p *disconnectedPeers) record(id peer.ID, addr netip.Addr, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byPeer == nil {
		p.byPeer = make(map[peer.ID]disconnectedAddr)
	}
	for other, was := range p.byPeer {
		if now.After(was.expiresAt) {
			delete(p.byPeer, other)
		}
	}
	p.byPeer[id] = disconnectedAddr{addr, now.Add(disconnectedAddrTTL)}
}

func (p *disconnectedPeers) lastAddr(id peer.ID, now time.Time) (addr netip.Addr, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	was := p.byPeer[id]
	return was.addr, now.Before(was.expiresAt)
}

// peersAt returns the peers that have just disconnected from the given address.
func (p *disconnectedPeers) peersAt(addr netip.Addr, now time.Time) (peers []peer.ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, was := range p.byPeer {
		if was.addr == addr && now.Before(was.expiresAt) {
			peers = append(peers, id)
		}
	}
	return peers
}

// remoteIP returns the IP address of a connection's other end. The port is of no use, because a peer that dials over
// TCP does not use its listening port.
func remoteIP(c network.Conn) (netip.Addr, bool) {
	a, err := manet.ToNetAddr(ipAndPort(c.RemoteMultiaddr()))
	if err != nil {
		return netip.Addr{}, false
	}
	at, err := netip.ParseAddrPort(a.String())
	return at.Addr().Unmap(), err == nil
}

// tcpListenAddrsAt returns the TCP addresses that a peer has announced at the given IP address, including those from
// before its last restart.
func (h *Host) tcpListenAddrsAt(id peer.ID, at netip.Addr) (all []string) {
	for _, a := range h.peerstore.Addrs(id) {
		there, err := manet.ToNetAddr(a)
		if err != nil || there.Network() != "tcp" {
			continue
		}
		if p, err := netip.ParseAddrPort(there.String()); err == nil && p.Addr().Unmap() == at {
			all = append(all, there.String())
		}
	}
	return all
}

// Down reports whether a peer's process has ended, because the machine at its last connection's address refuses
// connections to the peer's ports. It returns false if the process is running or if that is unknown. It is unknown if
// the machine is off or cut off, or if the peer has not announced a TCP port at that address, in which case a NAT
// router might answer instead. Down takes a second at most.
func (h *Host) Down(ctx context.Context, id peer.ID) bool {
	now := time.Now()
	at, ok := h.lastIP(id, now)
	if !ok {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, portClosedCheckTimeout)
	defer cancel()
	doors := h.tcpListenAddrsAt(id, at)
	for _, door := range doors {
		if !isPortClosed(ctx, door) {
			return false
		}
	}
	if len(doors) > 0 {
		h.disconnected.record(id, at, now)
	}
	return len(doors) > 0
}

// lastIP returns the IP address of a peer that is connected, or has just disconnected.
func (h *Host) lastIP(id peer.ID, now time.Time) (at netip.Addr, ok bool) {
	at, ok = h.disconnected.lastAddr(id, now)
	for _, c := range h.usableConns(id) { // these connections may be dead without showing it yet
		if at, ok = remoteIP(c); ok {
			break
		}
	}
	return at, ok
}

// Predecessors returns the other peers at the IP address of a connected peer: first those that have just disconnected,
// and then the connected ones, the latest first.
func (h *Host) Predecessors(newcomer peer.ID) []peer.ID {
	now := time.Now()
	at, ok := h.lastIP(newcomer, now)
	if !ok {
		return nil
	}
	peers := h.disconnected.peersAt(at, now)
	conns := h.swarm.Conns()
	slices.SortFunc(conns, func(a, b network.Conn) int { return b.Stat().Opened.Compare(a.Stat().Opened) })
	for _, c := range conns {
		if ip, _ := remoteIP(c); ip == at && !slices.Contains(peers, c.RemotePeer()) {
			peers = append(peers, c.RemotePeer())
		}
	}
	return slices.DeleteFunc(peers, func(id peer.ID) bool { return id == newcomer })
}

// HasEnded reports whether the process of one of a newcomer's Predecessors has ended. It has if that peer is Down, or if
// the newcomer has announced its port. An announced port may be outdated, so no lease may rely on the answer.
func (h *Host) HasEnded(ctx context.Context, id, newcomer peer.ID) bool {
	at, _ := h.lastIP(id, time.Now())
	ports := h.tcpListenAddrsAt(id, at)
	for _, port := range h.tcpListenAddrsAt(newcomer, at) {
		if slices.Contains(ports, port) {
			return true
		}
	}
	return h.Down(ctx, id)
}
