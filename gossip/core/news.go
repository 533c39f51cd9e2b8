package core

import (
	"slices"
	"time"
)

// These constants set when load reports (news) are sent. In each round, a node sends news to one random peer. Rounds
// come every NewsInterval while anything changes, and every QuietInterval after a while without a change.
//
// One datagram per second spreads news to 50 nodes in about eight seconds, but thieves need it in two. So a new surplus
// is urgent if fewer than enoughSurplusPeers members are known to have one. Urgent news goes to urgentFanout peers at
// once, and each node that receives it for the first time does the same. This is "infect and die" gossip (Eugster et
// al. 2004): a fanout of four reaches 98 % of the nodes, and the regular rounds reach the rest. It costs as much as a
// broadcast, so it is only for the first surplus after a quiet time. A token bucket bounds its rate, however the load
// changes and whatever members forge.
const (
	NewsInterval  = time.Second
	QuietInterval = 3 * time.Second
	// quietAfterNoChange is the time without a change after which a node sends its load reports only every QuietInterval.
	quietAfterNoChange = 10 * time.Second
	newsJitterPercent  = 20

	// enoughSurplusPeers is how many members must be known to have spare tasks for the report of another such member
	// not to be urgent. A thief needs two good candidates.
	enoughSurplusPeers = 2
	urgentFanout       = 4
	// maxUrgentNewsAge is the greatest age at which a report of spare tasks is still forwarded at once.
	maxUrgentNewsAge = 2 * time.Second
	// UrgentEvery is the long-term minimum time between two datagrams that report spare tasks ahead of the regular
	// schedule. It is the refill interval of a token bucket of size UrgentBurst.
	UrgentEvery = 2 * time.Second
	UrgentBurst = 8
)

// These constants limit the load reports that a datagram carries besides the sender's own. They apply to members that
// have spare tasks, that had some until recently, and that have free cores but no tasks. The freshest reports are
// chosen.
const (
	maxSurplusEntries      = 3
	maxSurplusEndedEntries = 2
	maxStarvedEntries      = 2
)

// newsToNearPeerPercent is how often a datagram of load reports (news) goes to a peer on the same machine or rack, if there
// is one. Half keeps the news within a rack fresh, and still mixes news across the cluster.
const newsToNearPeerPercent = 50

// newsState holds the load that this node announces, and the schedule of the datagrams in which it sends load reports
// (news).
type newsState struct {
	load            Load
	standing        Standing
	sequence        uint32        // the sequence number of the last datagram sent
	sendAt          time.Duration // when load reports are next sent, or Never if there are no peers
	lastChangeAt    time.Duration // the time of the last change that other members should hear of soon
	urgentLimit     tokenBucket
	quotaUses       []storedQuotaUse // this node's own use of cluster-wide quotas
	gauge           storedGauge      // the data that this node publishes to all members
	gaugeReplyLimit tokenBucket      // limits replies to members that lack some members' Gauges
}

func (n *newsState) init(now time.Duration) {
	n.sendAt, n.lastChangeAt = Never, now
	n.urgentLimit = tokenBucket{tokens: UrgentBurst, refilledAt: now}
	n.gaugeReplyLimit = tokenBucket{tokens: gaugeReplyBurst, refilledAt: now}
}

// speedUpNews records that something has changed, so that for a while this node sends its load reports (news) every
// NewsInterval instead of every QuietInterval.
func (m *Machine) speedUpNews() {
	m.news.lastChangeAt = m.now
	m.scheduleNews(NewsInterval)
}

// scheduleNews schedules the next datagram of load reports (news) after about interval, unless an earlier one is
// already scheduled.
func (m *Machine) scheduleNews(interval time.Duration) {
	if len(m.roster.present) == 0 {
		m.news.sendAt = Never
		return
	}
	m.news.sendAt = min(m.news.sendAt, m.now+m.overloadDelay+m.jitter(interval, newsJitterPercent))
}

