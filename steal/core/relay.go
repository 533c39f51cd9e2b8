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
	minLargeClusterSize = 64                            // members from which on the way matters
	relayFanout         = 32                            // thieves that ask the same member, in a group without parts
	offerDeferTimeout   = 500 * time.Millisecond        // an offer waits for another answer: a quarter of a thief's patience
	minLargeSurplus     = relayFanout * prefetchHorizon // what a fan of thieves would take
	maxDemand           = 1 << 20                       // cores or tasks: bounds sums, whatever peers report
	lastVictimTTL       = 3 * time.Second               // a peer that gave us work is asked again before a farther one
)

// isLargeCluster reports whether the cluster is so large that thieves ask by way of others.
func (c *peerSelector) isLargeCluster() bool {
	from := c.cfg.Crowd
	if from == 0 {
		from = minLargeClusterSize
	}
	return len(c.cluster.members) >= from
}

// chooseVictim returns the next peer to ask, and the source whose work is wanted. It prefers a peer that has invited us; then the
// one that gave us work a moment ago, unless a nearer one has much; else the next on the way to the source that is believed to have work.
// The last try may go to a large job instead (fallback). lends reports whether a peer holds something from here.
func (c *peerSelector) chooseVictim(lends func(PeerID) bool) (peer, source PeerID, ok bool) {
	t := &c.thief
	best, ok := t.pickVictim(c)
	if large := t.lastTryVictim(c); large != nil {
		return c.nextHopTo(large.Peer), large.Peer, true
	}
	switch {
	case !c.isLargeCluster(), ok && best.hasInvited:
		return best.Peer, best.Peer, ok
	case t.lastVictim != "" && c.now-t.lastStealAt < lastVictimTTL+c.lagAllowance() && !t.isBackingOff(c.now, t.lastVictim) && !(ok && best.Surplus >= minLargeSurplus && best.Level < c.cluster.levelOf(t.lastVictim) && !lends(best.Peer)):
		return t.lastVictim, t.lastStealSource, true
	case !ok:
		return "", "", false
	}
	return c.nextHopTo(best.Peer), best.Peer, true
}

// knowsLargeSurplus reports whether a thief in a small cluster believes that a peer it may ask has a lot of work. After one
// failed try, the thief then ignores peers that have only leftovers, even if they are nearer. In a large cluster,
// chooseVictim gets a similar effect by returning to the peer that gave work last.
func (c *peerSelector) knowsLargeSurplus() bool {
	return !c.isLargeCluster() && slices.ContainsFunc(c.thief.victims, func(b victimInfo) bool {
		return b.Surplus >= minLargeSurplus && b.Peer != c.cfg.ID && !c.thief.isBackingOff(c.now, b.Peer)
	})
}

// hasOnlyPrefetched reports whether a peer's surplus is just the few tasks that it has taken ahead for itself. These have
// usually started by the time the news arrives, so a thief that asks for them wastes its tries.
func (b *victimInfo) hasOnlyPrefetched() bool {
	return b.Surplus < minLargeSurplus && !b.isHome && !b.hasInvited
}

// hasGrantedTo reports whether a peer holds something from us.
func (c *grantor) hasGrantedTo(p PeerID) bool {
	d := c.downlinks[p]
	return d != nil && !d.holdsNothing()
}

// recordLastVictim remembers the peer that gave us work when we asked.
func (t *thief) recordLastVictim(p PeerID, now time.Duration, parts []Part) {
	if t.currentVictim == p && len(parts) > 0 {
		t.lastVictim, t.lastStealSource, t.lastStealAt, t.lastStealDepth = p, t.workSource, now, parts[0].Depth
	}
}

// grantsAtMaxDepth reports whether what a peer gives us can be lent on no more.
func (t *thief) grantsAtMaxDepth(p PeerID) bool {
	return p == t.lastVictim && t.lastStealDepth >= maxLeaseDepth
}

// nextHopTo returns the peer to ask for a source's work: the source itself, or a member on the way to it.
func (c *peerSelector) nextHopTo(source PeerID) PeerID {
	t := &c.thief
	if t.failedTries >= maxStealTries-1 && c.rng.IntN(len(c.cluster.members)) < 2*relayFanout {
		return source // some of us, since the others of us may have failed alike
	}
	far := c.cluster.levelOf(source)
	s := hashPeerID(source)
	for k, g := range c.cluster.groups {
		apart := k > 0
		switch {
		case g.level < far:
			if p := c.groupRelay(s, g, apart); p != "" {
				return p
			}
		case apart:
			return source
		default:
			p, _ := c.relayParent(s, g)
			return cmp.Or(p, source)
		}
	}
	return source
}

