package transport

import (
	"encoding/binary"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/libp2p/go-libp2p/core/peer"
)

// probeHistoryLen is how many sent probes are remembered. A node sends a few per second, for itself and on behalf of
// other members. An answer that arrives after this many further probes is too late to count.
const probeHistoryLen = 256

// probeHistory maps the sequence numbers of recent probes to their targets, because an answer contains only the number
// and not its sender. The first answer to a recent number cannot be a replay.
type probeHistory struct {
	mu   sync.Mutex
	ring [probeHistoryLen]probe
	next int
}

type probe struct {
	seq                    uint32
	to                     peer.ID // the member that was probed; "" if this entry of the history was never used
	sentAt                 time.Time
	isPending              bool          // no answer to the probe has arrived yet
	indirectProbeRequested bool          // other members were asked to probe too, and may have relayed the answer
	answered               chan struct{} // closed when the first answer to the probe arrives
}

func (p *probeHistory) add(now time.Time, to peer.ID, seqs []uint32) {
	if len(seqs) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, seq := range seqs {
		p.ring[p.next] = probe{seq: seq, to: to, sentAt: now, isPending: true, answered: make(chan struct{})}
		p.next = (p.next + 1) % probeHistoryLen
	}
}

// findLatest returns the most recent probe for which match returns true. It calls match with the lock held, so match
// may change the probe.
func (p *probeHistory) findLatest(match func(*probe) bool) (probe, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for back := 1; back <= probeHistoryLen; back++ {
		if x := &p.ring[(p.next-back+probeHistoryLen)%probeHistoryLen]; x.to != "" && match(x) {
			return *x, true
		}
	}
	return probe{}, false
}

// sentSince returns the sequence numbers of the probes that were sent after since, whether answered or not.
func (p *probeHistory) sentSince(since time.Time) (seqs []uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, x := range p.ring {
		if x.sentAt.After(since) {
			seqs = append(seqs, x.seq)
		}
	}
	return seqs
}

// markAnswered records the answer to a probe and returns the probe. It returns false if the probe is unknown or was
// answered before.
func (p *probeHistory) markAnswered(seq uint32) (probe, bool) {
	return p.findLatest(func(x *probe) bool {
		if x.seq != seq || !x.isPending {
			return false
		}
		x.isPending = false
		close(x.answered)
		return true
	})
}

// markIndirectProbe records that other members have been asked to repeat a probe.
func (p *probeHistory) markIndirectProbe(seq uint32) {
	p.findLatest(func(x *probe) bool {
		x.indirectProbeRequested = x.indirectProbeRequested || x.seq == seq
		return x.seq == seq
	})
}

// Remind sends a member the newer version (tag) of the member's own description that this node knows, when the member
// announces an older one. memberlist would not do that, because it forgets the tags of members that have been gone for
// a while. The packet is an announcement of that member with the lowest possible incarnation. It changes nothing in the
// member's memberlist, which still passes it to the Alive delegate. The argument versions holds the protocol versions
// of memberlist and Serf. Remind may be called concurrently.
func (t *Transport) Remind(to peer.ID, meta []byte, versions [6]byte) error {
	_, err := t.WriteToAddress(aliveMessage(to, 0, meta, versions), memberlist.Address{Name: to.String()})
	return err
}

// aliveMessage returns memberlist's announcement of a member.
func aliveMessage(id peer.ID, incarnation uint32, meta []byte, versions [6]byte) []byte {
	b := []byte{typeAlive, 0x80 | 6}
	b = binary.BigEndian.AppendUint32(append(appendMsgpackKey(b, "Incarnation"), 0xce), incarnation)
	b = appendMsgpackRaw16(appendMsgpackKey(b, "Node"), []byte(id.String()))
	b = appendMsgpackRaw16(appendMsgpackKey(b, "Addr"), IP(id))
	b = binary.BigEndian.AppendUint16(append(appendMsgpackKey(b, "Port"), 0xcd), Port)
	b = appendMsgpackRaw16(appendMsgpackKey(b, "Meta"), meta)
	return appendMsgpackRaw16(appendMsgpackKey(b, "Vsn"), versions[:])
}

// CountFrom makes memberlist continue this node's incarnations, the version numbers of its state, above the given one.
// memberlist starts at 1 in each process, and members ignore an announcement that is not above the last one that they
// saw. A node that left and started again would therefore stay departed at every member that does not prompt it to
// refute. memberlist raises its incarnation only to refute a claim, so CountFrom injects a suspicion of this node.
func (t *Transport) CountFrom(incarnation uint32) {
	t.injectClaim(typeSuspect, t.net.ID(), incarnation)
}

// DeclareFailed makes memberlist treat a member as failed at once, and tell the other members. It has no effect if the
// member has passed the given incarnation, and a live member refutes it.
func (t *Transport) DeclareFailed(member peer.ID, incarnation uint32) {
	t.injectClaim(typeDead, member, incarnation)
}

// injectClaim passes memberlist a message in which this node claims that a member is suspect or dead.
func (t *Transport) injectClaim(messageType byte, member peer.ID, incarnation uint32) {
	self := t.net.ID().String()
	b := []byte{messageType, 0x80 | 3}
	b = binary.BigEndian.AppendUint32(append(appendMsgpackKey(b, "Incarnation"), 0xce), min(incarnation, maxSuspectIncarnation))
	b = appendMsgpackRaw16(appendMsgpackKey(b, "Node"), []byte(member.String()))
	b = appendMsgpackRaw16(appendMsgpackKey(b, "From"), []byte(self))
	select {
	case t.packets <- &memberlist.Packet{Buf: b, From: peerAddr(self), Timestamp: time.Now()}:
	case <-t.ctx.Done():
	}
}

func appendMsgpackKey(b []byte, key string) []byte {
	return append(append(b, 0xa0|byte(len(key))), key...)
}

// appendMsgpackRaw16 appends value in the "raw 16" format of the old msgpack specification, which memberlist uses.
func appendMsgpackRaw16(b, value []byte) []byte {
	return append(binary.BigEndian.AppendUint16(append(b, 0xda), uint16(len(value))), value...)
}
