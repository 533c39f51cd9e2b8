package thief

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file chooses a thief's lifelines, and leaves its standing offer there. A thief has lifelines at each distance.
// It offers its cores at one distance after the other, nearest first. During a recursion it even asks one lifeline at a
// time, because almost every busy peer has children to give away. The earlier offers stay in place, so waiting for a distant
// peer never keeps the thief from nearby work. (Cluster-aware random stealing: van Nieuwpoort, Kielmann and Bal, PPoPP 2001.)

const (
	// maxLifelines is the number of lifelines if all peers are equally far away.
	maxLifelines = 6
	// Otherwise a thief has up to this many lifelines at the nearest level, at each level in between, and at the farthest.
	// Work thus spreads within a rack first, and still reaches other racks and zones.
	nearLifelines, middleLifelines, farLifelines = 3, 2, 3
	// maxMembersForHubs is the largest cluster in which one member may be the lifeline of all others. Each standing offer
	// keeps a connection open, so larger clusters spread their lifelines evenly.
	maxMembersForHubs = 32
	// ExportDelay is how long a victim usually needs to take a child out of a deque. A thief waits for that before it asks
	// the next lifeline, or a recursion would send it a child from each.
	ExportDelay = time.Millisecond
)

// chooseLifelines returns the lifelines of the member self. The members form a ring, sorted by location. The next member
// in that ring is always a lifeline. All members agree on the ring, so work reaches every member even if they disagree
// about their distances.
func chooseLifelines(self proto.PeerID, members []proto.Member) []proto.PeerID {
	byPlace := func(a, b proto.Member) int {
		return cmp.Or(strings.Compare(a.Place, b.Place), strings.Compare(string(a.Peer), string(b.Peer)))
	}
	if !slices.IsSortedFunc(members, byPlace) {
		members = slices.Clone(members)
		slices.SortFunc(members, byPlace)
	}
	position := slices.IndexFunc(members, func(m proto.Member) bool { return m.Peer == self })
	if position < 0 || len(members) < 2 {
		return nil
	}
	levels := groupByDistance(members, position)
	if len(levels) == 1 {
		return atGrowingStrides(levels[0], maxLifelines)
	}
	lifelines, nearer := atGrowingStrides(levels[0], nearLifelines), 1+len(levels[0])
	for k, peers := range levels[1:] {
		count := middleLifelines
		if k == len(levels)-2 {
			count = farLifelines
		}
		// If a few distant peers face many neighbours, only some of the neighbours make offers to them.
		rank := nearer - 1 - position%nearer
		if len(members) <= maxMembersForHubs || rank < max(len(peers), maxLifelines) {
			lifelines = append(lifelines, evenlySpaced(peers, count, rank, nearer)...)
		}
		nearer += len(peers)
	}
	if next := members[(position+1)%len(members)].Peer; !slices.Contains(lifelines, next) {
		lifelines = append(lifelines, next)
	}
	return lifelines
}

// groupByDistance groups the peers of the member at a position in the ring, nearest first. Beyond maxMembersForHubs it
// ignores the levels that follow from round trips. A node has measured few of those, and always the one to the member
// through which it joined, so that member would seem the nearest to everybody.
func groupByDistance(ring []proto.Member, position int) [][]proto.PeerID {
	groups := make([][]proto.PeerID, math.MaxUint8+1)
	for k := 1; k < len(ring); k++ {
		m := &ring[(position+k)%len(ring)]
		distance := m.Level
		if len(ring) > maxMembersForHubs {
			distance = placeDistance(ring[position].Place, m.Place)
		}
		groups[distance] = append(groups[distance], m.Peer)
	}
	return slices.DeleteFunc(groups, func(peers []proto.PeerID) bool { return len(peers) == 0 })
}

// placeDistance compares two values of Member.Place. It returns 3 if their zones differ, 2 if their racks do, 1 if only
// their hosts do, and otherwise 0.
func placeDistance(a, b string) uint8 {
	zoneA, restA, _ := strings.Cut(a, "/")
	zoneB, restB, _ := strings.Cut(b, "/")
	rackA, hostA, _ := strings.Cut(restA, "/")
	rackB, hostB, _ := strings.Cut(restB, "/")
	switch {
	case zoneA != zoneB:
		return 3
	case rackA != rackB:
		return 2
	case hostA != hostB:
		return 1
	}
	return 0
}

// atGrowingStrides picks up to count peers at exponentially growing strides. The diameter of the resulting graph is about
// count times the growth factor (the cyclic hypercube of Saraswat et al., PPoPP 2011).
func atGrowingStrides(peers []proto.PeerID, count int) (picked []proto.PeerID) {
	factor := max(2, int(math.Ceil(math.Pow(float64(len(peers)+1), 1/float64(count)))))
	for stride := 1; stride <= len(peers) && len(picked) < count; stride *= factor {
		picked = append(picked, peers[stride-1])
	}
	return picked
}