func (m *Machine) currentNewsInterval() time.Duration {
	if m.now-m.news.lastChangeAt < quietAfterNoChange || m.countSurplusPeers(nil, 1) > 0 || m.news.standing&Surplus != 0 || m.hasActiveQuotaUses() {
		return NewsInterval
	}
	return QuietInterval
}

func (m *Machine) sendNewsIfDue() {
	if m.now < m.news.sendAt {
		return
	}
	m.news.sendAt = Never
	m.tendContact()
	if to := m.pickNewsPeer(); to != nil && !m.IsQuiet() {
		m.sendNews(to)
		m.syncIfIsolated()
	}
	m.scheduleNews(m.currentNewsInterval())
}

func (m *Machine) handleLoadChanged(l Load) {
	m.setOwnQuotaUses(l.Uses)
	was := m.news.standing
	m.news.load, m.news.standing = l, l.Standing(was)
	if was == m.news.standing {
		return
	}
	m.speedUpNews()
	m.tendContact()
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
	from := m.validatedSender(e.From, d.loadEntries[0])
	if from == nil {
		return
	}
	m.stats.NewsReceived++
	m.sync.lastNewsAt = m.now
	for _, entry := range d.loadEntries {
		m.receiveLoadEntry(entry, from)
	}
	for _, l := range d.quotaUses {
		m.receiveQuotaUse(l)
	}
	for _, k := range d.statusMarks {
		m.receiveStatusMark(k, statusMarkTimeTolerance)
	}
	m.receiveGauges(from, d.gauges)
	if m.IsQuiet() || !m.spares(from) { // a metered member decides for itself when to pay for a member list
		m.compareDigest(from, d.digest)
	}
	m.handleMeteredNews(from, e.From != "")
}

