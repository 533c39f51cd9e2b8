package core

import (
	"encoding/binary"
	"fmt"
	"time"
)

// This file spreads which members are cordoned, and which are the home of jobs. Load news does not suffice: a member without surplus tells only one other at a time how it is,
// so in a cluster of 30 half of them do not know it. Marks follow the uses in a datagram, as many as it has room for, and only while there are any.
//
// A mark that has ended is passed on, too, for as long as others may believe it.

const (
	markBits = Cordoned | Working
	// markTTL is how long a mark counts after its owner sent it.
	markTTL = 5 * time.Minute
	// maxMarksPerDatagram bounds the marks in a datagram. When there are more, they take turns.
	maxMarksPerDatagram = 24
	markLen             = 8 + 1 + 2
	// markTimeTolerance is by how much the time of a mark may be wrong, because nodes round its age and do not count its way.
	markTimeTolerance = 200 * time.Millisecond
)

// A mark is one in a datagram.
type markEntry struct {
	member   shortID
	standing Standing
	age      time.Duration
}

// A storedMark is the latest of a member.
type storedMark struct {
	isKnown    bool
	standing   Standing
	sentAt     time.Duration // when the owner sent it
	clearedAt  time.Duration // when standing became zero
	wasCleared bool          // it was not zero before
}

// shouldForward reports whether others should have it.
func (b *storedMark) shouldForward(now time.Duration) bool {
	return b.isKnown && now-b.sentAt < markTTL && (b.standing != 0 || b.wasCleared && now-b.clearedAt < markTTL)
}

// marks returns what is known of a member's marks.
func (p *peer) marks(now time.Duration) Standing {
	if b := &p.load.mark; b.isKnown && now-b.sentAt < markTTL {
		return b.standing
	}
	return 0
}

// receiveMark takes a mark that is later than the stored one of its member by more than slack.
func (m *Machine) receiveMark(k markEntry, slack time.Duration) {
	p := m.roster.byShortID[k.member]
	if p == nil || !p.state.Present() || k.age >= markTTL {
		return
	}
	b, issued, before := &p.load.mark, m.now-k.age, p.marks(m.now)
	if b.isKnown && issued <= b.sentAt+slack {
		return
	}
	b.isKnown, b.sentAt = true, issued
	if b.standing = k.standing & markBits; b.standing == before {
		return
	}
	if b.standing == 0 {
		b.wasCleared, b.clearedAt = true, m.now
	}
	m.speedUpNews() // others learn it sooner
	m.emit(Changed{p.id, ChangedStanding})
}

// marksFor returns the marks of a datagram to a peer that has room for some bytes. Members of the first release refuse such datagrams.
func (m *Machine) marksFor(to *peer, room int) (marks []markEntry) {
	most := min(maxMarksPerDatagram, (room-2)/markLen)
	if to.record == nil || to.record.Stealing == (VersionRange{}) || most <= 0 {
		return nil
	}
	all := m.roster.present
	for k, first := 0, m.rand.IntN(len(all)); k < len(all) && len(marks) < most; k++ {
		if p := all[(first+k)%len(all)]; p != to && p.load.mark.shouldForward(m.now) {
			marks = append(marks, markEntry{p.shortID, p.load.mark.standing, m.now - p.load.mark.sentAt})
		}
	}
	return marks
}

func appendMarks(b []byte, marks []markEntry) []byte {
	b = append(b, byte(len(marks)))
	for _, k := range marks {
		b = binary.BigEndian.AppendUint64(b, uint64(k.member))
		b = append(b, byte(k.standing))
		b = binary.BigEndian.AppendUint16(b, packAge(k.age))
	}
	return b
}

// decodeMarks reads what follows the uses of a datagram. Gauges may follow.
func decodeMarks(b []byte) (marks []markEntry, rest []byte, err error) {
	if len(b) == 0 {
		return nil, nil, nil
	}
	n := int(b[0])
	if b = b[1:]; len(b) < n*markLen {
		return nil, nil, fmt.Errorf("%w: the packet declares a list of %d items, but has only %d bytes left", ErrNews, n, len(b))
	}
	for ; n > 0; n-- {
		marks = append(marks, markEntry{shortID(binary.BigEndian.Uint64(b)), Standing(b[8]), time.Duration(binary.BigEndian.Uint16(b[9:])) * ageUnit})
		b = b[markLen:]
	}
	return marks, b, nil
}
