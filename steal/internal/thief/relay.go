package thief

import (
	"cmp"
	"math/bits"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file routes steal requests through relays when many thieves want work from the same source. If a whole large
// cluster asked the home node of a million tasks, the new connections alone would keep that node busy for seconds. A
// thief therefore asks a nearer member. In each group of members that are nearer to each other than to the source, one
// relay asks on behalf of the whole group: a rack's relay asks the zone's relay, which asks the source.
//
// Every member computes the relay from the names of the source and the members, without an election or any messages
// (highest random weight: Thaler and Ravishankar, 1998). A relay defers the offers that it receives until its own offer
// is answered (combining: Goodman, Vernon and Woest, ASPLOS 1989). It then acts as a middle, with the usual leases.
//
// Thieves back off from a relay that does not answer or has no work, as from any other peer. On their last try, a few
// dozen thieves ask the source directly. A thief always asks a member that precedes it in the source's relay order, so
// waiting members never form a cycle.

// These constants keep the thieves of a large cluster from all connecting to the home node of one large job.
const (
	relayFanout      = 32                            // thieves for which one nearby member (a relay) asks
	MinLargeSurplus  = relayFanout * PrefetchHorizon // enough work to keep relayFanout thieves busy
	LastVictimTTL    = 3 * time.Second               // how long a thief prefers the peer that granted tasks last
	richestVictimTTL = time.Second                   // how long news of a recursion justifies a direct request
)

// recordLastVictim remembers p if its grant answers the current steal request.
func (t *Thief) recordLastVictim(p proto.PeerID, parts []proto.Part) {
	if t.currentVictim == p && len(parts) > 0 {
		t.lastVictim, t.lastStealSource, t.lastStealAt, t.lastStealDepth = p, t.workSource, t.Now, parts[0].Depth
	}
}

// grantsAtMaxDepth reports whether p is the last victim and its tasks were too deep in the tree of leases to be
// sub-granted again.
func (t *Thief) grantsAtMaxDepth(p proto.PeerID) bool {
	return p == t.lastVictim && t.lastStealDepth >= proto.MaxLeaseDepth
}

// nextHopTo returns the peer to ask for the work that source has: source itself, or a nearer member that asks on behalf
// of several thieves (a relay).
func (t *Thief) nextHopTo(source proto.PeerID) proto.PeerID {
	if t.IsMetered() || t.Trust.Restricts(source) {
		return source
	}
	if t.failedTries >= MaxStealTries-1 && t.Rand.IntN(len(t.Cluster.Members)) < 2*relayFanout {
		// The members that pass requests on may all have failed in the same way, so a few thieves bypass them.
		return source
	}
	far := t.Cluster.LevelOf(source)
	s := proto.HashPeerID(source)
	for k, g := range t.Cluster.Groups {
		apart := k > 0
		switch {
		case g.Level < far:
			if p := t.groupRelay(s, g, apart); p != "" {
				return p
			}
		case apart:
			return source
		default:
			p, _ := t.relayParent(s, g)
			return cmp.Or(p, source)
		}
	}
	return source
}

// groupRelay returns the next member to ask within a group, for the work of the node with hash s. That is the member
// that asks on behalf of the group (its relay), or an intermediate relay in a large group. The result is empty if this
// node is the group's relay itself. apart means that the group has subgroups, and this node is the relay of one of
// them.
func (t *Thief) groupRelay(s uint64, g proto.DistanceGroup, apart bool) (p proto.PeerID) {
	if !apart {
		if p, first := t.relayParent(s, g); !first {
			return p
		}
	}
	least := relayRank(s, t.Config.ID)
	for k := range g.Size(t.Step) {
		m := g.Member(t.Step, k).Peer
		if w := relayRank(s, m); w < least && t.mayRelay(g.Member(t.Step, k)) {
			least, p = w, m
		}
	}
	return p
}

// relayParent returns the member that passes this node's requests on to the one that asks for the whole group (its
// relay), in a group without subgroups. The members of a large group form a heap with relayFanout children per member,
// and the result is a member on a level above this node. Positions in the heap are estimated from the members' ranks,
// which are evenly distributed. first is true if there is no such member.
func (t *Thief) relayParent(s uint64, g proto.DistanceGroup) (p proto.PeerID, first bool) {
	n := g.Size(t.Step)
	place := func(p proto.PeerID) int {
		hi, _ := bits.Mul64(relayRank(s, p), uint64(n))
		return int(hi)
	}
	mine, below := place(t.Config.ID), relayFanout
	if n <= 2*relayFanout || mine < below {
		return "", true
	}
	for below*relayFanout <= mine {
		below *= relayFanout
	}
	// A pseudo-random start spreads the thieves evenly over the members above them.
	at := int(relayRank(s+1, t.Config.ID) % uint64(n))
	for range 4 * n / below {
		if m := g.Member(t.Step, at).Peer; place(m) < below && t.mayRelay(g.Member(t.Step, at)) {
			return m, false
		}
		at = (at + 1) % n
	}
	return "", true
}

// mayRelay reports whether another member may be asked to pass on a request.
func (t *Thief) mayRelay(m *proto.Member) bool {
	return m.Peer != t.Config.ID && !t.isBackingOff(m.Peer) && !m.IsMetered() && !t.Trust.Restricts(m.Peer)
}

// precedesInRelayOrder reports whether a comes before b in the order in which members pass on requests for the work of
// source.
func precedesInRelayOrder(source, a, b proto.PeerID) bool {
	s := proto.HashPeerID(source)
	return b != source && (a == source || relayRank(s, a) < relayRank(s, b))
}

// relayRank returns a member's rank in the order in which members pass on requests for the work of the node with hash
// source. The lowest rank comes first.
func relayRank(source uint64, p proto.PeerID) uint64 {
	return proto.MixHash(source ^ proto.HashPeerID(p))
}

// RelaysFor reports whether this node is asking for work, or is about to, and could pass it on to a peer.
func (t *Thief) RelaysFor(p proto.PeerID) bool {
	if !t.IsLargeCluster() || t.IsMetered() || t.failedTries > 0 || t.Now < t.nextStealAt && t.currentVictim == "" {
		return false
	}
	victim, source, ok := t.currentVictim, t.workSource, true
	if victim == "" {
		victim, source, ok = t.routeToWork()
	}
	return ok && !t.grantsAtMaxDepth(victim) && victim != p && precedesInRelayOrder(source, t.Config.ID, p)
}
