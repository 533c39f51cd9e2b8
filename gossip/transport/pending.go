package transport

import (
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// A member's name arrives before its record, which contains its addresses and takes
// a moment to fetch. memberlist sends each message to a few members only, and does not notice
// that a newcomer could not be reached. So packets to it wait for its record.
const (
	pendingPacketTTL  = 3 * time.Second // older messages are useless
	maxPendingPeers   = 256
	maxPendingPerPeer = 8 // per peer
)

// pendingPackets keeps sealed packets to peers that cannot be reached yet.
type pendingPackets struct {
	mu    sync.Mutex
	peers map[peer.ID]*pendingQueue
}

type pendingQueue struct {
	expiresAt time.Time
	packets   [][]byte
}

// add keeps a packet, if there is room.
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

// take returns the waiting packets of a peer, if they are not too old.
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

// Reachable reports that the Network can reach a peer from now on. It may be called
// concurrently.
func (t *Transport) Reachable(id peer.ID) {
	for _, p := range t.pendingPackets.take(id) {
		if t.net.SendPacket(id, PacketKind, p) != nil {
			return
		}
	}
}
