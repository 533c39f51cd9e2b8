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
	if tunnel := (*tunnelConn)(nil); c.As(&tunnel) {
		tunnel.added <- c // a tunnel stays open when it is idle, because only one side can open it again
	} else {
		h.conns.add(c, time.Now())
		h.enableBypass(c)
	}
	// Register the peer even without an address, so that its requests to be dialled back are recognised.
	h.packets.addAddrs(c.RemotePeer(), nil)
	if c.Stat().Direction != network.DirInbound {
		return
	}
	// Close the oldest connections, not the new one. A peer that is repeatedly killed and restarted leaves dead
	// connections behind, and its newest connection must be accepted.
	for _, old := range excessConns(h.swarm.ConnsToPeer(c.RemotePeer())) {
		from, _ := manet.ToNetAddr(ipAndPort(old.RemoteMultiaddr()))
		h.refusals.recordRefusal(TooMany, from, errTooManyConns)
		go old.Close() // libp2p holds a lock of c during this callback
	}
}

// excessConns returns the connections to close so that one peer has at most maxConnsPerPeer. It picks the oldest
// inbound ones. A connection that is being closed counts until it is gone, so it may be returned again.
func excessConns(all []network.Conn) []network.Conn {
	excess := len(all) - maxConnsPerPeer
	if excess <= 0 {
		return nil
	}
	inbound := slices.DeleteFunc(slices.Clone(all), func(c network.Conn) bool { return c.Stat().Direction != network.DirInbound })
	slices.SortFunc(inbound, func(a, b network.Conn) int { return a.Stat().Opened.Compare(b.Stat().Opened) })
	return inbound[:min(excess, len(inbound))]
}

// quicCloseDelay is how long QUIC connections with streams outlive the finding that UDP does not reach their peer. A
// peer that is merely overloaded answers in that time, and its transfers continue. Together with the second that the
// finding takes, the delay is shorter than the three seconds after which a holder of tasks reconnects.
const quicCloseDelay = 1500 * time.Millisecond

// closeQUICConnsTo closes the QUIC connections to a peer that UDP no longer reaches, because new streams on them would block
// until they time out.
func (h *Host) closeQUICConnsTo(id peer.ID) {
	conns := slices.DeleteFunc(h.swarm.ConnsToPeer(id), func(c network.Conn) bool { return !c.As(new(*quic.Conn)) })
	if slices.ContainsFunc(conns, func(c network.Conn) bool { return c.Stat().NumStreams > 0 }) {
		select {
		case <-time.After(h.extendForLag(quicCloseDelay)):
		case <-h.ctx.Done():
			return
		}
		if h.packets.reachesByUDP(id) {
			return
		}
	}
	for _, c := range conns {
		c.Close()
	}
}

// handleDisconnected is called by libp2p at the end of each connection.
func (h *Host) handleDisconnected(_ network.Network, c network.Conn) {
	if at, ok := remoteIP(c); ok && h.conns.hasHello(c) {
		h.disconnected.record(c.RemotePeer(), at, time.Now())
	}
	h.conns.remove(c)
	bypassOf(c).Close()
}

// usableConns returns the open connections to a peer that have completed a hello (the first exchange on a connection),
// the best first. Other connections are not usable, because a peer dials several addresses at once, over QUIC and TCP,
// and closes the slower connections.
func (h *Host) usableConns(id peer.ID) []network.Conn {
	all := h.swarm.ConnsToPeer(id)
	slices.Reverse(all) // the newest first
	all = slices.DeleteFunc(all, func(c network.Conn) bool { return c.IsClosed() || !h.conns.hasHello(c) })
	// Prefer the connection that already has streams, so that the peer's other connections can become idle.
	// Tunnels come last.
	rank := func(c network.Conn) int {
		if isTunnel(c) {
			return -1
		}
		return c.Stat().NumStreams
	}
	slices.SortStableFunc(all, func(x, y network.Conn) int { return cmp.Compare(rank(y), rank(x)) })
	return all
}

// lastConnectedAt returns when the newest usable connection to a peer was made, or the zero time if there is none.
func (h *Host) lastConnectedAt(id peer.ID) (newest time.Time) {
	for _, c := range h.usableConns(id) {
		if opened := c.Stat().Opened; opened.After(newest) {
			newest = opened
		}
	}
	return newest
}

// isMemberAddr reports whether a member is known to have the IP address of a, or is connected from it.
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

// Each connection costs about 10 bytes per second and 100 KB of memory, so connections without streams are closed.
const (
	// connIdleTimeout is how long a connection without streams stays open, in case it is needed again.
	connIdleTimeout = time.Minute
	// A host with more than targetConns connections closes the excess ones after overTargetIdleTimeout without streams,
	// the longest unused first. Stealing keeps streams open on up to twelve connections of an idle node.
	targetConns           = 14
	overTargetIdleTimeout = 5 * time.Second
)

// A connTracker records how long each connection has been without streams, and which connections have completed a
// hello, the first exchange on a connection. It is safe for concurrent use.
type connTracker struct {
	mu        sync.Mutex
	idleSince map[network.Conn]time.Time
	// helloRTTs has an entry for each connection that has completed its first exchange (hello). The value is the
	// round-trip time, or 0 if the peer began the exchange.
	helloRTTs  map[network.Conn]time.Duration
	overTarget chan struct{} // wakes closeExcessConnsLoop when there are more than targetConns connections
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

// recordHello records that the first exchange (hello) has completed on a connection, with its round-trip time if this
// node began it. It may run before add, because libp2p returns a connection before it announces it. remove runs only
// after the connection is closed, so a closed connection is not recorded.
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

// RTT returns the shortest round-trip time on any connection to the peer. QUIC measures it continuously, and on TCP it
// is that of the connection's first exchange (hello). RTT returns 0 if there is no connection, or only one that the
// peer dialled over TCP.
func (h *Host) RTT(id peer.ID) (shortest time.Duration) {
	for _, c := range h.swarm.ConnsToPeer(id) {
		rtt := h.connRTT(c)
		if rtt > 0 && (shortest == 0 || rtt < shortest) {
			shortest = rtt
		}
	}
	return shortest
}

func (h *Host) connRTT(c network.Conn) time.Duration {
	var q *quic.Conn
	if c.As(&q) {
		return q.ConnectionStats().MinRTT
	}
	return h.conns.helloRTT(c)
}

// idleTooLong returns the connections that have been idle for too long. An overloaded node adds the duration patience to
// the short timeout for excess connections, because streams that time out are soon opened again.
func (i *connTracker) idleTooLong(now time.Time, patience time.Duration) (idle []network.Conn) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for c, since := range i.idleSince {
		switch {
		case c.Stat().NumStreams > 0:
			i.idleSince[c] = now
		case now.Sub(since) >= overTargetIdleTimeout+patience:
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
