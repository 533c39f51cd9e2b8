package core

import (
	"slices"
	"time"
)

// When news is sent. A node sends news to one random peer at each turn. Turns come every
// NewsInterval while anything changes, and slow down to QuietInterval after a while
// without a change.
//
// One datagram per second spreads news to 50 nodes in some eight seconds;
// thieves need it in two. So a surplus that appears where less than
// enoughSurplusPeers is known is urgent: it goes to urgentFanout peers at once,
// and each node that receives it for the first time does the same (infect and die; Eugster
// et al. 2004: four reach 98 %, the turns reach the rest). That costs as much as a
// broadcast, so it is for the first surplus after a quiet time only, and a
// bucket bounds it for good, whatever the load does or members forge.
const (
	NewsInterval      = time.Second
	QuietInterval     = 3 * time.Second
	quietDelay        = 10 * time.Second // without a change, before turns slow down
	newsJitterPercent = 20               // percent

	enoughSurplusPeers = 2 // a thief needs two good candidates
	urgentFanout       = 4
	maxUrgentAge       = 2 * time.Second // older news is not spread further
	UrgentEvery        = 2 * time.Second // the bucket gains a datagram in this time
	UrgentBurst        = 8
)

// What a datagram carries beside the sender's own entry: the freshest of each.
const (
	maxSurplusEntries      = 3
	maxSurplusEndedEntries = 2
	maxStarvedEntries      = 2
)

// nearPeerPercent is how often the peer is picked from host and rack, if there is
// any. Half keeps racks fresh and still mixes the whole.
const nearPeerPercent = 50

// newsState schedules this node's datagrams.
type newsState struct {
	load            Load
	standing        Standing
	sequence        uint32        // of the last own entry
	sendAt          time.Duration // of the next turn, or Never without peers
	lastChange      time.Duration // when something last changed
	urgentLimit     tokenBucket
	uses            []storedUse // this node's own
	gauge           storedGauge // likewise
	gaugeReplyLimit tokenBucket // to members that lack gauges
}

func (n *newsState) init(now time.Duration) {
	n.sendAt, n.lastChange = Never, now
	n.urgentLimit = tokenBucket{tokens: UrgentBurst, refilledAt: now}
	n.gaugeReplyLimit = tokenBucket{tokens: gaugeReplyBurst, refilledAt: now}
}

// speedUpNews records a change; turns come at their fast pace for a while.
func (m *Machine) speedUpNews() {
	m.news.lastChange = m.now
	m.scheduleNews(NewsInterval)
}

// scheduleNews sets the next turn, and brings forward one that was set at the slow pace.
func (m *Machine) scheduleNews(interval time.Duration) {
	if len(m.roster.present) == 0 {
		m.news.sendAt = Never
		return
	}
	m.news.sendAt = min(m.news.sendAt, m.now+m.lagDelay+m.jitter(interval, newsJitterPercent))
}

func (m *Machine) currentNewsInterval() time.Duration {
	if m.now-m.news.lastChange < quietDelay || m.countSurplusPeers(nil, 1) > 0 || m.news.standing&Surplus != 0 || m.hasActiveUses() {
		return NewsInterval
	}
	return QuietInterval
}

func (m *Machine) sendNewsIfDue() {
	if m.now < m.news.sendAt {
		return
	}
	m.news.sendAt = Never
	if len(m.roster.present) > 0 {
		m.sendNews(m.pickNewsPeer())
		m.syncIfIsolated()
	}
	m.scheduleNews(m.currentNewsInterval())
}

func (m *Machine) handleLoadChanged(l Load) {
	m.setOwnUses(l.Uses)
	was := m.news.standing
	m.news.load, m.news.standing = l, l.Standing(was)
	if was == m.news.standing {
		return
	}
	m.speedUpNews()
	m.emit(Changed{m.self.id, ChangedStanding})
	if m.news.standing&Surplus != 0 && m.countSurplusPeers(nil, enoughSurplusPeers) < enoughSurplusPeers {
		m.sendUrgentNews(nil)
	}
}

func (m *Machine) handleNewsArrived(e NewsArrived) {
	d, err := decodeNews(e.Datagram)
	if err != nil {
		m.stats.RefusedMalformed++
		return
	}
	from := m.checkSender(e.From, d.entries[0])
	if from == nil {
		return
	}
	m.stats.NewsReceived++
	m.sync.lastNewsAt = m.now
	for _, entry := range d.entries {
		m.receiveEntry(entry, from)
	}
	for _, l := range d.uses {
		m.receiveUse(l)
	}
	for _, k := range d.marks {
		m.receiveMark(k, markTimeTolerance)
	}
	m.receiveGauges(from, d.gauges)
	m.compareDigest(from, d.digest)
}

// checkSender returns the sender of a datagram with the first entry own, or nil if it is
// refused: the sender is no present member or not the one it claims to be, or the
// datagram was seen before.
func (m *Machine) checkSender(from ID, own Entry) *peer {
	p := m.roster.byShortID[own.member]
	switch {
	case p == nil || !p.state.Present():
		m.stats.RefusedStranger++
	case from != "" && from != p.id:
		m.stats.RefusedForged++
	case own.incarnation != uint16(p.tag.Incarnation), p.hasLastSequence && !isNewerSequence(own.sequence, p.lastSequence):
		m.stats.RefusedReplay++
	default:
		p.hasLastSequence, p.lastSequence = true, own.sequence
		return p
	}
	return nil
}

