package core

import (
	"crypto/sha256"
	"encoding/binary"
	"time"
)

// These constants set when a node syncs, which means that it exchanges its whole member list with a peer. Every
// datagram of load reports carries a hash (digest) of its sender's member list. Digests differ for a few seconds after
// every change, until Serf's gossip has spread it, so only a lasting difference shows that a gossip message was lost.
// The node that should sync is the one that disagrees with every datagram, not the members that occasionally hear from
// it. So a single matching digest restarts the wait. A sync costs more in a larger cluster, so the interval between
// syncs grows with the number of members, and it doubles while syncs do not help.
//
// While members keep joining, digests never agree and a sync is soon out of date. So a node whose member list keeps
// changing postpones syncs, for up to maxSyncDeferral. In return it may sync once without the usual waits, as soon as
// its list has been stable for SettleTime and still differs. Its peer may have missed the same member, so the first such
// sync can be repeated after DigestPatience.
const (
	// DigestPatience is how long the hash of this node's member list must differ from those that its peers send before
	// the node exchanges the whole list with a peer (a sync).
	DigestPatience  = 5 * time.Second
	SettleTime      = 3 * time.Second // the time without changes after which the member list is stable
	maxSyncDeferral = 45 * time.Second
	// minDigestMismatches is how many datagrams must carry a different hash of the member list before a node exchanges
	// the whole list.
	minDigestMismatches = 2

	SyncGap                 = 10 * time.Second      // the base interval between a node's exchanges of its member list
	SyncGapEach             = 50 * time.Millisecond // added to SyncGap for each member
	SyncTimeout             = 30 * time.Second      // how long to wait for an exchange of member lists to end
	maxSyncBackoffDoublings = 5                     // how often the interval between exchanges of member lists may double

	// Silence is how long a node with present members waits for a datagram of load reports before it exchanges member
	// lists with one of the members. On average it gets a datagram every QuietInterval. Silence may mean that other
	// members refuse this node's datagrams, or send theirs to an old address.
	Silence = 20 * QuietInterval
)

// syncState holds the history from which a node decides when to exchange member lists with a peer.
type syncState struct {
	// mismatches counts the datagrams with a different hash of the member list than this node's, since the hashes last
	// matched or the lists were last exchanged.
	mismatches          int
	firstMismatchAt     time.Duration // when the first datagram that mismatches counts arrived
	notBefore           time.Duration // the earliest time of the next regular exchange of member lists
	doublings           int           // how often the pause between exchanges has doubled since the lists last agreed
	nextSyncDelay       time.Duration // the pause that follows the current exchange of member lists
	lastNewsAt          time.Duration // when load reports last arrived, or stoppedBeingAloneAt if that is later
	stoppedBeingAloneAt time.Duration // when this node last went from no present peers to one
	digestHasMatched    bool          // some peer's member list has had the same hash as this node's since stoppedBeingAloneAt
	syncPeer            ID            // the peer with which member lists are being exchanged, or empty

	membersChanged bool          // the member list has changed since it last matched a peer's or was exchanged
	firstChangeAt  time.Duration // when membersChanged became true
	lastChangeAt   time.Duration

	unknownProber      ID            // a non-member that has probed this node, or empty
	unknownProberSince time.Duration // when unknownProber sent its probe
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
	settled := r.membersChanged && r.syncPeer == "" && m.now-r.lastChangeAt >= SettleTime
	if r.mismatches >= minDigestMismatches && (settled || m.now-r.firstMismatchAt >= DigestPatience && r.maySync(m.now)) {
		first := r.doublings == 0
		m.syncWith(from.id)
		if settled && first {
			r.nextSyncDelay = m.jitter(DigestPatience, 25)
		}
	}
}

// noteMemberChange records that a member has joined, departed, or announced a new record.
func (r *syncState) noteMemberChange(now time.Duration) {
	if !r.membersChanged {
		r.membersChanged, r.firstChangeAt = true, now
	}
	r.lastChangeAt = now
}

