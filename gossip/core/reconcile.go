package core

import (
	"crypto/sha256"
	"encoding/binary"
	"time"
)

// When views are reconciled. Digests travel with the news. They differ for some seconds
// after every change, until Serf's gossip has spread it; a lasting difference is a
// message that gossip lost. A sync is for the one node that every datagram
// contradicts, not for the members that get a datagram from it now and then, so a single agreement
// starts the wait anew. The cost of a sync grows with the members, and so does
// the interval between two; while they do not help, it doubles.
//
// While members keep joining, digests never agree and a sync is soon out of date. So a node whose view keeps changing
// postpones syncs, for up to maxSyncDeferral. In return it may sync once without the usual waits, as soon as its view has
// been stable for SettleTime and still differs.
const (
	DigestPatience      = 5 * time.Second // without any digest that agrees
	SettleTime          = 3 * time.Second // without a change of this node's view
	maxSyncDeferral     = 45 * time.Second
	minDigestMismatches = 2 // datagrams that disagree, at least

	SyncGap          = 10 * time.Second      // between two syncs of one node, at least
	SyncGapEach      = 50 * time.Millisecond // added for each member
	SyncTimeout      = 30 * time.Second      // for one that never ends
	maxSyncDoublings = 5                     // doublings

	// Silence is how long a node with present members waits for a datagram before it asks
	// one of them. On average it gets one every QuietInterval. Its own
	// datagrams may be refused, or others send theirs to an old address.
	Silence = 20 * QuietInterval
)

// syncState is the history of digests since the last agreement.
type syncState struct {
	mismatches       int           // datagrams that disagreed since the last that agreed
	firstMismatchAt  time.Duration // of the first of them
	notBefore        time.Duration // not before
	doublings        int           // doublings of the gap, since the last agreement
	nextSyncDelay    time.Duration // after the sync that is under way
	lastNewsAt       time.Duration // of the last datagram, or when the first member came
	firstMemberAt    time.Duration // when the first member came
	digestHasMatched bool          // some digest has agreed since met
	syncPeer         ID            // the sync that is under way, or empty

	membersChanged bool          // the view has changed since the last agreement or sync
	firstChange    time.Duration // the first of those changes
	lastChange     time.Duration

	unknownProber      ID            // a node that has probed this one and has not become a member since, or empty
	unknownProberSince time.Duration // the time of that probe
}

func (m *Machine) compareDigest(from *peer, theirs uint64) {
	r := &m.sync
	if theirs == m.Digest() {
		m.stats.DigestsEqual++
		r.mismatches, r.doublings, r.digestHasMatched = 0, 0, true
		r.membersChanged = false
		return
	}
	m.stats.DigestsDiffered++
	m.speedUpNews()
	if r.mismatches++; r.mismatches == 1 {
		r.firstMismatchAt = m.now
	}
	settled := r.membersChanged && r.syncPeer == "" && m.now-r.lastChange >= SettleTime
	if r.mismatches >= minDigestMismatches && (settled || m.now-r.firstMismatchAt >= DigestPatience && r.maySync(m.now)) {
		m.syncWith(from.id)
	}
}

// noteMemberChange records that a member has come, gone, or announced another tag.
func (r *syncState) noteMemberChange(now time.Duration) {
	if !r.membersChanged {
		r.membersChanged, r.firstChange = true, now
	}
	r.lastChange = now
}

// maySync reports whether the pause after the last sync is over, and the view is not in the middle of changing.
func (r *syncState) maySync(now time.Duration) bool { return now >= r.notBefore && !r.isChanging(now) }

// isChanging reports whether the view has changed a moment ago, and has not been doing so for too long.
func (r *syncState) isChanging(now time.Duration) bool {
	return r.membersChanged && now-r.lastChange < SettleTime && now-r.firstChange < maxSyncDeferral
}

// noteFirstMember starts the waits of a node that had no present member.
func (r *syncState) noteFirstMember(now time.Duration) {
	r.lastNewsAt, r.firstMemberAt, r.digestHasMatched = now, now, false
}

// syncIfIsolated starts a sync if no datagram arrives, or if no digest has agreed
// yet. A node that has just started may have received one member in passing and no
// other. Then it refuses the others as strangers, and they refuse its datagrams as
// old, because they still have its previous incarnation.
func (m *Machine) syncIfIsolated() {
	r := &m.sync
	silent, lost := m.now-r.lastNewsAt >= Silence, !r.digestHasMatched && m.now-r.firstMemberAt >= DigestPatience
	if (silent || lost) && r.maySync(m.now) {
		m.syncWith(m.randomPeer().id)
	}
}

// handleProbed starts a sync with a node that lists this one as a member but is missing from this node's own list. Digests cannot
// reveal that difference, because the news of strangers is refused. It arises when a node restarts without its address
// book before its failure is detected: the others keep probing it, get answers, and see no reason to join it again.
//
// A new member often sends its first probe before gossip has announced it, so a node that has other members gives gossip
// DigestPatience to do that. A node without members cannot expect any gossip and syncs at once.
func (m *Machine) handleProbed(by ID) {
	if p := m.roster.byID[by]; by == m.self.id || p != nil && p.state.Present() {
		return
	}
	r := &m.sync
	if r.unknownProber == "" {
		r.unknownProber, r.unknownProberSince = by, m.now
	}
	alone := len(m.roster.present) == 0
	if m.now >= r.notBefore && (alone || m.now-r.unknownProberSince >= DigestPatience) {
		r.unknownProber = ""
		m.syncWith(by)
	}
}

// notePresent records that a node has become a present member, so that its earlier probe needs no sync.
func (r *syncState) notePresent(id ID) {
	if r.unknownProber == id {
		r.unknownProber = ""
	}
}

func (m *Machine) syncWith(id ID) {
	r := &m.sync
	r.syncPeer = id
	r.nextSyncDelay = m.jitter((SyncGap+SyncGapEach*time.Duration(m.Present()))<<r.doublings, 25)
	r.doublings = min(r.doublings+1, maxSyncDoublings)
	r.notBefore = m.now + max(r.nextSyncDelay, SyncTimeout)
	r.mismatches, r.membersChanged = 0, false
	m.stats.Syncs++
	m.emit(Sync{With: id})
}

// handleSyncEnded allows the next sync after its gap, instead of after SyncTimeout.
func (m *Machine) handleSyncEnded(with ID) {
	r := &m.sync
	if r.syncPeer == "" || r.syncPeer != with {
		return
	}
	r.syncPeer = ""
	r.notBefore = min(r.notBefore, m.now+r.nextSyncDelay)
}

// digest is a hash of the present members with their tags. It does not depend on the order
// of events: each member's hash is mixed in by exclusive or, and out the same way.
// A member can make digests differ at will, which Sync's limits bound.
type digest uint64

// toggle mixes a member with a tag in, or out if it is in.
func (d *digest) toggle(id ID, t Tag) {
	b := append([]byte("filch digest 1\x00"), id...)
	b = binary.BigEndian.AppendUint64(b, t.Incarnation)
	b = binary.BigEndian.AppendUint64(b, t.Sequence)
	b = append(b, t.Hash[:]...)
	sum := sha256.Sum256(b)
	*d ^= digest(binary.BigEndian.Uint64(sum[:8]))
}

// Digest returns a hash of the present members with their tags: equal views have equal digests,
// and different ones differ, but for collisions of 2^-64.
func (m *Machine) Digest() uint64 { return uint64(m.digest) }
