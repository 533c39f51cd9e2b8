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
// enoughSurplus is known is urgent: it goes to urgentFanout peers at once,
// and each node that receives it for the first time does the same (infect and die; Eugster
// et al. 2004: four reach 98 %, the turns reach the rest). That costs as much as a
// broadcast, so it is for the first surplus after a quiet time only, and a
// bucket bounds it for good, whatever the load does or members forge.
const (
	NewsInterval  = time.Second
	QuietInterval = 3 * time.Second
	quietAfter    = 10 * time.Second // without a change, before turns slow down
	newsJitter    = 20               // percent

	enoughSurplus = 2 // a thief needs two good candidates
	urgentFanout  = 4
	urgentAge     = 2 * time.Second // older news is not spread further
	UrgentEvery   = 2 * time.Second // the bucket gains a datagram in this time
	UrgentBurst   = 8
)

// What a datagram carries beside the sender's own entry: the freshest of each.
const (
	tellSurplus = 3
	tellSettled = 2
	tellStarved = 2
)

// nearPercent is how often the peer is picked from host and rack, if there is
// any. Half keeps racks fresh and still mixes the whole.
const nearPercent = 50

// news schedules this node's datagrams.
type news struct {
	load     Load
	standing Standing
	sequence uint32        // of the last own entry
	due      time.Duration // of the next turn, or Never without peers
	stirred  time.Duration // when something last changed
	urgent   bucket
	uses     []told    // this node's own
	gauge    heldGauge // likewise
	answers  bucket    // to members that lack gauges
}

func (n *news) begin(now time.Duration) {
	n.due, n.stirred = Never, now
	n.urgent = bucket{tokens: UrgentBurst, at: now}
	n.answers = bucket{tokens: answerBurst, at: now}
}

// stir records a change; turns come at their fast pace for a while.
func (m *Machine) stir() {
	m.news.stirred = m.now
	m.planTurn(NewsInterval)
}

// planTurn sets the next turn, and brings forward one that was set at the slow pace.
func (m *Machine) planTurn(interval time.Duration) {
	if len(m.roster.present) == 0 {
		m.news.due = Never
		return
	}
	m.news.due = min(m.news.due, m.now+m.patience+m.jitter(interval, newsJitter))
}

func (m *Machine) interval() time.Duration {
	if m.now-m.news.stirred < quietAfter || m.knownSurplus(nil, 1) > 0 || m.news.standing&Surplus != 0 || m.busyUses() {
		return NewsInterval
	}
	return QuietInterval
}

func (m *Machine) tellIfDue() {
	if m.now < m.news.due {
		return
	}
	m.news.due = Never
	if len(m.roster.present) > 0 {
		m.tell(m.mostlyNearPeer())
		m.noticeSilence()
	}
	m.planTurn(m.interval())
}

func (m *Machine) loadChanged(l Load) {
	m.usesChanged(l.Uses)
	was := m.news.standing
	m.news.load, m.news.standing = l, l.Standing(was)
	if was == m.news.standing {
		return
	}
	m.stir()
	m.do(Changed{m.self.id, ChangedStanding})
	if m.news.standing&Surplus != 0 && m.knownSurplus(nil, enoughSurplus) < enoughSurplus {
		m.spread(nil)
	}
}

func (m *Machine) newsArrived(e NewsArrived) {
	d, err := decodeNews(e.Datagram)
	if err != nil {
		m.stats.RefusedMalformed++
		return
	}
	from := m.sender(e.From, d.entries[0])
	if from == nil {
		return
	}
	m.stats.NewsReceived++
	m.reconcile.heard = m.now
	for _, entry := range d.entries {
		m.heard(entry, from)
	}
	for _, l := range d.lines {
		m.heardUse(l)
	}
	for _, k := range d.marks {
		m.heardMark(k, markSlack)
	}
	m.heardGauges(from, d.gauges)
	m.compareDigest(from, d.digest)
}

