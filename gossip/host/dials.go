package host

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip/internal/lag"
)

// A handshake costs each side as much CPU time as dozens of packets, and one that times out is wasted. This file keeps
// a slow node from starting more handshakes than it can finish. Each duration grows by the node's patience (package lag).
const (
	// maxDials bounds the dials in flight. A dial counts for dialSlotTTL at most, because one to a machine that is switched
	// off costs nothing and must not hold up the others.
	maxDials    = 4
	dialSlotTTL = 100 * time.Millisecond

	// A dial that fails after dialTimeoutThreshold or longer has timed out. The next one to that peer waits for minDialBackoff,
	// and the pause doubles with each further timeout up to maxDialBackoff.
	dialTimeoutThreshold = time.Second
	minDialBackoff       = 250 * time.Millisecond
	maxDialBackoff       = 2 * time.Second

	// QUIC gets a head start on TCP, because with libp2p's 30 ms a busy machine does both handshakes. The head start is
	// longer if datagrams are known to reach the peer.
	quicHeadStart      = 150 * time.Millisecond
	quicHeadStartIfUDP = time.Second
)

// A dialLimiter decides when a dial may begin. It is safe for concurrent use.
type dialLimiter struct {
	lag   *lag.Meter
	slots chan struct{} // has an element for each dial that counts as in flight

	mu       sync.Mutex
	backoffs map[peer.ID]dialBackoff // of peers whose last dial timed out; at most maxPeers
}

type dialBackoff struct {
	length time.Duration
	until  time.Time
}

func newDialLimiter(m *lag.Meter) *dialLimiter {
	return &dialLimiter{lag: m, slots: make(chan struct{}, maxDials), backoffs: make(map[peer.ID]dialBackoff)}
}

// acquire waits until fewer than maxDials are in flight. The caller calls release when its dial has ended.
func (d *dialLimiter) acquire(ctx context.Context) (release func(), err error) {
	select {
	case d.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	free := sync.OnceFunc(func() { <-d.slots })
	timer := time.AfterFunc(dialSlotTTL+d.lag.Patience(time.Now()), free)
	return func() {
		timer.Stop()
		free()
	}, nil
}

// waitForBackoff waits for the end of the pause after the last dial to a peer.
func (d *dialLimiter) waitForBackoff(ctx context.Context, id peer.ID) error {
	d.mu.Lock()
	wait := time.Until(d.backoffs[id].until)
	d.mu.Unlock()
	if wait <= 0 {
		return nil
	}
	select {
	case <-time.After(wait):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// recordFailure records a dial that began at the given time and has just failed.
func (d *dialLimiter) recordFailure(id peer.ID, begun time.Time) {
	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	last := d.backoffs[id]
	if now.Sub(begun) < dialTimeoutThreshold || begun.Before(last.until) { // callers that dial at the same time share one failure
		return
	}
	if len(d.backoffs) >= maxPeers {
		clear(d.backoffs)
	}
	length := min(max(2*last.length, minDialBackoff), maxDialBackoff)
	d.backoffs[id] = dialBackoff{length, now.Add(length + min(d.lag.Patience(now), maxDialBackoff))}
}

// resetBackoff ends the pause of a peer that has given a sign of life, or has been forgotten.
func (d *dialLimiter) resetBackoff(id peer.ID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.backoffs, id)
}

// rankAddrs returns the delay after which libp2p dials each address of a peer. libp2p does not wait once all earlier
// addresses have failed.
func (h *Host) rankAddrs(addrs []ma.Multiaddr) []network.AddrDelay {
	if !slices.ContainsFunc(addrs, quicAddress.Matches) {
		return swarm.DefaultDialRanker(addrs)
	}
	headStart := h.packets.quicHeadStart(addrs)
	if headStart > 0 {
		headStart += min(h.lag.Patience(time.Now()), quicHeadStartIfUDP)
	}
	ranked := swarm.DefaultDialRanker(addrs)
	for i, a := range ranked {
		if !quicAddress.Matches(a.Addr) {
			ranked[i].Delay += headStart
		}
	}
	return ranked
}

// quicHeadStart returns how long TCP waits for QUIC when the peer with these addresses is dialled.
func (p *packetMux) quicHeadStart(addrs []ma.Multiaddr) time.Duration {
	var udp []netip.AddrPort
	for _, a := range addrs {
		if at, ok := udpAddr(a); ok {
			udp = append(udp, at)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, entry := range p.peers {
		switch path := &entry.path; {
		case len(path.addrs) == 0 || !slices.Contains(udp, path.addrs[0]):
		case path.state == pathStream || entry.mtu.isSmall:
			return 0
		case path.state == pathDirect: // proven, or assumed because UDP works with other peers
			return quicHeadStartIfUDP
		}
	}
	return quicHeadStart
}

// extendForLag returns a timeout, extended by this node's patience.
func (h *Host) extendForLag(timeout time.Duration) time.Duration {
	return timeout + h.lag.Patience(time.Now())
}