// groupRelay returns the member that asks for a group, or the one between us and that member; empty: we ask for the group.
// apart: the group has parts, and we ask for one of them.
func (c *peerSelector) groupRelay(s uint64, g distanceGroup, apart bool) (p PeerID) {
	if !apart {
		if p, first := c.relayParent(s, g); !first {
			return p
		}
	}
	least := relayRank(s, c.cfg.ID)
	for k := range g.size(c) {
		m := g.member(c, k).Peer
		if w := relayRank(s, m); w < least && m != c.cfg.ID && !c.thief.isBackingOff(c.now, m) {
			least, p = w, m
		}
	}
	return p
}

// relayParent returns the member between us and the speaker of a group without parts. A large group forms a heap
// with relayFanout children each; the member is the one above us there. Places in the order are estimated from the weights, which are
// spread evenly. first: there is no such member.
func (c *peerSelector) relayParent(s uint64, g distanceGroup) (p PeerID, first bool) {
	n := g.size(c)
	place := func(p PeerID) int {
		hi, _ := bits.Mul64(relayRank(s, p), uint64(n))
		return int(hi)
	}
	mine, below := place(c.cfg.ID), relayFanout
	if n <= 2*relayFanout || mine < below {
		return "", true
	}
	for below*relayFanout <= mine {
		below *= relayFanout
	}
	at := int(relayRank(s+1, c.cfg.ID) % uint64(n)) // so that there are about as many below each
	for range 4 * n / below {
		if m := g.member(c, at).Peer; place(m) < below && m != c.cfg.ID && !c.thief.isBackingOff(c.now, m) {
			return m, false
		}
		at = (at + 1) % n
	}
	return "", true
}

// shouldDeferOffer reports whether an offer that cannot be met now waits until our own offer is answered.
func (c *Core) shouldDeferOffer(d *downlink, o *pendingOffer) bool {
	t, until := &c.thief, o.receivedAt+offerDeferTimeout+c.lagAllowance()/2
	if !c.isLargeCluster() || c.noWorkReason() != "" || t.failedTries > 0 || c.now >= until || c.now < t.nextStealAt && t.currentVictim == "" {
		return false
	}
	source, ask := t.workSource, t.currentVictim
	if ask == "" {
		var ok bool
		if ask, source, ok = c.chooseVictim(c.hasGrantedTo); !ok {
			return false
		}
	}
	if t.grantsAtMaxDepth(ask) {
		return false // what comes from there cannot be lent on
	}
	if ask == d.peer || !precedesInRelayOrder(source, c.cfg.ID, d.peer) {
		return false
	}
	c.serveOffersAt(until)
	return true
}

// precedesInRelayOrder reports whether a comes before b in a source's order.
func precedesInRelayOrder(source, a, b PeerID) bool {
	s := hashPeerID(source)
	return b != source && (a == source || relayRank(s, a) < relayRank(s, b))
}

// A demand is the sum of what waiting thieves ask for.
type combinedDemand struct {
	cores int32
	tasks uint32
	work  time.Duration
}

// newsHops returns how far news of a surplus travels: to about as many members as the surplus can feed.
func (c *peerSelector) newsHops(rest time.Duration) uint8 {
	if !c.isLargeCluster() {
		return maxNewsHops
	}
	hops := uint8(0)
	for n := rest / prefetchHorizon; n >= maxLifelines && hops < maxNewsHops; n /= maxLifelines {
		hops++
	}
	return hops
}

// deferredDemand returns the sum of the offers that wait for our own answer.
func (c *Core) deferredDemand() (n combinedDemand) {
	if !c.isLargeCluster() {
		return combinedDemand{}
	}
	for _, d := range c.offeringPeers {
		if d.isWaitingForWork() && d.offers[0].deferred {
			n.add(&d.offers[0].Offer)
		}
	}
	return n
}

func (n *combinedDemand) add(o *Offer) {
	n.cores = min(n.cores+min(max(o.Cores, 0), maxDemand), maxDemand)
	n.tasks = min(n.tasks+min(o.Tasks, maxDemand), maxDemand)
	n.work = min(n.work+min(max(o.Time, 0), maxDemand*prefetchHorizon), maxDemand*prefetchHorizon)
}

// hashPeerID is FNV-1a of a name, mixed.
func hashPeerID(p PeerID) uint64 {
	h := uint64(14695981039346656037)
	for k := range len(p) {
		h = (h ^ uint64(p[k])) * 1099511628211
	}
	return mixHash(h)
}

// relayRank returns a member's place in the order of a source.
func relayRank(source uint64, p PeerID) uint64 { return mixHash(source ^ hashPeerID(p)) }
