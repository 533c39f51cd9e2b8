package host

import (
	"net/netip"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

type packetPeer struct {
	path  packetPath
	nonce uint64 // of the last probe
	width pathWidth
	way   wayNews
}

// A pathWidth records whether long datagrams reach a peer. A connection that was made over TCP raises the question, because
// QUIC begins with long packets, but a busy machine causes that as well. So the answer to a padded probe settles it. Until
// that answer arrives, long packets take the new connection. Earlier releases never answer padded probes.
type pathWidth struct {
	narrow bool      // the last padded probe is unanswered
	nonce  uint64    // of that probe
	retry  time.Time // when a long packet may cause the next one
}

// knows reports whether a peer has an entry.
func (p *packets) knows(id peer.ID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.peers[id] != nil
}

// carries reports whether a datagram of n bytes can reach the peer.
func (p *packetPeer) carries(n int) bool {
	return n <= narrowDatagram || n <= maxDatagram && !p.width.narrow
}

// learn adds addresses of a peer, and reports whether there is a new one among them.
func (p *packets) learn(id peer.ID, addrs []ma.Multiaddr) (fresh bool) {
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
		entry.path.learn(at)
		p.recountLocked(before, entry.path.addrs)
		fresh = len(entry.path.addrs) > len(before)
	}
	return fresh
}

// forget drops a peer.
func (p *packets) forget(id peer.ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if entry := p.peers[id]; entry != nil {
		p.recountLocked(entry.path.addrs, nil)
		delete(p.peers, id)
		delete(p.byID, shortID(id))
	}
}

// peerLocked returns the entry of a peer, or nil when there are too many.
func (p *packets) peerLocked(id peer.ID) *packetPeer {
	entry := p.peers[id]
	if entry == nil && len(p.peers) < maxPeers {
		entry = &packetPeer{}
		p.peers[id] = entry
		p.byID[shortID(id)] = id
	}
	return entry
}

// recountLocked updates the sieve and the set of members' addresses.
func (p *packets) recountLocked(before, after []netip.AddrPort) {
	for _, a := range after {
		p.hosts[a.Addr()]++
		if p.at[a]++; p.at[a] == 1 {
			p.sieve.know(a)
		}
	}
	for _, a := range before {
		if p.hosts[a.Addr()]--; p.hosts[a.Addr()] == 0 {
			delete(p.hosts, a.Addr())
		}
		if p.at[a]--; p.at[a] == 0 {
			delete(p.at, a)
			p.sieve.forget(a)
		}
	}
}

// memberHost reports whether a member has an IP address.
func (p *packets) memberHost(addr netip.Addr) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hosts[addr] > 0
}

// udpAddr returns the UDP address of a QUIC multiaddr.
func udpAddr(a ma.Multiaddr) (netip.AddrPort, bool) {
	if !quicAddress.Matches(a) {
		if transport, _ := peer.SplitAddr(a); transport == nil || !quicAddress.Matches(transport) {
			return netip.AddrPort{}, false
		}
	}
	na, err := manet.ToNetAddr(firstTwo(a))
	if err != nil {
		return netip.AddrPort{}, false
	}
	ap, err := netip.ParseAddrPort(na.String())
	if err != nil || ap.Port() == 0 || ap.Addr().IsUnspecified() {
		return netip.AddrPort{}, false
	}
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port()), true
}

// firstTwo cuts an address down to /ip4/…/udp/….
func firstTwo(a ma.Multiaddr) ma.Multiaddr {
	if len(a) < 2 {
		return a
	}
	return a[:2]
}
