package core

import "time"

// MaxAge is how long news counts after its owner sent it. News takes
// log2 N + ln N rounds to reach every member, 15 s at 300 nodes and 23 s at 10,000
// in the worst case of one datagram per round; older news is of a node that
// has become silent.
const MaxAge = 30 * time.Second

// surplusEndedTTL is how long "no longer surplus" is passed on to members that
// still have the news of the surplus.
const surplusEndedTTL = 10 * time.Second

// A belief is the content of the newest news of a member.
type peerLoad struct {
	hasEntry       bool
	sequence       uint32
	standing       Standing
	freeCores      uint16
	queuedWork     time.Duration
	sentAt         time.Duration // when the owner sent it, by this node's clock
	surplusEndedAt time.Duration // when surplus ended
	hadSurplus     bool          // settled is set
	uses           []storedUse   // at most MaxUses; their age is their own
	mark           storedMark    // likewise
}

func (b *peerLoad) isFresh(now time.Duration) bool { return b.hasEntry && now-b.sentAt < MaxAge }

func (b *peerLoad) hasSurplus(now time.Duration) bool {
	return b.standing&Surplus != 0 && b.isFresh(now)
}

func (b *peerLoad) surplusJustEnded(now time.Duration) bool {
	return b.hadSurplus && now-b.surplusEndedAt < surplusEndedTTL && b.standing&Surplus == 0 && b.isFresh(now)
}

// isNewerSequence compares sequence numbers of one incarnation as in RFC 1982, so that after a
// forged number near the end the member's own news still count.
func isNewerSequence(a, b uint32) bool { return int32(a-b) > 0 }

// acceptEntry stores an entry if it is newer than the stored one of its owner. It
// stores nothing about IDs that are not present members. Any node with the news
// key can send false entries; one lasts until its owner refutes it or MaxAge is over.
func (m *Machine) acceptEntry(e Entry) (p *peer, taken bool) {
	if e.member == m.self.shortID {
		m.refuteOwnEntry(e)
		return nil, false
	}
	p = m.roster.byShortID[e.member]
	switch {
	case p == nil || !p.state.Present():
		m.stats.EntriesUnknown++
	case e.incarnation != uint16(p.tag.Incarnation):
		m.stats.EntriesRefused++
	case e.age >= MaxAge:
		m.stats.EntriesExpired++
	case p.load.isFresh(m.now) && !isNewerSequence(e.sequence, p.load.sequence):
		m.stats.EntriesKnown++
	default:
		m.stats.EntriesTaken++
		m.storeEntry(p, e)
		return p, true
	}
	return p, false
}

// storeEntry replaces the stored news of p. Only surplus and marks that begin or end stir: news of
// all starved members keeps arriving for hours in a
// large cluster and must not keep it from becoming quiet.
func (m *Machine) storeEntry(p *peer, e Entry) {
	b := &p.load
	had, has := b.hasSurplus(m.now), e.standing&Surplus != 0
	if had && !has {
		b.hadSurplus, b.surplusEndedAt = true, m.now
	}
	changed := (b.standing^e.standing)&surplusOrStarved != 0
	b.hasEntry, b.sequence, b.standing = true, e.sequence, e.standing
	b.freeCores, b.queuedWork, b.sentAt = e.freeCores, e.queuedWork, m.now-e.age
	if had != has {
		m.speedUpNews()
	}
	if changed {
		m.emit(Changed{p.id, ChangedStanding})
	}
	slack := markTimeTolerance
	if e.age == 0 { // from the member itself
		slack = 0
	}
	m.receiveMark(markEntry{p.shortID, e.standing, e.age}, slack)
}

// refuteOwnEntry answers news about this node that it never sent, or sent before a
// restart: its own count continues above the foreign one, as memberlist's incarnations do.
func (m *Machine) refuteOwnEntry(e Entry) {
	if e.incarnation == uint16(m.self.tag.Incarnation) && isNewerSequence(e.sequence, m.news.sequence) {
		m.stats.Refuted++
		m.news.sequence = e.sequence
		m.speedUpNews()
	}
}

// countSurplusPeers counts the members with surplus by their newest news, without not, and
// stops at most.
func (m *Machine) countSurplusPeers(not *peer, most int) (n int) {
	for _, p := range m.roster.present {
		if p != not && p.load.hasSurplus(m.now) {
			if n++; n == most {
				return n
			}
		}
	}
	return n
}

// An Entry is one line of load news: how busy one member is, and the age of that
// figure.
type Entry struct {
	member      shortID
	incarnation uint16 // the low bits; the whole is in the member's signed tag
	sequence    uint32 // counts the news of an incarnation; compared as in RFC 1982
	standing    Standing
	freeCores   uint16
	queuedWork  time.Duration // in units of queuedUnit, rounded down
	age         time.Duration // in units of ageUnit, rounded down
}

// MaxDatagramLen bounds a datagram of news before it is sealed, in bytes.
const MaxDatagramLen = 512

// freshestPeers keeps the peers with the youngest beliefs, at most cap(list), youngest
// first.
type freshestPeers struct{ list []*peer }

func (f *freshestPeers) add(p *peer) {
	i := len(f.list)
	for i > 0 && p.load.sentAt > f.list[i-1].load.sentAt {
		i--
	}
	switch {
	case i == cap(f.list):
		return
	case len(f.list) < cap(f.list):
		f.list = append(f.list, nil)
	}
	copy(f.list[i+1:], f.list[i:])
	f.list[i] = p
}

// entriesFor returns the entries that are useful to the receiver: members with surplus,
// with surplus that has ended, and starved ones.
func (m *Machine) entriesFor(to *peer) []Entry {
	var store [maxSurplusEntries + maxSurplusEndedEntries + maxStarvedEntries]*peer
	surplus := freshestPeers{store[0:0:maxSurplusEntries]}
	settled := freshestPeers{store[maxSurplusEntries : maxSurplusEntries : maxSurplusEntries+maxSurplusEndedEntries]}
	starved := freshestPeers{store[maxSurplusEntries+maxSurplusEndedEntries : maxSurplusEntries+maxSurplusEndedEntries]}
	for _, p := range m.roster.present {
		switch b := &p.load; {
		case p == to || !b.isFresh(m.now):
		case b.hasSurplus(m.now):
			surplus.add(p)
		case b.surplusJustEnded(m.now):
			settled.add(p)
		case b.standing&Starved != 0:
			starved.add(p)
		}
	}
	var entries []Entry
	for _, some := range []freshestPeers{surplus, settled, starved} {
		for _, p := range some.list {
			entries = append(entries, m.entryOf(p))
		}
	}
	return entries
}

func (m *Machine) entryOf(p *peer) Entry {
	b := &p.load
	return Entry{
		member: p.shortID, incarnation: uint16(p.tag.Incarnation), sequence: b.sequence,
		standing: b.standing, freeCores: b.freeCores, queuedWork: b.queuedWork, age: m.now - b.sentAt,
	}
}
