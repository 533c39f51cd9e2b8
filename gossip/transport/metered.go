package transport

import (
	"bytes"
	"errors"
	"hash/maphash"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
)

// This file keeps memberlist's traffic off paid links; gossip/core/metered.go decides for which members. memberlist skips
// a member to which a probe cannot be sent, so a spared member stays alive without being asked. It hears of changes
// from its contact, which passes on once each message that its own memberlist has accepted.

// A Sparing says how to treat the members on paid links. Its methods must not block, and may be called concurrently.
type Sparing interface {
	// Spares reports whether a member gets no probes at present.
	Spares(peer.ID) bool
	// StandIn returns a random member that is not spared, or "".
	StandIn() peer.ID
	// Contact returns this node's contact if the node is metered and talks to no other member, and otherwise "".
	Contact() peer.ID
	// Wards returns the metered members whose contact is this node.
	Wards() []peer.ID
	// SkipsReconnect reports whether this node leaves it to others to dial a member that has failed.
	SkipsReconnect(peer.ID) bool
}

// Streaming is an optional interface of a Network that can send a packet on a connection, which NAT does not drop.
type Streaming interface {
	// SendOnStream is like SendPacket, but never uses a datagram.
	SendOnStream(to peer.ID, kind byte, b []byte) error
}

// SendOnStream sends a packet on a connection if the Network can, and otherwise like any other.
func SendOnStream(n Network, to peer.ID, kind byte, b []byte) error {
	if s, ok := n.(Streaming); ok {
		return s.SendOnStream(to, kind, b)
	}
	return n.SendPacket(to, kind, b)
}

var errSpared = errors.New("skipped to save traffic on a metered link")

// reroute returns the member that gets a packet which is addressed to the given one. It returns errSpared if none does.
func (t *Transport) reroute(to peer.ID, s *messageInfo) (peer.ID, error) {
	switch {
	case t.sparing == nil || len(s.pings)+len(s.indirectPings) == 0:
	case t.sparing.Contact() != "":
		return "", errSpared
	case !t.sparing.Spares(to):
	case len(s.pings) > 0:
		return "", errSpared
	default: // any member can repeat a probe, and without such help two nodes behind NAT would suspect each other
		if to = t.sparing.StandIn(); to == "" {
			return "", errSpared
		}
	}
	return to, nil
}

// isQuietLink reports whether the peer is this node's contact or a spared member. Their packets use a stream by choice.
func (t *Transport) isQuietLink(id peer.ID) bool {
	return t.sparing != nil && (t.sparing.Contact() == id || t.sparing.Spares(id))
}

// passToWards sends each of this node's wards those of memberlist's queued messages that it has not been sent yet.
// Suspicions of other members are left out, because most are refuted.
func (t *Transport) passToWards(messages [][]byte) {
	if t.sparing == nil || len(messages) == 0 {
		return
	}
	wards := t.sparing.Wards()
	if len(wards) == 0 {
		return
	}
	messages = t.passedOn.keepNew(messages)
	for _, ward := range wards {
		name := []byte(ward.String())
		t.sendMessages(ward, slices.DeleteFunc(slices.Clone(messages), func(b []byte) bool {
			return b[0] == typeSuspect && !bytes.Contains(b, name)
		}))
	}
}

// passToContact sends a quiet node's contact those of memberlist's queued messages that name the node. All others came
// from the contact. It returns false if the node is not quiet.
func (t *Transport) passToContact(messages [][]byte) bool {
	if t.sparing == nil {
		return false
	}
	contact := t.sparing.Contact()
	if contact == "" {
		return false
	}
	name := []byte(t.net.ID().String())
	t.sendMessages(contact, slices.DeleteFunc(slices.Clone(messages), func(b []byte) bool { return !bytes.Contains(b, name) }))
	return true
}

func (t *Transport) sendMessages(to peer.ID, messages [][]byte) {
	if len(messages) > 0 {
		// An exchange of member lists makes up for a loss.
		_ = SendOnStream(t.net, to, PacketKind, t.packetSeal.Seal(nil, to, joinCompound(messages)))
	}
}

// maxSeenMessages limits a seenMessages. memberlist repeats a message only for some seconds.
const maxSeenMessages = 4096

// A seenMessages recognises the repetitions of memberlist's messages. It is safe for concurrent use.
type seenMessages struct {
	mu     sync.Mutex
	seed   maphash.Seed
	hashes map[uint64]bool
}

// keepNew returns the messages that it has not been given before.
func (s *seenMessages) keepNew(messages [][]byte) (fresh [][]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hashes == nil || len(s.hashes) >= maxSeenMessages {
		s.seed, s.hashes = maphash.MakeSeed(), make(map[uint64]bool)
	}
	for _, b := range messages {
		if h := maphash.Bytes(s.seed, b); !s.hashes[h] {
			s.hashes[h], fresh = true, append(fresh, b)
		}
	}
	return fresh
}
