package core

import (
	"slices"
	"time"
)

// In an introduction, a member sends its own record to another member, in one datagram and without a connection.
// Otherwise every member would have to fetch the record of each newcomer, from peers that do not have it yet either.
//
// A node sends its record to all members when the record changes, and to a single member when it has had to fetch that
// member's first record. So a newcomer fetches all records from the member that it joined through, and then introduces
// itself to the members that they describe. An introduction is not acknowledged or repeated: a member that misses it
// fetches the record.
const (
	// MaxIntroductionLen is the length of the longest record that fits into a datagram, in bytes. A member does not
	// send a longer record unasked; the other members fetch it.
	MaxIntroductionLen = 1199 - SealLen

	// A node sends its own record to introductionBatchSize members every introductionInterval, so it reaches 10,000
	// members in 16 seconds.
	introductionBatchSize = 64
	introductionInterval  = 100 * time.Millisecond

	// maxEarlyRecords limits the stored records that have arrived before their signed hashes (tags). At the limit, the
	// oldest record is dropped.
	maxEarlyRecords = 256
)

// introductions holds the members to which this node has yet to send its own record, and the received records that
// cannot be checked because their signed hashes (tags) have not arrived yet.
type introductions struct {
	queue        []*peer       // members that are to get this node's record
	sendAt       time.Duration // when the record is sent to the next batch of members in queue, or Never
	earlyRecords []earlyRecord // records that match no known signed hash (Tag) yet, oldest first
}

type earlyRecord struct {
	hash    Hash
	encoded []byte
}

// A pendingIntroduction says what this node has yet to send to a member: nothing, its record, or both its record and
// the record's signed hash (Tag).
type pendingIntroduction uint8

const (
	notQueued pendingIntroduction = iota
	recordOnly
	tagAndRecord
)

// queueIntroduction queues the sending of this node's own record to a member.
func (m *Machine) queueIntroduction(p *peer, what pendingIntroduction) {
	in := &m.introductions
	if p.introduction == notQueued {
		in.queue = append(in.queue, p)
	}
	p.introduction = max(p.introduction, what)
	in.sendAt = min(in.sendAt, m.now+introductionInterval/10) // a short delay lets a batch form
}

func (m *Machine) introduceIfDue() {
	in := &m.introductions
	if m.now < in.sendAt {
		return
	}
	batch := in.queue[:min(len(in.queue), introductionBatchSize)]
	record := m.self.encodedRecord
	if len(record) > MaxIntroductionLen {
		record = nil
	}
	for _, p := range batch {
		// A quiet node sends all members its changed record, so that none has to dial it for that.
		if p.state.Present() && (!m.spares(p) || m.IsQuiet() && p.introduction == recordOnly) {
			m.emit(Introduce{To: p.id, Encoded: record, Announce: p.introduction == tagAndRecord})
		}
		p.introduction = notQueued
	}
	if in.queue, in.sendAt = in.queue[len(batch):], m.now+introductionInterval; len(in.queue) == 0 {
		in.queue, in.sendAt = nil, Never
	}
}

// handleSelfSentRecord stores a record that a member sent about itself. If the record's signed hash (tag) has not arrived
// yet, it sets the record aside until then.
func (m *Machine) handleSelfSentRecord(encoded []byte) {
	r, err := DecodeRecord(encoded)
	if err != nil || len(encoded) > MaxIntroductionLen {
		m.stats.RecordsRefused++
		return
	}
	hash, in := HashOf(encoded), &m.introductions
	switch p := m.roster.byID[r.ID]; {
	case p != nil && p.state.Present() && p.tag.Hash == hash:
		m.acceptRecord(encoded) // does nothing if the record has been fetched already
	case in.earlyRecordIndex(hash) < 0:
		if len(in.earlyRecords) == maxEarlyRecords {
			in.earlyRecords = slices.Delete(in.earlyRecords, 0, 1)
		}
		in.earlyRecords = append(in.earlyRecords, earlyRecord{hash, encoded})
	}
}

// acceptEarlyRecord stores the record that matches p's signed hash (tag), if that record arrived before the tag.
func (m *Machine) acceptEarlyRecord(p *peer) {
	in := &m.introductions
	if i := in.earlyRecordIndex(p.tag.Hash); i >= 0 {
		encoded := in.earlyRecords[i].encoded
		in.earlyRecords = slices.Delete(in.earlyRecords, i, i+1)
		m.acceptRecord(encoded)
	}
}

func (in *introductions) earlyRecordIndex(hash Hash) int {
	return slices.IndexFunc(in.earlyRecords, func(e earlyRecord) bool { return e.hash == hash })
}