// validatedSender returns the sender of a datagram, given the datagram's first entry. It returns nil if the sender is not a
// present member, if it differs from the authenticated sender from, or if the datagram is a replay.
func (m *Machine) validatedSender(from ID, own Entry) *peer {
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

// receiveLoadEntry processes one member's load report. It forwards a fresh report of new spare tasks at once, if few other
// members are known to have any.
func (m *Machine) receiveLoadEntry(e Entry, from *peer) {
	p := m.roster.byShortID[e.member]
	had := p != nil && p.load.hasSurplus(m.now)
	_, taken := m.acceptLoadEntry(e)
	if taken && !had && e.standing&Surplus != 0 && e.age <= maxUrgentNewsAge &&
		m.countSurplusPeers(p, enoughSurplusPeers) < enoughSurplusPeers {
		m.sendUrgentNews(from)
	}
}

// sendUrgentNews sends load reports (news) to up to urgentFanout peers at once, as far as the token bucket allows. The
// argument not is the peer from which the news came, which is skipped.
func (m *Machine) sendUrgentNews(not *peer) {
	if m.IsQuiet() {
		return
	}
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

// randomPeerExcept picks a random present peer that is not in some. It returns nil if a few tries find none.
func (m *Machine) randomPeerExcept(some []*peer) *peer {
	if len(m.roster.present) == 0 {
		return nil
	}
	for range 4 * len(some) {
		if p := m.pickNewsPeer(); p != nil && !slices.Contains(some, p) {
			return p
		}
	}
	return nil
}

// sendNews sends a datagram of load reports (news) to a peer. It sends a second datagram if the members' published data
// (gauges) that is due does not fit into the first.
func (m *Machine) sendNews(to *peer) { m.sendNewsOn(to, false) }

// sendNewsOn is like sendNews, and sets SendNews.OnStream for the first datagram.
func (m *Machine) sendNewsOn(to *peer, stream bool) {
	m.news.sequence++
	d := datagram{digest: m.Digest(), loadEntries: append([]Entry{m.ownLoadEntry()}, m.loadEntriesFor(to)...), quotaUses: m.quotaUseEntriesFor(to)}
	b := d.encode()
	if d.statusMarks = m.statusMarksFor(to, MaxDatagramLen-len(b)); len(d.statusMarks) > 0 {
		b = d.encode()
	}
	left := m.addGauges(&d, len(b), to)
	if d.gauges.senderGaugeCount > 0 {
		b = d.encode()
	}
	m.sendDatagram(to, b, stream)
	if len(left) > 0 && !m.shouldDeferGauges() {
		m.sendGauges(to, left)
	}
}

func (m *Machine) sendDatagram(to *peer, b []byte, stream bool) {
	m.stats.NewsSent++
	m.stats.NewsSentBytes += uint64(len(b))
	m.emit(SendNews{To: to.id, Datagram: b, OnStream: stream})
}

func (m *Machine) ownLoadEntry() Entry {
	return Entry{
		member:      m.self.shortID,
		incarnation: uint16(m.self.tag.Incarnation),
		sequence:    m.news.sequence,
		standing:    m.news.standing,
		freeCores:   uint16(min(max(m.news.load.FreeCores, 0), MaxCores-1)),
		queuedWork:  m.news.load.Queued,
	}
}

// pickNewsPeer picks a random present member, half of the time from the same machine or rack. It returns nil if all
// are spared.
func (m *Machine) pickNewsPeer() *peer {
	if near := m.unspared(m.roster.near); len(near) > 0 && m.rand.IntN(100) < newsToNearPeerPercent {
		return near[m.rand.IntN(len(near))]
	}
	return m.randomPeer()
}

// randomPeer picks a random present member that is not spared, or returns nil if there is none.
func (m *Machine) randomPeer() *peer {
	peers := m.unspared(m.roster.present)
	if len(peers) == 0 {
		return nil
	}
	return peers[m.rand.IntN(len(peers))]
}

// SealLen is the number of bytes that encryption adds to a datagram: a nonce of 12 bytes and an authentication tag of
// 16, as in AES-GCM and ChaCha20-Poly1305.
const SealLen = 28

// A NewsLoad describes a steady state of a cluster. It is the input of the cost model NewsCost.
type NewsLoad struct {
	Members  int           // alive and suspect members, including the node itself
	Surplus  int           // members that have spare tasks for thieves
	Settled  int           // members that had spare tasks until recently
	Starved  int           // members that have free cores and no waiting tasks
	Interval time.Duration // the time between regular datagrams: NewsInterval or QuietInterval
	// Urgent is how many datagrams each node sends per second ahead of the regular schedule. In the long run it is at
	// most 1/UrgentEvery.
	Urgent float64
}

// NewsCost estimates the traffic of load reports (news) that one node sends and receives, in bytes per second. It
// includes encryption but not the UDP and IP headers, and assumes that the node has news of all members. Members only
// limits the entries of each kind, so the cost is constant beyond a handful of members.
func NewsCost(l NewsLoad) float64 {
	others := max(l.Members-2, 0) // all members but the sender, which has its own entry, and the receiver
	entries := 1 + min(maxSurplusEntries, l.Surplus, others) + min(maxSurplusEndedEntries, l.Settled, others) + min(maxStarvedEntries, l.Starved, others)
	size := float64(SealLen + newsHeaderLen + entries*entryLen)
	return 2 * size * (1/l.Interval.Seconds() + l.Urgent)
}

// IdleCost returns the NewsCost of an idle cluster.
func IdleCost(members int) float64 {
	return NewsCost(NewsLoad{Members: members, Starved: members, Interval: QuietInterval})
}

// MostCost returns an upper bound on NewsCost for any cluster size and load.
func MostCost() float64 {
	return NewsCost(NewsLoad{
		Members: MaxMembers, Surplus: MaxMembers, Settled: MaxMembers, Starved: MaxMembers,
		Interval: NewsInterval * (100 - newsJitterPercent) / 100, Urgent: 1 / UrgentEvery.Seconds(),
	})
}

// A tokenBucket limits the rate of an action. The caller passes the refill interval and the burst size to take.
type tokenBucket struct {
	tokens     int
	refilledAt time.Duration // the time up to which tokens have been added
}

// take removes one token from the bucket and reports whether there was one.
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
