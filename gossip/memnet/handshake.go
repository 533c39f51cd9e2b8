package memnet

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// connectionIdleTimeout is how long a connection stays open after its last stream was opened, as on a real host.
const connectionIdleTimeout = time.Minute

// A connection is one node's end of a simulated connection to a peer.
type connection struct {
	peer     *Node // the Node at the other end; after a restart, that peer is a different Node
	lastUsed time.Time
}

// SetHandshakeCost sets the CPU time that each of two nodes spends when they connect. The default is zero. A node has
// one processor: it does one handshake at a time, and packets to it wait until it has done them all. The time is spent
// even if the dialling side gives up.
func (w *World) SetHandshakeCost(cost time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.handshakeCost = cost
}

// Connected returns the peers with which the node has a connection, in the order of their IDs.
func (n *Node) Connected() (ids []peer.ID) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	for id, c := range n.connections {
		if time.Since(c.lastUsed) < connectionIdleTimeout {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// SendOnStream is like SendPacket, but also opens a connection or keeps it open. That takes no time.
func (n *Node) SendOnStream(to peer.ID, kind byte, b []byte) error {
	_, isOpen := n.world.latencyIfOpen(n.id, to)
	if d := n.world.nodeByID(to); d != nil && isOpen {
		n.touchConnection(d)
		d.touchConnection(n)
	}
	return n.SendPacket(to, kind, b)
}

// handshakeDelay returns how long the node must wait, beyond the round trip, before it can open a stream to d. If the
// two are not connected, it charges both for a handshake.
func (n *Node) handshakeDelay(d *Node) time.Duration {
	n.mu.RLock()
	c := n.connections[d.id]
	n.mu.RUnlock()
	if c.peer == d && time.Since(c.lastUsed) < connectionIdleTimeout {
		return d.cpuBacklog()
	}
	n.world.mu.RLock()
	cost := n.world.handshakeCost
	n.world.mu.RUnlock()
	return max(n.queueHandshake(cost), d.queueHandshake(cost))
}

// queueHandshake queues a handshake on the node's processor, and returns the time until it is done.
func (n *Node) queueHandshake(cost time.Duration) time.Duration {
	n.handshakes.Add(1)
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	if n.cpuBusyUntil.Before(now) {
		n.cpuBusyUntil = now
	}
	n.cpuBusyUntil = n.cpuBusyUntil.Add(cost)
	return n.cpuBusyUntil.Sub(now)
}

// cpuBacklog returns the time until the node's simulated processor has finished its queued handshakes.
func (n *Node) cpuBacklog() time.Duration {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return max(0, time.Until(n.cpuBusyUntil))
}

// touchConnection creates the node's connection to d, or resets its idle timeout.
func (n *Node) touchConnection(d *Node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.connections[d.id] = connection{d, time.Now()}
}
