package host

import (
	"cmp"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	manet "github.com/multiformats/go-multiaddr/net"
	"github.com/quic-go/quic-go"
)

// maxConnsPerPeer bounds the connections of one admitted peer: two are normal when
// both sides dial at once.
const maxConnsPerPeer = 8

var errTooManyConns = errors.New("a peer has too many connections to this node, so the oldest one was closed")

type counter struct{ atomic.Uint64 }

// handleConnected is called by libp2p for each admitted connection.
func (h *Host) handleConnected(_ network.Network, c network.Conn) {
	h.admittedCount.Add(1)
	h.conns.add(c, time.Now())
	h.packets.addAddrs(c.RemotePeer(), nil) // it can be summoned, even without an address
	if c.Stat().Direction != network.DirInbound {
		return
	}
	// The oldest go: a peer that is killed and restarted again and again leaves
	// dead connections behind, and its newest has to be accepted.
	for _, old := range excessConns(h.swarm.ConnsToPeer(c.RemotePeer())) {
		from, _ := manet.ToNetAddr(ipAndPort(old.RemoteMultiaddr()))
		h.refusals.recordRefusal(TooMany, from, errTooManyConns)
		go old.Close() // libp2p holds a lock of c during this call
	}
}

// excessConns returns the connections of one peer to close: the oldest that the peer opened. One that is being
// closed counts until it is gone, and is returned again.
func excessConns(all []network.Conn) []network.Conn {
	excess := len(all) - maxConnsPerPeer
	if excess <= 0 {
		return nil
	}
	inbound := slices.DeleteFunc(slices.Clone(all), func(c network.Conn) bool { return c.Stat().Direction != network.DirInbound })
	slices.SortFunc(inbound, func(a, b network.Conn) int { return a.Stat().Opened.Compare(b.Stat().Opened) })
	return inbound[:min(excess, len(inbound))]
}

// closeQUIC closes the connections over QUIC with a peer that UDP no longer reaches: new streams
// on them would wait until they time out.
func (h *Host) closeQUIC(id peer.ID) {
	for _, c := range h.swarm.ConnsToPeer(id) {
		var q *quic.Conn
		if c.As(&q) {
			c.Close()
		}
	}
}

// handleDisconnected is called by libp2p at the end of each connection.
func (h *Host) handleDisconnected(_ network.Network, c network.Conn) {
	if at, ok := remoteIP(c); ok && h.conns.hasHello(c) {
		h.departed.record(c.RemotePeer(), at, time.Now())
	}
	h.conns.remove(c)
}

// usableConns returns the connections with a peer that have been greeted, the best first. Others do not
// count: the peer dials several addresses at once, over QUIC and TCP, and closes the slower ones.
func (h *Host) usableConns(id peer.ID) []network.Conn {
	all := h.swarm.ConnsToPeer(id)
	slices.Reverse(all) // the newest first
	all = slices.DeleteFunc(all, func(c network.Conn) bool { return c.IsClosed() || !h.conns.hasHello(c) })
	// Prefer the one that has streams already, so that the other can become idle.
	slices.SortStableFunc(all, func(x, y network.Conn) int { return cmp.Compare(y.Stat().NumStreams, x.Stat().NumStreams) })
	return all
}

// isMemberAddr reports whether a member is at an address: one that is known there, or
// one that is connected from there.
func (h *Host) isMemberAddr(a net.Addr) bool {
	addr := addrOf(a)
	if h.packets.isMemberIP(addr) {
		return true
	}
	for _, c := range h.swarm.Conns() {
		if at, err := manet.ToNetAddr(ipAndPort(c.RemoteMultiaddr())); err == nil && addrOf(at) == addr {
			return true
		}
	}
	return false
}

// Each connection costs some 10 bytes per second and 100 KB, so those without streams are closed.
const (
	// connIdleTimeout is how long a connection without streams stays open, in case it is needed again.
	connIdleTimeout = time.Minute
	// A host with more than targetConns connections closes the surplus after surplusIdleTimeout, the longest unused first.
	// Stealing keeps streams on up to twelve connections of an idle node.
	targetConns        = 14
	surplusIdleTimeout = 5 * time.Second
)

// connTracker records since when each connection has had no streams, and which were greeted. Safe for
// concurrent use.
type connTracker struct {
	mu         sync.Mutex
	idleSince  map[network.Conn]time.Time
	helloRTTs  map[network.Conn]time.Duration // round trip of the hello; 0 where the peer sent it
	overTarget chan struct{}                  // has a value when there may be more than targetConns connections
}

func newConnTracker() *connTracker {
	return &connTracker{idleSince: make(map[network.Conn]time.Time), helloRTTs: make(map[network.Conn]time.Duration), overTarget: make(chan struct{}, 1)}
}

func (i *connTracker) add(c network.Conn, now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.idleSince[c] = now; len(i.idleSince) > targetConns {
		select {
		case i.overTarget <- struct{}{}:
		default:
		}
	}
}

// markUsed records that a stream has been opened on a connection.
func (i *connTracker) markUsed(c network.Conn, now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if _, open := i.idleSince[c]; open {
		i.idleSince[c] = now
	}
}

func (i *connTracker) count() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return len(i.idleSince)
}

func (i *connTracker) remove(c network.Conn) {
	i.mu.Lock()
	defer i.mu.Unlock()
	delete(i.idleSince, c)
	delete(i.helloRTTs, c)
}

// recordHello records that a hello went through on a connection, and its round trip if this node sent it. libp2p returns a
// connection before it calls opened; it calls ended after the connection is closed.
func (i *connTracker) recordHello(c network.Conn, took time.Duration) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !c.IsClosed() {
		i.helloRTTs[c] = max(took, i.helloRTTs[c])
	}
}

func (i *connTracker) hasHello(c network.Conn) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	_, yes := i.helloRTTs[c]
	return yes
}

func (i *connTracker) helloRTT(c network.Conn) time.Duration {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.helloRTTs[c]
}

// RTT returns the shortest round trip on a connection with the peer, 0 if it is unknown:
// without a connection, or where the peer dialled over TCP. QUIC measures it all the time; on TCP it
// is that of the hello.
func (h *Host) RTT(id peer.ID) (shortest time.Duration) {
	for _, c := range h.swarm.ConnsToPeer(id) {
		rtt := h.conns.helloRTT(c)
		var q *quic.Conn
		if c.As(&q) {
			rtt = q.ConnectionStats().MinRTT
		}
		if rtt > 0 && (shortest == 0 || rtt < shortest) {
			shortest = rtt
		}
	}
	return shortest
}

// expired returns the connections that have been idle for too long. A node that lags keeps them longer, by its
// patience, because streams that time out are soon opened again.
func (i *connTracker) expired(now time.Time, patience time.Duration) (idle []network.Conn) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for c, since := range i.idleSince {
		switch {
		case c.Stat().NumStreams > 0:
			i.idleSince[c] = now
		case now.Sub(since) >= surplusIdleTimeout+patience:
			idle = append(idle, c)
		}
	}
	slices.SortFunc(idle, func(a, b network.Conn) int { return i.idleSince[a].Compare(i.idleSince[b]) })
	for k, c := range idle {
		if len(i.idleSince)-k <= targetConns && now.Sub(i.idleSince[c]) < connIdleTimeout {
			return idle[:k]
		}
	}
	return idle
}
