package core

import (
	"slices"
	"time"
)

// A member sends its own record to each other member, in one datagram and without a connection. Otherwise every member
// would have to fetch the record of each newcomer, from peers that do not have it yet either.
//
// A node sends its record to all members when the record changes, and to a single member when it has had to fetch that
// member's first record. So a newcomer fetches all records from the member that it joined through, and then introduces
// itself to their owners. An introduction is not acknowledged or repeated: a member that misses it fetches the record.
const (
	// MaxIntroductionLen is the length of the longest record that fits into a datagram, in bytes. Longer ones are only fetched.
	MaxIntroductionLen = 1199 - SealLen

	// A node sends introduceAtOnce introductions every introduceEvery, so 10,000 members have them after 16 seconds.
	introduceAtOnce = 64
	introduceEvery  = 100 * time.Millisecond

	// maxEarly bounds the records that wait for their tags. The oldest one makes room.
	maxEarly = 256
)

// introductions holds the introductions that this node has yet to send, and those that arrived too early.
type introductions struct {
	queue []*peer       // members that are to get this node's record
	due   time.Duration // when the next ones are sent, or Never
	early []earlyRecord // records that no known tag names yet, the oldest first
}

type earlyRecord struct {
	hash    Hash
	encoded []byte
}

// A pendingIntroduction says what a member in the queue is to get.
type pendingIntroduction uint8

const (
	notQueued pendingIntroduction = iota
	recordOnly
	tagAndRecord
)

// introduceTo queues an introduction for a member.
func (m *Machine) introduceTo(p *peer, what pendingIntroduction) {
	in := &m.introductions
	if p.introduction == notQueued {
		in.queue = append(in.queue, p)
	}
	p.introduction = max(p.introduction, what)
	in.due = min(in.due, m.now+introduceEvery/10) // lets a batch form
}

func (m *Machine) introduceIfDue() {
	in := &m.introductions
	if m.now < in.due {
		return
	}
	batch := in.queue[:min(len(in.queue), introduceAtOnce)]
	record := m.self.encoded
	if len(record) > MaxIntroductionLen {
		record = nil
	}
	for _, p := range batch {
		if p.state.Present() {
			m.do(Introduce{To: p.id, Encoded: record, Announce: p.introduction == tagAndRecord})
		}
		p.introduction = notQueued
	}
	if in.queue, in.due = in.queue[len(batch):], m.now+introduceEvery; len(in.queue) == 0 {
		in.queue, in.due = nil, Never
	}
}

// introduced takes a record that its owner has sent, or keeps it until the tag that names it arrives.
func (m *Machine) introduced(encoded []byte) {
	r, err := DecodeRecord(encoded)
	if err != nil || len(encoded) > MaxIntroductionLen {
		m.stats.RecordsRefused++
		return
	}
	hash, in := HashOf(encoded), &m.introductions
	switch p := m.roster.byID[r.ID]; {
	case p != nil && p.state.Present() && p.tag.Hash == hash:
		m.takeRecord(encoded) // unless it has been fetched already
	case in.findEarly(hash) < 0:
		if len(in.early) == maxEarly {
			in.early = slices.Delete(in.early, 0, 1)
		}
		in.early = append(in.early, earlyRecord{hash, encoded})
	}
}

// takeEarlyRecord gives a member the record that its tag names, if that has arrived before the tag.
func (m *Machine) takeEarlyRecord(p *peer) {
	in := &m.introductions
	if i := in.findEarly(p.tag.Hash); i >= 0 {
		encoded := in.early[i].encoded
		in.early = slices.Delete(in.early, i, i+1)
		m.takeRecord(encoded)
	}
}

func (in *introductions) findEarly(hash Hash) int {
	return slices.IndexFunc(in.early, func(e earlyRecord) bool { return e.hash == hash })
}
