package sim

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// This file models load news (gossip/core/news.go): about once a second each node sends a datagram to one peer,
// half of the time in the same rack, with its own entry, the three freshest surpluses and the two freshest
// ended ones of others; and four datagrams at once when a surplus appears that is the first that a node learns
// of.

// An entry is one node's report of its surplus.
type entry struct {
	peer    int32
	surplus time.Duration // 0: it has ended
	said    time.Duration
	home    bool // of jobs that have not ended
}

// A useLine is one node's report of what its jobs hold for tenants (gossip/core/uses.go).
type useLine struct {
	peer int32
	uses []core.Use // empty: they have ended
	said time.Duration
}

// A datagram is the load news that one node sends to another.
type datagram struct {
	entries []entry
	uses    []useLine
}

type gossiper struct {
	known        []entry   // latest entries of others, one for each
	uses         []useLine // latest lines of others, freshest first
	reportedUses bool      // it has sent uses of its own
	standing     bool      // it has reported a surplus
	tokens       float64   // for urgent datagrams
	filled       time.Duration
}

const (
	surplusOn  = 100 * time.Millisecond // as in gossip/core/member.go
	surplusOff = 20 * time.Millisecond
	newsLasts  = 30 * time.Second
	overLasts  = 10 * time.Second
	mostKnown  = 48 // entries; the oldest go first
	tellUses   = 8  // lines in a datagram
	urgentMost = 8  // datagrams at once, one more every two seconds
)

func (p *plant) ownEntry(m *machine, n int32) entry {
	s := m.core.Surplus()
	if s < surplusOff || !m.gossip.standing && s < surplusOn {
		s = 0
	}
	m.gossip.standing = s > 0
	return entry{n, s, p.now, m.open > 0}
}

// gossipTurn sends news to a random peer.
func (p *plant) gossipTurn(m *machine, n int32) {
	if to, ok := p.choosePeer(n); ok {
		p.tell(m, n, to, p.ownEntry(m, n))
	}
	p.queue.add(occasion{at: p.now + time.Duration(float64(time.Second)*(0.8+0.4*p.rng.Float64())), kind: onGossip, node: n})
}

// noticeSurplus spreads a new surplus at once if this node knows of no other.
func (p *plant) noticeSurplus(m *machine, n int32) {
	was := m.gossip.standing
	e := p.ownEntry(m, n)
	if !was && e.surplus > 0 && m.gossip.heard(p.now) < 2 {
		p.spread(m, n, e)
	}
}

func (p *plant) spread(m *machine, n int32, own entry) {
	g := &m.gossip
	g.tokens = min(urgentMost, g.tokens+(p.now-g.filled).Seconds()/2)
	if g.filled == 0 {
		g.tokens = urgentMost
	}
	g.filled = p.now
	for range 4 {
		if g.tokens < 1 {
			return
		}
		g.tokens--
		if to, ok := p.choosePeer(n); ok {
			p.tell(m, n, to, own)
		}
	}
}

func (g *gossiper) heard(now time.Duration) (n int) {
	for _, e := range g.known {
		if e.surplus > 0 && now-e.said < newsLasts {
			n++
		}
	}
	return n
}

func (p *plant) choosePeer(n int32) (int32, bool) {
	to := p.rng.Int32N(int32(len(p.nodes)))
	if first := n / int32(p.perRack) * int32(p.perRack); p.rng.IntN(2) == 0 {
		to = min(first+p.rng.Int32N(int32(p.perRack)), int32(len(p.nodes)-1))
	}
	return to, to != n
}

func (p *plant) tell(m *machine, n, to int32, own entry) {
	list := make([]entry, 1, 6)
	list[0] = own
	list = m.gossip.freshest(list, to, 3, func(e *entry) bool { return e.surplus > 0 && p.now-e.said < newsLasts })
	list = m.gossip.freshest(list, to, 2, func(e *entry) bool { return e.surplus == 0 && p.now-e.said < overLasts })
	m.spent += costNews
	level := p.level(n, to)
	p.news++
	p.bytes[level] += newsBytes
	p.queue.add(occasion{at: max(p.now, m.loopFree) + latency[level], kind: onNews, node: to, what: p.papers.put(datagram{list, p.useLines(m, n)})})
}