// receiveEntry processes one entry, and passes it on at once if it is urgent.
func (m *Machine) receiveEntry(e Entry, from *peer) {
	p := m.roster.byShortID[e.member]
	had := p != nil && p.load.hasSurplus(m.now)
	_, taken := m.acceptEntry(e)
	if taken && !had && e.standing&Surplus != 0 && e.age <= maxUrgentAge &&
		m.countSurplusPeers(p, enoughSurplusPeers) < enoughSurplusPeers {
		m.sendUrgentNews(from)
	}
}

// sendUrgentNews sends news to some peers at once, as far as the bucket allows; not to the peer that it came from.
func (m *Machine) sendUrgentNews(not *peer) {
	told := [urgentFanout + 1]*peer{not}
	for i := range urgentFanout {
		to := m.randomPeerExcept(told[:i+1])
		if to == nil || !m.news.urgentLimit.take(m.now, UrgentEvery, UrgentBurst) {
			return
		}
		told[i+1] = to
		m.stats.NewsUrgent++
		m.sendNews(to)
	}
}

// randomPeerExcept picks a random peer that is not among some, or nil if there is none or
// a few tries find none.
func (m *Machine) randomPeerExcept(some []*peer) *peer {
	if len(m.roster.present) == 0 {
		return nil
	}
	for range 4 * len(some) {
		if p := m.pickNewsPeer(); !slices.Contains(some, p) {
			return p
		}
	}
	return nil
}

// sendNews sends a datagram to a peer, and another one if gauges are due that do not fit.
func (m *Machine) sendNews(to *peer) {
	m.news.sequence++
	d := datagram{digest: m.Digest(), entries: append([]Entry{m.ownEntry()}, m.entriesFor(to)...), uses: m.useEntriesFor(to)}
	b := d.encode()
	if d.marks = m.marksFor(to, MaxDatagramLen-len(b)); len(d.marks) > 0 {
		b = d.encode()
	}
	left := m.addGauges(&d, len(b), to)
	if d.gauges.senderGaugeCount > 0 {
		b = d.encode()
	}
	m.sendDatagram(to, b)
	if len(left) > 0 && !m.shouldDeferGauges() {
		m.sendGauges(to, left)
	}
}

func (m *Machine) sendDatagram(to *peer, b []byte) {
	m.stats.NewsSent++
	m.stats.NewsSentBytes += uint64(len(b))
	m.emit(SendNews{To: to.id, Datagram: b})
}

func (m *Machine) ownEntry() Entry {
	return Entry{
		member:      m.self.shortID,
		incarnation: uint16(m.self.tag.Incarnation),
		sequence:    m.news.sequence,
		standing:    m.news.standing,
		freeCores:   uint16(min(max(m.news.load.FreeCores, 0), MaxCores-1)),
		queuedWork:  m.news.load.Queued,
	}
}

// pickNewsPeer picks a present member, half of the time from nearby. There must be one.
func (m *Machine) pickNewsPeer() *peer {
	if near := m.roster.near; len(near) > 0 && m.rand.IntN(100) < nearPeerPercent {
		return near[m.rand.IntN(len(near))]
	}
	return m.randomPeer()
}

func (m *Machine) randomPeer() *peer {
	return m.roster.present[m.rand.IntN(len(m.roster.present))]
}

// SealLen is what sealing adds to a datagram, in bytes: a nonce of 12 and an
// authentication tag of 16, as AES-GCM and ChaCha20-Poly1305 have them.
const SealLen = 28

// A NewsLoad is a steady state of a cluster, for which NewsCost returns the cost of
// news.
type NewsLoad struct {
	Members  int           // present, the node itself included
	Surplus  int           // members that have surplus
	Settled  int           // members that had until a short while ago
	Starved  int           // members that are starved
	Interval time.Duration // between turns: NewsInterval or QuietInterval
	Urgent   float64       // urgent datagrams per second and node, at most 1/UrgentEvery in the long run
}

// NewsCost is the model of the cost of news: bytes per second and node, sent and
// received, sealed, without the headers of UDP and IP. It counts the datagrams of a node that
// has all news. Members only bounds the entries
// of each kind, so the cost is constant from a handful of members on.
func NewsCost(l NewsLoad) float64 {
	others := max(l.Members-2, 0) // neither the sender, which has its own entry, nor the receiver
	entries := 1 + min(maxSurplusEntries, l.Surplus, others) + min(maxSurplusEndedEntries, l.Settled, others) + min(maxStarvedEntries, l.Starved, others)
	size := float64(SealLen + newsHeaderLen + entries*entryLen)
	return 2 * size * (1/l.Interval.Seconds() + l.Urgent)
}

// IdleCost is NewsCost of an idle cluster.
func IdleCost(members int) float64 {
	return NewsCost(NewsLoad{Members: members, Starved: members, Interval: QuietInterval})
}

// MostCost bounds NewsCost at any size and under any load.
func MostCost() float64 {
	return NewsCost(NewsLoad{
		Members: MaxMembers, Surplus: MaxMembers, Settled: MaxMembers, Starved: MaxMembers,
		Interval: NewsInterval * (100 - newsJitterPercent) / 100, Urgent: 1 / UrgentEvery.Seconds(),
	})
}

// A bucket holds tokens up to a burst and gains one in a given time.
type tokenBucket struct {
	tokens     int
	refilledAt time.Duration // up to which tokens have been added
}

// take takes a token if there is one.
func (b *tokenBucket) take(now, every time.Duration, burst int) bool {
	gained := int((now - b.refilledAt) / every)
	b.refilledAt += time.Duration(gained) * every
	b.tokens = min(b.tokens+gained, burst)
	if b.tokens <= 0 {
		return false
	}
	b.tokens--
	return true
}
