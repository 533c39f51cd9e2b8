package host

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

type packetPeer struct {
	path     packetPath
	nonce    uint64 // the random number in the latest UDP probes to the peer, which answers must repeat
	mtu      pathMTU
	logState pathLogState
}

// A pathMTU records whether long datagrams reach a peer. A connection that was made over TCP suggests that they do not,
// because QUIC begins with long packets, but a busy machine causes that as well. So the host sends a padded probe, and
// sends long packets on a stream until that is answered.
type pathMTU struct {
	mayDropLongDatagrams bool      // the last long test datagram is unanswered, so the path may drop long ones
	nonce                uint64    // the random number in the last long test datagram
	retryAt              time.Time // the earliest time at which another long test datagram may be sent
}

// hasPeer reports whether the packetMux has an entry for a peer.
func (p *packetMux) hasPeer(id peer.ID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.peers[id] != nil
}

// peerIDs returns the peers for which the packetMux has an entry.
func (p *packetMux) peerIDs() []peer.ID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.peers))
}

// lastIP returns the IP address at which datagrams have last reached a peer, or the zero address.
func (p *packetMux) lastIP(id peer.ID) netip.Addr {
	p.mu.Lock()
	defer p.mu.Unlock()
	if entry := p.peers[id]; entry != nil && len(entry.path.addrs) > 0 {
		return entry.path.addrs[0].Addr()
	}
	return netip.Addr{}
}

// fitsDatagram reports whether a datagram of n bytes is short enough for the path to the peer.
func (p *packetPeer) fitsDatagram(n int) bool {
	return n <= smallMTUDatagramLen || n <= maxDatagramLen && !p.mtu.mayDropLongDatagrams
}

// addAddrs adds addresses of a peer, and reports whether there is a new one among them.
func (p *packetMux) addAddrs(id peer.ID, addrs []ma.Multiaddr) (fresh bool) {
	if id == p.self {
		return false
	}
	var at []netip.AddrPort
	for _, a := range addrs {
		if ap, ok := udpAddr(a); ok {
			at = append(at, ap)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if entry := p.peerLocked(id); entry != nil {
		before := slices.Clone(entry.path.addrs)
		entry.path.addAddrs(at)
		p.updateAddrCountsLocked(before, entry.path.addrs)
		fresh = len(entry.path.addrs) > len(before)
	}
	return fresh
}

// forget drops a peer's UDP addresses and the state of the path to it.
func (p *packetMux) forget(id peer.ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if entry := p.peers[id]; entry != nil {
		p.updateAddrCountsLocked(entry.path.addrs, nil)
		delete(p.peers, id)
		delete(p.byShortID, shortID(id))
	}
}

// peerLocked returns the entry of a peer, and creates it if necessary. It returns nil if there are already maxPeers
// entries. p.mu must be held.
func (p *packetMux) peerLocked(id peer.ID) *packetPeer {
	entry := p.peers[id]
	if entry == nil && len(p.peers) < maxPeers {
		entry = &packetPeer{}
		p.peers[id] = entry
		p.byShortID[shortID(id)] = id
	}
	return entry
}

// updateAddrCountsLocked updates the reference counts of members' addresses, and the datagram limiter, after a peer's
// addresses have changed from before to after. p.mu must be held.
func (p *packetMux) updateAddrCountsLocked(before, after []netip.AddrPort) {
	for _, a := range after {
		p.ipRefs[a.Addr()]++
		if p.addrRefs[a]++; p.addrRefs[a] == 1 {
			p.limiter.addMember(a)
		}
	}
	for _, a := range before {
		if p.ipRefs[a.Addr()]--; p.ipRefs[a.Addr()] == 0 {
			delete(p.ipRefs, a.Addr())
		}
		if p.addrRefs[a]--; p.addrRefs[a] == 0 {
			delete(p.addrRefs, a)
			p.limiter.removeMember(a)
		}
	}
}

// isMemberIP reports whether any member is known to have the IP address.
func (p *packetMux) isMemberIP(addr netip.Addr) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ipRefs[addr] > 0
}

// udpAddr returns the UDP address of a QUIC multiaddr.
func udpAddr(a ma.Multiaddr) (netip.AddrPort, bool) {
	if !quicAddress.Matches(a) {
		if transport, _ := peer.SplitAddr(a); transport == nil || !quicAddress.Matches(transport) {
			return netip.AddrPort{}, false
		}
	}
	na, err := manet.ToNetAddr(ipAndPort(a))
	if err != nil {
		return netip.AddrPort{}, false
	}
	ap, err := netip.ParseAddrPort(na.String())
	if err != nil || ap.Port() == 0 || ap.Addr().IsUnspecified() {
		return netip.AddrPort{}, false
	}
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port()), true
}

// ipAndPort returns the first two components of a multiaddr, such as /ip4/10.0.0.1/udp/7447.
func ipAndPort(a ma.Multiaddr) ma.Multiaddr {
	if len(a) < 2 {
		return a
	}
	return a[:2]
}
