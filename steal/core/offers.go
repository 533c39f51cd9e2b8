package core

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/internal/cause"
)

// A pendingOffer is a peer's offer that this node has not answered yet.
type pendingOffer struct {
	Offer
	receivedAt           time.Duration
	deferred             bool    // the answer waits until this node's own steal request is answered
	lowestRefusedService Service // lowest service among the jobs that were not below Offer.Below
}

// A newsKey identifies a News message, so that duplicates can be ignored.
type newsKey struct {
	source PeerID
	event  uint64
}

const (
	maxLifelines = 6
	maxNewsHops  = 4
	maxSeenNews  = 64 // the number of News messages that are remembered, so that none is forwarded twice
)

// setMembers replaces the member list and chooses the lifelines. It sorts the members by location, and picks those at
// exponentially growing strides from this node. Stride 1 is a neighbour, and the largest stride reaches across the
// cluster. The diameter of the resulting graph is about the number of lifelines times the growth factor (the cyclic
// hypercube of Saraswat et al., PPoPP 2011).
func (c *Core) setMembers(list []Member) {
	c.cluster.setMembers(c.cfg.ID, list)
	c.speeds.setMembers(list)
	byPlace := func(a, b Member) int {
		if d := strings.Compare(a.Place, b.Place); d != 0 {
			return d
		}
		return strings.Compare(string(a.Peer), string(b.Peer))
	}
	sorted := list
	if !slices.IsSortedFunc(list, byPlace) {
		sorted = slices.SortedFunc(slices.Values(list), byPlace)
	}
	me := slices.IndexFunc(sorted, func(m Member) bool { return m.Peer == c.cfg.ID })
	n := len(sorted)
	var lines []PeerID
	if me >= 0 && n > 1 {
		factor := max(2, int(math.Ceil(math.Pow(float64(n), 1.0/maxLifelines))))
		for stride := 1; stride < n && len(lines) < maxLifelines; stride *= factor {
			lines = append(lines, sorted[(me+stride)%n].Peer)
		}
	}
	c.thief.setLifelines(c, lines)
}

// setMembersKeepLifelines replaces the member list without choosing new lifelines. It only drops the lifelines that are no
// longer members.
func (c *Core) setMembersKeepLifelines(list []Member) {
	c.cluster.setMembers(c.cfg.ID, list)
	c.speeds.setMembers(list)
	c.thief.setLifelines(c, slices.DeleteFunc(slices.Clone(c.thief.lifelines), func(p PeerID) bool {
		_, member := c.cluster.find(p)
		return !member
	}))
}

func (t *thief) setLifelines(c *Core, lines []PeerID) {
	if slices.Equal(lines, t.lifelines) {
		return
	}
	t.withdrawLifelineOffers(c)
	t.lifelines = lines
	t.nextStealAt = c.now
}

// placeLifelineOffers leaves a standing offer at every lifeline.
func (c *Core) placeLifelineOffers() {
	if len(c.thief.lifelines) == 0 {
		return
	}
	c.thief.lastOfferNumber++
	c.thief.lifelineOffer = c.thief.lastOfferNumber
	c.thief.lifelineOfferBusy = c.freeCores() == 0
	for _, p := range c.thief.lifelines {
		c.offerTo(p, true)
	}
}

// withdrawLifelineOffers withdraws the standing offer from all lifelines that have it.
func (t *thief) withdrawLifelineOffers(c *Core) {
	if t.lifelineOffer == 0 {
		return
	}
	for _, p := range t.lifelines {
		if u := c.uplinks[p]; u != nil && u.offer.standing && u.offer.number == t.lifelineOffer {
			if u.offer.sent {
				u.send(Withdraw{t.lifelineOffer})
			}
			u.offer = ownOffer{}
		}
	}
	t.lifelineOffer = 0
}

// isTurn reports whether the offer is for the job of a bid.
func (o *Offer) isTurn() bool { return o.For != JobID{} }

// handleOffer records a peer's offer. serveOffers answers it at the end of the step.
func (c *Core) handleOffer(d *downlink, m *Offer) {
	if m.isTurn() {
		if len(d.bids.turns) < MaxBids*maxBidTasks {
			d.bids.turns, c.hasPendingTurns = append(d.bids.turns, pendingOffer{Offer: *m, receivedAt: c.now}), true
		}
		return
	}
	d.offers = append(d.offers[:0], pendingOffer{Offer: *m, receivedAt: c.now}) // a thief has one offer per peer
	if !d.inOfferingList {
		d.inOfferingList = true
		c.offeringPeers = append(c.offeringPeers, d)
	}
	if m.Cores != allCoresBusy {
		d.lastOffer = *m
	}
	c.serveOffersSoon()
}