// freshest appends the n youngest entries that fit.
func (g *gossiper) freshest(list []entry, not int32, n int, fits func(*entry) bool) []entry {
	from := len(list)
	for k := range g.known {
		e := &g.known[k]
		if e.peer == not || !fits(e) {
			continue
		}
		at := len(list)
		for at > from && list[at-1].said < e.said {
			at--
		}
		if at == from+n {
			continue
		}
		if len(list) < from+n {
			list = append(list, entry{})
		}
		copy(list[at+1:], list[at:])
		list[at] = *e
	}
	return list
}

// useLines returns the uses that a node sends: its own, and the freshest that it knows of others.
func (p *plant) useLines(m *machine, n int32) (lines []useLine) {
	g := &m.gossip
	if own := m.core.Uses(); len(own) > 0 || g.reportedUses {
		lines, g.reportedUses = append(lines, useLine{n, own, p.now}), true
	}
	return append(lines, g.uses[:min(len(g.uses), tellUses-len(lines))]...)
}

// usesArrived stores the lines that are newer than the stored ones, and passes all uses to the core.
func (p *plant) usesArrived(m *machine, n int32, lines []useLine) {
	g, changed := &m.gossip, false
	for _, l := range lines {
		switch k := slices.IndexFunc(g.uses, func(o useLine) bool { return o.peer == l.peer }); {
		case l.peer == n:
		case k < 0:
			g.uses, changed = append(g.uses, l), true
		case g.uses[k].said < l.said:
			g.uses[k], changed = l, true
		}
	}
	if !changed {
		return
	}
	slices.SortStableFunc(g.uses, func(a, b useLine) int { return cmp.Compare(b.said, a.said) })
	var list []core.HomeUse
	for _, l := range g.uses {
		for _, u := range l.uses {
			list = append(list, core.HomeUse{Home: p.nodes[l.peer].id, Use: u})
		}
	}
	p.enqueue(m, n, inboxItem{letter: -1, ev: core.UsedElsewhere{List: list}})
}

func (p *plant) newsArrived(m *machine, n int32, news datagram) {
	m.spent += costNews
	p.usesArrived(m, n, news.uses)
	var fresh []core.Candidate
	g := &m.gossip
	for _, e := range news.entries {
		if e.peer == n || !g.adopt(p.now, e) {
			continue
		}
		level := p.level(n, e.peer)
		c := core.Candidate{Peer: p.nodes[e.peer].id, Level: uint8(level), Surplus: e.surplus, Age: p.now - e.said, RTT: 2 * latency[level], Home: e.home}
		if p.blind {
			c.Level, c.RTT = levelRack, 0
		}
		fresh = append(fresh, c)
		if e.surplus > 0 && p.now-e.said < 2*time.Second && g.heard(p.now) <= 2 {
			p.spread(m, n, p.ownEntry(m, n))
		}
	}
	if len(fresh) > 0 {
		p.enqueue(m, n, inboxItem{letter: -1, ev: core.Candidates{List: fresh}})
	}
}

// adopt stores an entry that is newer than the stored one, and reports whether that changes anything.
func (g *gossiper) adopt(now time.Duration, e entry) bool {
	oldest := 0
	for k := range g.known {
		o := &g.known[k]
		if o.peer == e.peer {
			if e.said <= o.said {
				return false
			}
			changed := e.surplus > 0 || o.surplus > 0
			*o = e
			return changed
		}
		if o.said < g.known[oldest].said {
			oldest = k
		}
	}
	if e.surplus == 0 {
		return false // it was not listed with a surplus either
	}
	if len(g.known) < mostKnown {
		g.known = append(g.known, e)
	} else {
		g.known[oldest] = e
	}
	return now-e.said < newsLasts
}
