package transport

import (
	"encoding/binary"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
)

// memberlist makes every node repeat every announcement 4·⌈log10(N+1)⌉ times, and a newcomer repeats those of all members.
// While many nodes join, that takes more CPU time than everything else together, and refutations wait behind it.
//
// So a newcomer sends its announcement straight to each member, alone in a packet, and nodes do not repeat an announcement
// that they got from its owner. Nor does the newcomer repeat its own, or those in the first member list that it receives.
// A member that the newcomer does not reach notices that its digest differs, and asks for a member list. A newcomer of an
// earlier release repeats its own announcement, which then spreads as usual. Suspicions, refutations and failures are
// always repeated.

// maxMembersRepeatAll is the number of members up to which a node repeats all announcements, because that costs little.
const maxMembersRepeatAll = 16

// announcements holds this node's own announcement, and those that it does not repeat. It is safe for concurrent use.
type announcements struct {
	mu              sync.Mutex
	own             Passing           // as it was in the last member list that this node sent; zero before that
	hasReceivedList bool              // this node has received a member list
	suppressed      map[string]uint32 // by name, the incarnation that is not repeated; at most MaxMembers
}

// Introduce sends a member this node's announcement. versions are the six that memberlist and Serf announce. It does
// nothing before this node has exchanged its member list with anyone. It does not block, calls none of the functions of
// Config, and may be called concurrently.
func (t *Transport) Introduce(to peer.ID, versions [6]byte) {
	t.announcements.mu.Lock()
	own := t.announcements.own
	t.announcements.mu.Unlock()
	if own.Kind == Alive {
		b := aliveMessage(t.net.ID(), own.Incarnation, []byte(own.Meta), versions)
		_ = t.net.SendPacket(to, PacketKind, t.packetSeal.Seal(nil, to, b)) // a member that misses it learns by gossip or by a sync
	}
}

// noteSentList takes this node's announcement from the member list that memberlist sends, which is the only place where
// memberlist reveals its incarnation.
func (a *announcements) noteSentList(self string, list []byte) {
	var s messageInfo
	if checkFrame(list, &s) != nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, p := range s.stateMessages {
		if p.Node == self {
			a.own = p
		}
	}
}

// noteReceivedList records a member list, which this node has either asked for or been offered.
func (a *announcements) noteReceivedList(list []Passing, asked bool) {
	a.mu.Lock()
	first, own := !a.hasReceivedList, a.own
	a.hasReceivedList = true
	a.mu.Unlock()
	switch {
	case first && asked: // these members know each other, and this node is about to introduce itself to them
		a.suppress(append(slices.Clip(list), own))
	case !asked: // the sender introduces itself to the members that are new to it
		if i := slices.IndexFunc(list, func(p Passing) bool { return p.Itself }); i >= 0 {
			a.suppress(list[i : i+1])
		}
	}
}

// suppress records that the announcements among some messages need not be repeated.
func (a *announcements) suppress(messages []Passing) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, p := range messages {
		if a.suppressed == nil || len(a.suppressed) >= MaxMembers {
			a.suppressed = make(map[string]uint32)
		}
		if p.Kind == Alive && p.Incarnation > a.suppressed[p.Node] {
			a.suppressed[p.Node] = p.Incarnation
		}
	}
}

// isSuppressed reports whether a message is an announcement that is not repeated.
func (a *announcements) isSuppressed(p Passing) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return p.Kind == Alive && len(a.suppressed) > maxMembersRepeatAll && a.suppressed[p.Node] == p.Incarnation
}

// dropSuppressed returns the messages that are worth sending.
func (a *announcements) dropSuppressed(messages [][]byte) (kept [][]byte) {
	for _, b := range messages {
		var s messageInfo
		if b[0] != typeAlive || checkMessage(b, &s) != nil || !a.isSuppressed(s.stateMessages[0]) {
			kept = append(kept, b)
		}
	}
	return kept
}

// splitCompound returns the messages in a packet that memberlist has made, or that has been checked.
func splitCompound(b []byte) (messages [][]byte) {
	if len(b) < 2 || b[0] != typeCompound {
		return [][]byte{b}
	}
	n := int(b[1])
	lengths, rest := b[2:2+2*n], b[2+2*n:]
	for i := range n {
		length := binary.BigEndian.Uint16(lengths[2*i:])
		messages, rest = append(messages, rest[:length]), rest[length:]
	}
	return messages
}

// joinCompound returns a packet with some messages.
func joinCompound(messages [][]byte) []byte {
	b := []byte{typeCompound, byte(len(messages))}
	for _, m := range messages {
		b = binary.BigEndian.AppendUint16(b, uint16(len(m)))
	}
	for _, m := range messages {
		b = append(b, m...)
	}
	return b
}