// sender returns the sender of a datagram with the first entry own, or nil if it is
// refused: the sender is no present member or not the one it claims to be, or the
// datagram was seen before.
func (m *Machine) sender(from ID, own Entry) *peer {
	p := m.roster.byHandle[own.member]
	switch {
	case p == nil || !p.state.Present():
		m.stats.RefusedStranger++
	case from != "" && from != p.id:
		m.stats.RefusedForged++
	case own.incarnation != uint16(p.tag.Incarnation), p.hasNews && !newer(own.sequence, p.lastNews):
		m.stats.RefusedReplay++
	default:
		p.hasNews, p.lastNews = true, own.sequence
		return p
	}
	return nil
}

// heard processes one entry, and passes it on at once if it is urgent.
func (m *Machine) heard(e Entry, from *peer) {
	p := m.roster.byHandle[e.member]
	had := p != nil && p.belief.surplus(m.now)
	_, taken := m.believe(e)
	if taken && !had && e.standing&Surplus != 0 && e.age <= urgentAge &&
		m.knownSurplus(p, enoughSurplus) < enoughSurplus {
		m.spread(from)
	}
}

// spread sends news to some peers at once, as far as the bucket allows; not to the peer that it came from.
func (m *Machine) spread(not *peer) {
	told := [urgentFanout + 1]*peer{not}
	for i := range urgentFanout {
		to := m.randomPeerBut(told[:i+1])
		if to == nil || !m.news.urgent.take(m.now, UrgentEvery, UrgentBurst) {
			return
		}
		told[i+1] = to
		m.stats.NewsUrgent++
		m.tell(to)
	}
}

// randomPeerBut picks a random peer that is not among some, or nil if there is none or
// a few tries find none.
func (m *Machine) randomPeerBut(some []*peer) *peer {
	if len(m.roster.present) == 0 {
		return nil
	}
	for range 4 * len(some) {
		if p := m.mostlyNearPeer(); !slices.Contains(some, p) {
			return p
		}
	}
	return nil
}

// tell sends a datagram to a peer, and another one if gauges are due that do not fit.
func (m *Machine) tell(to *peer) {
	m.news.sequence++
	d := datagram{digest: m.Digest(), entries: append([]Entry{m.ownEntry()}, m.worthTelling(to)...), lines: m.linesFor(to)}
	b := d.encode()
	if d.marks = m.marksFor(to, MaxDatagramLen-len(b)); len(d.marks) > 0 {
		b = d.encode()
	}
	left := m.addGauges(&d, len(b), to)
	if d.gauges.have > 0 {
		b = d.encode()
	}
	m.send(to, b)
	if len(left) > 0 && !m.sparesGauges() {
		m.tellGauges(to, left)
	}
}

func (m *Machine) send(to *peer, b []byte) {
	m.stats.NewsSent++
	m.stats.NewsSentBytes += uint64(len(b))
	m.do(SendNews{To: to.id, Datagram: b})
}

func (m *Machine) ownEntry() Entry {
	return Entry{
		member:      m.self.handle,
		incarnation: uint16(m.self.tag.Incarnation),
		sequence:    m.news.sequence,
		standing:    m.news.standing,
		freeCores:   uint16(min(max(m.news.load.FreeCores, 0), MaxCores-1)),
		queued:      m.news.load.Queued,
	}
}

// mostlyNearPeer picks a present member, half of the time from nearby. There must be one.
func (m *Machine) mostlyNearPeer() *peer {
	if near := m.roster.near; len(near) > 0 && m.rand.IntN(100) < nearPercent {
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
	entries := 1 + min(tellSurplus, l.Surplus, others) + min(tellSettled, l.Settled, others) + min(tellStarved, l.Starved, others)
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
		Interval: NewsInterval * (100 - newsJitter) / 100, Urgent: 1 / UrgentEvery.Seconds(),
	})
}

// A bucket holds tokens up to a burst and gains one in a given time.
type bucket struct {
	tokens int
	at     time.Duration // up to which tokens have been added
}

// take takes a token if there is one.
func (b *bucket) take(now, every time.Duration, burst int) bool {
	gained := int((now - b.at) / every)
	b.at += time.Duration(gained) * every
	b.tokens = min(b.tokens+gained, burst)
	if b.tokens <= 0 {
		return false
	}
	b.tokens--
	return true
}
