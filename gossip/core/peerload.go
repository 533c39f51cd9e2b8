package core

import "time"

// MaxAge is how long a load report (news) stays valid after the member that it describes sent it. News takes log2 N +
// ln N rounds to reach every member: 15 s at 300 nodes and 23 s at 10,000, in the worst case of one datagram per round.
// Older news comes from a node that has fallen silent.
const MaxAge = 30 * time.Second

// surplusEndedTTL is how long a node forwards the news that a member no longer has surplus tasks, to correct the
// members that still list the surplus.
const surplusEndedTTL = 10 * time.Second

// A peerLoad holds the latest load report about one member.
type peerLoad struct {
	hasEntry       bool
	sequence       uint32
	standing       Standing
	freeCores      uint16
	queuedWork     time.Duration
	sentAt         time.Duration    // when the member sent the load report, by this node's clock
	surplusEndedAt time.Duration    // when the member last stopped having spare tasks for thieves
	hadSurplus     bool             // surplusEndedAt is valid
	quotaUses      []storedQuotaUse // the member's use of up to MaxUses quotas; each expires on its own
	mark           storedStatusMark // the member's Cordoned and Working bits, which expire on their own
}

func (b *peerLoad) isFresh(now time.Duration) bool { return b.hasEntry && now-b.sentAt < MaxAge }

func (b *peerLoad) hasSurplus(now time.Duration) bool {
	return b.standing&Surplus != 0 && b.isFresh(now)
}

func (b *peerLoad) surplusJustEnded(now time.Duration) bool {
	return b.hadSurplus && now-b.surplusEndedAt < surplusEndedTTL && b.standing&Surplus == 0 && b.isFresh(now)
}

// isNewerSequence reports whether a is later than b, for sequence numbers from the same start of a member. It uses
// serial number arithmetic (RFC 1982), so that a forged number near the maximum cannot block the member's real load
// reports.
func isNewerSequence(a, b uint32) bool { return int32(a-b) > 0 }

// acceptLoadEntry stores a load entry if it is newer than the one stored for that member. It ignores entries about nodes
// that are not present members. Any node with the cluster's key can send a false entry, which lasts until the affected
// member refutes it or MaxAge has passed.
func (m *Machine) acceptLoadEntry(e Entry) (p *peer, taken bool) {
	if e.member == m.self.shortID {
		m.refuteOwnLoadEntry(e)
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
		m.storeLoadEntry(p, e)
		return p, true
	}
	return p, false
}

// storeLoadEntry replaces the stored load of p. It makes this node send load reports more often only when p begins or
// ceases to have spare tasks, to be cordoned, or to be the home node of jobs. In a large cluster, reports of idle
// members keep arriving for hours, and must not keep the cluster at the higher rate.
func (m *Machine) storeLoadEntry(p *peer, e Entry) {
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
	slack := statusMarkTimeTolerance
	if e.age == 0 { // the entry came directly from the member
		slack = 0
	}
	m.receiveStatusMark(statusMarkEntry{p.shortID, e.standing, e.age}, slack)
}

// refuteOwnLoadEntry handles a load report (entry) about this node that the node never sent, or sent before a restart. The
// node continues its sequence numbers above that entry's, as memberlist does with incarnations.
func (m *Machine) refuteOwnLoadEntry(e Entry) {
	if e.incarnation == uint16(m.self.tag.Incarnation) && isNewerSequence(e.sequence, m.news.sequence) {
		m.stats.Refuted++
		m.news.sequence = e.sequence
		m.speedUpNews()
	}
}

// countSurplusPeers counts the members that have spare tasks according to their latest load reports. The argument not
// is a peer to skip, and most is the count at which to stop.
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

// An Entry is the load report of one member. It says how busy the member is, and how old that information is.
type Entry struct {
	member      shortID
	incarnation uint16 // the low 16 bits of the member's start number
	sequence    uint32 // numbers the member's reports since its start; compared as in RFC 1982
	standing    Standing
	freeCores   uint16
	queuedWork  time.Duration // the core time of the member's waiting tasks; rounded down to queuedWorkUnit
	age         time.Duration // the time since the member sent the report; rounded down to ageUnit
}

// MaxDatagramLen is the maximum size of a datagram of load reports before encryption, in bytes.
const MaxDatagramLen = 512

// freshestPeers collects the peers with the most recent load news, newest first. It holds at most cap(list) peers.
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

// loadEntriesFor returns the load entries to forward to a peer: the freshest ones of members that have surplus tasks,
// members that had some until recently, and members with free cores but no tasks.
func (m *Machine) loadEntriesFor(to *peer) []Entry {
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
			entries = append(entries, m.loadEntryOf(p))
		}
	}
	return entries
}

func (m *Machine) loadEntryOf(p *peer) Entry {
	b := &p.load
	return Entry{
		member: p.shortID, incarnation: uint16(p.tag.Incarnation), sequence: b.sequence,
		standing: b.standing, freeCores: b.freeCores, queuedWork: b.queuedWork, age: m.now - b.sentAt,
	}
}
