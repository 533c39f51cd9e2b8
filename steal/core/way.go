package core

import (
	"cmp"
	"math/bits"
	"slices"
	"time"
)

// This file chooses the way to a source of work that many thieves believe in. If all of a large cluster
// asked the home of a million tasks, the dials alone would keep that home busy for seconds. So a
// thief asks a nearer member: in each group of members that are nearer than the source, one speaker
// asks for the whole group. The speaker follows from the names of source and members (highest random
// weight: Thaler and Ravishankar, 1998), without election or messages: a rack's speaker asks the
// zone's, and that one the source. A member that is asked meanwhile keeps the offers
// until its own is answered (combining: Goodman, Vernon and Woest, ASPLOS 1989). That makes it
// a middle, with the usual leases.
//
// A speaker that does not answer, or has nothing, is not asked for a while, like any
// peer. Of the thieves that try for the last time, some dozens ask the source itself. The member that a thief
// asks precedes it in the source's order, so waiting members never form a cycle.

const (
	crowdFrom  = 64                     // members from which on the way matters
	wayFan     = 32                     // thieves that ask the same member, in a group without parts
	keepFor    = 500 * time.Millisecond // an offer waits for another answer: a quarter of a thief's patience
	muchFrom   = wayFan * takeAhead     // what a fan of thieves would take
	demandMost = 1 << 20                // cores or tasks: bounds sums, whatever peers report
	feedsFor   = 3 * time.Second        // a peer that gave us work is asked again before a farther one
)

// crowded reports whether the cluster is so large that thieves ask by way of others.
func (c *scout) crowded() bool {
	from := c.cfg.Crowd
	if from == 0 {
		from = crowdFrom
	}
	return len(c.near.members) >= from
}

// chooseVictim returns the next peer to ask, and the source whose work is wanted. It prefers a peer that has invited us; then the
// one that gave us work a moment ago, unless a nearer one has much; else the next on the way to the source that is believed to have work.
// The last try may go to a large job instead (fallback). lends reports whether a peer holds something from here.
func (c *scout) chooseVictim(lends func(PeerID) bool) (peer, source PeerID, ok bool) {
	t := &c.thief
	best, ok := t.pick(c)
	if large := t.fallback(c); large != nil {
		return c.byWay(large.Peer), large.Peer, true
	}
	switch {
	case !c.crowded(), ok && best.invited:
		return best.Peer, best.Peer, ok
	case t.feeder != "" && c.now-t.fedAt < feedsFor+c.strain() && !t.shunned(c.now, t.feeder) && !(ok && best.Surplus >= muchFrom && best.Level < c.near.level(t.feeder) && !lends(best.Peer)):
		return t.feeder, t.feedFor, true
	case !ok:
		return "", "", false
	}
	return c.byWay(best.Peer), best.Peer, true
}

// knowsPlenty reports whether a thief in a small cluster believes that a peer it may ask has a lot of work. After one
// failed try, the thief then ignores peers that have only leftovers, even if they are nearer. In a large cluster,
// chooseVictim gets a similar effect by returning to the peer that gave work last.
func (c *scout) knowsPlenty() bool {
	return !c.crowded() && slices.ContainsFunc(c.thief.beliefs, func(b belief) bool {
		return b.Surplus >= muchFrom && b.Peer != c.cfg.ID && !c.thief.shunned(c.now, b.Peer)
	})
}

// onlyLeftovers reports whether a peer's surplus is just the few tasks that it has taken ahead for itself. These have
// usually started by the time the news arrives, so a thief that asks for them wastes its tries.
func (b *belief) onlyLeftovers() bool { return b.Surplus < muchFrom && !b.isHome && !b.invited }

// lends reports whether a peer holds something from us.
func (c *grantor) lends(p PeerID) bool { d := c.downs[p]; return d != nil && !d.empty() }

// fedBy remembers the peer that gave us work when we asked.
func (t *thief) fedBy(p PeerID, now time.Duration, parts []Part) {
	if t.asking == p && len(parts) > 0 {
		t.feeder, t.feedFor, t.fedAt, t.fedDepth = p, t.source, now, parts[0].Depth
	}
}

// fedDeep reports whether what a peer gives us can be lent on no more.
func (t *thief) fedDeep(p PeerID) bool { return p == t.feeder && t.fedDepth >= maxDepth }

