package host

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	manet "github.com/multiformats/go-multiaddr/net"
)

// This file tells a peer whose process has ended from one that is cut off. The machine of the first is still there and refuses connections at the
// port where the peer listened. Silence says nothing, nor does a firewall that reports by ICMP that it lets nothing through. (One that answers with resets
// in the machine's name cannot be told from the machine.)

const (
	// downCheckTimeout bounds the question.
	downCheckTimeout = time.Second
	// departedAddrTTL is how long the address of a peer is remembered after its last connection, or after the last question. A machine that
	// has been away for longer may have another address, and a stranger its own.
	departedAddrTTL = 10 * time.Second
)

// departedPeers remembers where peers were that have just gone. Safe for concurrent use.
type departedPeers struct {
	mu     sync.Mutex
	byPeer map[peer.ID]departedAddr
}

type departedAddr struct {
	addr      netip.Addr
	expiresAt time.Time
}

func (p *departedPeers) record(id peer.ID, addr netip.Addr, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byPeer == nil {
		p.byPeer = make(map[peer.ID]departedAddr)
	}
	for other, was := range p.byPeer {
		if now.After(was.expiresAt) {
			delete(p.byPeer, other)
		}
	}
	p.byPeer[id] = departedAddr{addr, now.Add(departedAddrTTL)}
}

func (p *departedPeers) lastAddr(id peer.ID, now time.Time) (addr netip.Addr, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	was := p.byPeer[id]
	return was.addr, now.Before(was.expiresAt)
}

// remoteIP returns the address of a connection's other end. Its port says nothing: a peer that has dialled over TCP has another one than it listens at.
func remoteIP(c network.Conn) (netip.Addr, bool) {
	a, err := manet.ToNetAddr(ipAndPort(c.RemoteMultiaddr()))
	if err != nil {
		return netip.Addr{}, false
	}
	at, err := netip.ParseAddrPort(a.String())
	return at.Addr().Unmap(), err == nil
}

// tcpListenAddrsAt returns where a peer has said that it listens on TCP, as far as it is at this address: also where it did before its last start.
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

// Down reports whether a peer's process has ended: nothing listens any more at the address of its last connection, and its machine says so. It is false if the
// process runs, or if that is not known: the machine is off or cut off, or the address is not one where the peer has said that it listens on TCP (behind
// address translation a router would answer). It takes a second at most.
func (h *Host) Down(ctx context.Context, id peer.ID) bool {
	now := time.Now()
	at, ok := h.departed.lastAddr(id, now)
	for _, c := range h.usableConns(id) { // perhaps dead, without a sign so far
		if at, ok = remoteIP(c); ok {
			break
		}
	}
	if !ok {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, downCheckTimeout)
	defer cancel()
	doors := h.tcpListenAddrsAt(id, at)
	for _, door := range doors {
		if !isPortClosed(ctx, door) {
			return false
		}
	}
	if len(doors) > 0 {
		h.departed.record(id, at, now)
	}
	return len(doors) > 0
}