// serveOffers answers the pending offers, nearest peer first. An ordinary offer is normally answered at once, and a
// standing offer only when there is work for it.
func (c *Core) serveOffers() {
	if !c.consumeRecheck(&c.offerRecheck) {
		return
	}
	slices.SortStableFunc(c.offeringPeers, func(a, b *downlink) int { return cmp.Compare(a.offerRank(), b.offerRank()) })
	left, waiting := c.offeringPeers[:0], false
	for _, d := range c.offeringPeers {
		for len(d.offers) > 0 && d.epochOpen && !d.disconnected && !d.offerExamined {
			c.answerOffer(d)
		}
		d.offerExamined = false
		waiting = waiting || d.isWaitingForWork()
		if d.inOfferingList = len(d.offers) > 0; d.inOfferingList {
			left = append(left, d)
		}
	}
	clear(c.offeringPeers[len(left):])
	c.offeringPeers = left
	if waiting {
		c.scheduleHedgeCheck()
		c.scheduleRebalance()
	}
	c.sendInvitations()
	c.inviteToCatchUp()
}

// offerRank returns the position of the peer's offer in the order of answering. Nearer peers come first, and a peer
// with no free core comes after all peers that have room.
func (d *downlink) offerRank() int {
	if d.hasBusyOffer() {
		return 256 + int(d.distanceLevel)
	}
	return int(d.distanceLevel)
}

// isWaitingForWork reports whether the peer has a pending offer and room for the tasks that it asks for.
func (d *downlink) isWaitingForWork() bool {
	return len(d.offers) > 0 && d.epochOpen && !d.disconnected && !d.hasBusyOffer()
}

// answerOffer answers a peer's oldest offer with a grant or a refusal, or leaves it pending.
func (c *Core) answerOffer(d *downlink) {
	o := d.offers[0]
	why, rest, ok := c.grantForOffer(d, &o)
	repeated := !ok && c.repeatStragglerAt(d)
	if why != cause.ProofPending && why != cause.FilesUnreported {
		delete(c.speeds.invitedAt, d.peer)
	}
	switch {
	case repeated:
	case ok:
		d.offers = slices.Delete(d.offers, 0, 1)
		c.inviter.forgetPeer(d.peer)
		if hops := c.newsHopLimit(rest); o.Standing && rest > 0 && hops > 0 {
			c.originatedNewsCount++
			d.send(News{Source: c.cfg.ID, Event: c.originatedNewsCount, Hops: hops, Rest: rest})
		}
	case o.Standing || why == cause.ProofPending || why == cause.FilesUnreported:
		d.offerExamined = true
	case o.Below == 0 && c.shouldDeferOffer(d, &o):
		d.offerExamined, d.offers[0].deferred = true, true
	default:
		d.offers = slices.Delete(d.offers, 0, 1)
		d.send(NoWork{Offer: o.N, Reason: why, Ask: c.suggestVictims(d.peer), Service: o.lowestRefusedService, Weight: c.totalWeight()})
	}
}

// handleNews records a node that has announced surplus work as a possible victim, and forwards the news to the peers
// that have standing offers at this node.
func (c *Core) handleNews(_ *uplink, m *News) {
	t := &c.thief
	k := newsKey{m.Source, m.Event}
	if m.Source == c.cfg.ID || slices.Contains(t.seenNews, k) {
		return
	}
	if len(t.seenNews) == maxSeenNews {
		t.seenNews = slices.Delete(t.seenNews, 0, 1)
	}
	t.seenNews = append(t.seenNews, k)
	t.updateVictims(c.now, []Candidate{{Peer: m.Source, Level: c.cluster.levelOf(m.Source), Surplus: m.Rest}})
	t.nextStealAt = min(t.nextStealAt, c.now+c.jitter(time.Millisecond))
	if m.Hops == 0 {
		return
	}
	for _, d := range c.offeringPeers {
		if d.epochOpen && !d.disconnected && slices.ContainsFunc(d.offers, func(s pendingOffer) bool { return s.Standing }) && d.peer != m.Source {
			d.send(News{Source: m.Source, Event: m.Event, Hops: m.Hops - 1, Rest: m.Rest})
		}
	}
}