// maySync reports whether the pause after the last exchange of member lists (sync) is over, and the member list is not
// in the middle of changing.
func (r *syncState) maySync(now time.Duration) bool { return now >= r.notBefore && !r.isChanging(now) }

// isChanging reports whether the member list has changed within SettleTime. After maxSyncDeferral of continuous changes
// it returns false, so that exchanges of member lists are not postponed forever.
func (r *syncState) isChanging(now time.Duration) bool {
	return r.membersChanged && now-r.lastChangeAt < SettleTime && now-r.firstChangeAt < maxSyncDeferral
}

// noteNoLongerAlone restarts the timers of syncIfIsolated when a node that was alone gets its first present member.
func (r *syncState) noteNoLongerAlone(now time.Duration) {
	r.lastNewsAt, r.stoppedBeingAloneAt, r.digestHasMatched = now, now, false
}

// syncIfIsolated exchanges member lists with a random peer if no load report has arrived for a long time, or if no
// peer's list has had the same hash since the node joined. A node that has just started may have learned of only one
// member, by chance. It then refuses the other members' datagrams as coming from strangers, and they refuse its
// datagrams as old, because they know only of its previous start.
func (m *Machine) syncIfIsolated() {
	r := &m.sync
	silent, lost := m.now-r.lastNewsAt >= Silence, !r.digestHasMatched && m.now-r.stoppedBeingAloneAt >= DigestPatience
	if (silent || lost) && r.maySync(m.now) {
		if p := m.randomPeer(); p != nil {
			m.syncWith(p.id)
		}
	}
}

// handleProbed starts an exchange of member lists (sync) with a node that lists this one as a member but is missing
// from this node's own list. The list hashes in load reports cannot reveal that difference, because reports from
// non-members are refused. It arises when a node restarts without its address book before its failure is detected: the
// others keep probing it, get answers, and see no reason to join it again.
//
// A new member often sends its first probe before gossip has announced it, so a node that has other members gives
// gossip DigestPatience to do that. A node without members cannot expect any gossip and syncs at once.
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

// notePresent records that a node has become a present member, so that its earlier probe causes no exchange of member
// lists.
func (r *syncState) notePresent(id ID) {
	if r.unknownProber == id {
		r.unknownProber = ""
	}
}

func (m *Machine) syncWith(id ID) {
	r := &m.sync
	r.syncPeer = id
	r.nextSyncDelay = m.jitter((SyncGap+SyncGapEach*time.Duration(m.Present()))<<r.doublings, 25)
	r.doublings = min(r.doublings+1, maxSyncBackoffDoublings)
	r.notBefore = m.now + max(r.nextSyncDelay, SyncTimeout)
	r.mismatches, r.membersChanged = 0, false
	m.stats.Syncs++
	m.emit(Sync{With: id})
}

// handleSyncEnded lets the next exchange of member lists (sync) start after the regular interval, without waiting for
// SyncTimeout.
func (m *Machine) handleSyncEnded(with ID) {
	r := &m.sync
	if r.syncPeer == "" || r.syncPeer != with {
		return
	}
	r.syncPeer = ""
	r.notBefore = min(r.notBefore, m.now+r.nextSyncDelay)
}

// digest is a hash of the present members and the versions of their records (tags). Each member's hash is added and
// removed by exclusive or, so the result does not depend on the order of events. A malicious member can make digests
// differ at will, but the limits on exchanges of member lists bound the cost of that.
type digest uint64

// toggle adds a member and the version of its record (tag) to the digest, or removes them if they are already in it.
func (d *digest) toggle(id ID, t Tag) {
	b := append([]byte("filch digest 1\x00"), id...)
	b = binary.BigEndian.AppendUint64(b, t.Incarnation)
	b = binary.BigEndian.AppendUint64(b, t.Sequence)
	b = append(b, t.Hash[:]...)
	sum := sha256.Sum256(b)
	*d ^= digest(binary.BigEndian.Uint64(sum[:8]))
}

// Digest returns a hash of the present members and the versions of their records (tags). Equal member lists have equal
// digests, and different lists collide with a probability of 2^-64.
func (m *Machine) Digest() uint64 { return uint64(m.digest) }
