package transport

import (
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// A node learns a new member's name before its record, which contains the addresses and takes a moment to fetch.
// memberlist sends each message to only a few members, and does not notice that a newcomer could not be reached. So
// packets to a newcomer are buffered until its record arrives.
const (
	pendingPacketTTL  = 3 * time.Second // how long a packet waits for its receiver's address before it is useless
	maxPendingPeers   = 256
	maxPendingPerPeer = 8
)

// pendingPackets buffers encrypted packets for peers that have no known address yet.
type pendingPackets struct {
	mu    sync.Mutex
	peers map[peer.ID]*pendingQueue
}

type pendingQueue struct {
	expiresAt time.Time
	packets   [][]byte
}

// add buffers a packet for a peer, or drops it if the buffer is full.
func (w *pendingPackets) add(to peer.ID, sealed []byte) {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.peers == nil {
		w.peers = make(map[peer.ID]*pendingQueue)
	}
	room := w.peers[to]
	if room == nil && len(w.peers) >= maxPendingPeers {
		for id, r := range w.peers {
			if now.After(r.expiresAt) {
				delete(w.peers, id)
			}
		}
		if len(w.peers) >= maxPendingPeers {
			return
		}
	}
	if room == nil || now.After(room.expiresAt) {
		room = &pendingQueue{expiresAt: now.Add(pendingPacketTTL)}
		w.peers[to] = room
	}
	if len(room.packets) < maxPendingPerPeer {
		room.packets = append(room.packets, sealed)
	}
}

// take removes and returns the buffered packets of a peer. It returns nil if they have expired.
func (w *pendingPackets) take(to peer.ID) [][]byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	room := w.peers[to]
	delete(w.peers, to)
	if room == nil || time.Now().After(room.expiresAt) {
		return nil
	}
	return room.packets
}

// Reachable tells the Transport that the Network can now reach a peer, and sends the packets that were buffered for it.
// It may be called concurrently.
func (t *Transport) Reachable(id peer.ID) {
	for _, p := range t.pendingPackets.take(id) {
		if t.net.SendPacket(id, PacketKind, p) != nil {
			return
		}
	}
}