// evenlySpaced picks up to count peers for the member with the given rank in a group of neighbours. Neighbours get
// different peers, so that together they cover as many as possible.
func evenlySpaced(peers []proto.PeerID, count, rank, neighbours int) (picked []proto.PeerID) {
	count = min(count, len(peers))
	first := rank * max(1, len(peers)/(count*neighbours))
	for k := range count {
		picked = append(picked, peers[(first+k*len(peers)/count)%len(peers)])
	}
	return picked
}

// SetLifelines chooses the lifelines among the members. While the list is settling, it only drops those that have gone.
func (t *Thief) SetLifelines(members []proto.Member, isSettling bool) {
	lines := slices.DeleteFunc(slices.Clone(t.lifelines), func(p proto.PeerID) bool {
		_, isMember := t.Cluster.Find(p)
		return !isMember
	})
	if !isSettling && !t.IsMetered() {
		passesNothingOn := func(m proto.Member) bool { return m.IsMetered() || m.Peer != t.Config.ID && t.Trust.Restricts(m.Peer) }
		if slices.ContainsFunc(members, passesNothingOn) {
			members = slices.DeleteFunc(slices.Clone(members), passesNothingOn)
		}
		lines = chooseLifelines(t.Config.ID, members)
	}
	if !slices.Equal(lines, t.lifelines) {
		t.WithdrawLifelineOffers()
		t.lifelines, t.nextStealAt = lines, t.Now
	}
}

// placeLifelineOffers begins a new standing offer.
func (t *Thief) placeLifelineOffers() {
	if len(t.lifelines) == 0 {
		return
	}
	t.lastOfferNumber++
	t.lifelineOffer = t.lastOfferNumber
	t.lifelineOfferBusy = t.node.CoresToOffer() == 0
	order := slices.Clone(t.lifelines)
	if t.expectsChildren() {
		t.Rand.Shuffle(len(order), func(a, b int) { order[a], order[b] = order[b], order[a] })
	}
	slices.SortStableFunc(order, func(a, b proto.PeerID) int { return cmp.Compare(t.Cluster.LevelOf(a), t.Cluster.LevelOf(b)) })
	t.unaskedLifelines, t.widenAt = order, t.Now
	t.widenLifelineOffer()
}

// widenLifelineOffer leaves the standing offer at further lifelines. The nearer lifelines first get the time to answer.
func (t *Thief) widenLifelineOffer() {
	for len(t.unaskedLifelines) > 0 {
		if t.Now < t.widenAt {
			t.WakeAt(t.widenAt)
			return
		}
		p := t.unaskedLifelines[0]
		t.unaskedLifelines = t.unaskedLifelines[1:]
		if p != t.currentVictim { // otherwise RestoreLifelineOffer follows the answer
			t.offerTo(p, true)
		}
		isNextFarther := len(t.unaskedLifelines) > 0 && t.Cluster.LevelOf(t.unaskedLifelines[0]) > t.Cluster.LevelOf(p)
		if isNextFarther || t.expectsChildren() {
			t.widenAt = t.Now + ExportDelay
		}
	}
}

// WithdrawLifelineOffers withdraws the standing offer from all lifelines that have it.
func (t *Thief) WithdrawLifelineOffers() {
	if t.lifelineOffer == 0 {
		return
	}
	for _, p := range t.lifelines {
		if o := t.node.OfferAt(p); o.Standing && o.Number == t.lifelineOffer {
			t.node.WithdrawOffer(p)
		}
	}
	t.lifelineOffer, t.unaskedLifelines = 0, nil
}

// RestoreLifelineOffer restores the standing offer at a lifeline after another offer has temporarily replaced it.
func (t *Thief) RestoreLifelineOffer(p proto.PeerID) {
	if t.HasStandingOffer() && t.node.OfferAt(p).Number == 0 && slices.Contains(t.lifelines, p) {
		t.offerTo(p, true)
	}
}

// HasStandingOffer reports whether the thief has left an offer at its lifelines.
func (t *Thief) HasStandingOffer() bool { return t.lifelineOffer != 0 }

// NoteOfferWithoutCores records that the standing offer has been sent without a free core, and must be renewed later.
func (t *Thief) NoteOfferWithoutCores() { t.lifelineOfferBusy = true }

// AskedLifelines returns the lifelines that should have an offer now.
func (t *Thief) AskedLifelines() []proto.PeerID {
	return slices.DeleteFunc(slices.Clone(t.lifelines), func(p proto.PeerID) bool {
		return !t.HasStandingOffer() || slices.Contains(t.unaskedLifelines, p)
	})
}

// expectsChildren reports whether this node takes part in a recursion.
func (t *Thief) expectsChildren() bool { return t.Now < t.node.ChildrenExpectedUntil() }