// byWay returns the peer to ask for a source's work: the source itself, or a member on the way to it.
func (c *scout) byWay(source PeerID) PeerID {
	t := &c.thief
	if t.tries >= triesBeforeQuiet-1 && c.rng.IntN(len(c.near.members)) < 2*wayFan {
		return source // some of us, since the others of us may have failed alike
	}
	far := c.near.level(source)
	s := nameHash(source)
	for k, g := range c.near.groups {
		apart := k > 0
		switch {
		case g.level < far:
			if p := c.speaker(s, g, apart); p != "" {
				return p
			}
		case apart:
			return source
		default:
			p, _ := c.between(s, g)
			return cmp.Or(p, source)
		}
	}
	return source
}

// speaker returns the member that asks for a group, or the one between us and that member; empty: we ask for the group.
// apart: the group has parts, and we ask for one of them.
func (c *scout) speaker(s uint64, g group, apart bool) (p PeerID) {
	if !apart {
		if p, first := c.between(s, g); !first {
			return p
		}
	}
	least := order(s, c.cfg.ID)
	for k := range g.size(c) {
		m := g.member(c, k).Peer
		if w := order(s, m); w < least && m != c.cfg.ID && !c.thief.shunned(c.now, m) {
			least, p = w, m
		}
	}
	return p
}

// between returns the member between us and the speaker of a group without parts. A large group forms a heap
// with wayFan children each; the member is the one above us there. Places in the order are estimated from the weights, which are
// spread evenly. first: there is no such member.
func (c *scout) between(s uint64, g group) (p PeerID, first bool) {
	n := g.size(c)
	place := func(p PeerID) int {
		hi, _ := bits.Mul64(order(s, p), uint64(n))
		return int(hi)
	}
	mine, below := place(c.cfg.ID), wayFan
	if n <= 2*wayFan || mine < below {
		return "", true
	}
	for below*wayFan <= mine {
		below *= wayFan
	}
	at := int(order(s+1, c.cfg.ID) % uint64(n)) // so that there are about as many below each
	for range 4 * n / below {
		if m := g.member(c, at).Peer; place(m) < below && m != c.cfg.ID && !c.thief.shunned(c.now, m) {
			return m, false
		}
		at = (at + 1) % n
	}
	return "", true
}

// keepsOffer reports whether an offer that cannot be met now waits until our own offer is answered.
func (c *Core) keepsOffer(d *downlink, o *standing) bool {
	t, until := &c.thief, o.came+keepFor+c.strain()/2
	if !c.crowded() || c.takesNone() != "" || t.tries > 0 || c.now >= until || c.now < t.nextAsk && t.asking == "" {
		return false
	}
	source, ask := t.source, t.asking
	if ask == "" {
		var ok bool
		if ask, source, ok = c.chooseVictim(c.lends); !ok {
			return false
		}
	}
	if t.fedDeep(ask) {
		return false // what comes from there cannot be lent on
	}
	if ask == d.peer || !before(source, c.cfg.ID, d.peer) {
		return false
	}
	c.serveAgain(until)
	return true
}

// before reports whether a comes before b in a source's order.
func before(source, a, b PeerID) bool {
	s := nameHash(source)
	return b != source && (a == source || order(s, a) < order(s, b))
}

// A demand is the sum of what waiting thieves ask for.
type demand struct {
	cores int32
	tasks uint32
	time  time.Duration
}

// newsHops returns how far news of a surplus travels: to about as many members as the surplus can feed.
func (c *scout) newsHops(rest time.Duration) uint8 {
	if !c.crowded() {
		return newsHops
	}
	hops := uint8(0)
	for n := rest / takeAhead; n >= maxLifelines && hops < newsHops; n /= maxLifelines {
		hops++
	}
	return hops
}

// kept returns the sum of the offers that wait for our own answer.
func (c *Core) kept() (n demand) {
	if !c.crowded() {
		return demand{}
	}
	for _, d := range c.offering {
		if d.waits() && d.offers[0].kept {
			n.add(&d.offers[0].Offer)
		}
	}
	return n
}

func (n *demand) add(o *Offer) {
	n.cores = min(n.cores+min(max(o.Cores, 0), demandMost), demandMost)
	n.tasks = min(n.tasks+min(o.Tasks, demandMost), demandMost)
	n.time = min(n.time+min(max(o.Time, 0), demandMost*takeAhead), demandMost*takeAhead)
}

// nameHash is FNV-1a of a name, mixed.
func nameHash(p PeerID) uint64 {
	h := uint64(14695981039346656037)
	for k := range len(p) {
		h = (h ^ uint64(p[k])) * 1099511628211
	}
	return mix(h)
}

// order returns a member's place in the order of a source.
func order(source uint64, p PeerID) uint64 { return mix(source ^ nameHash(p)) }
