package core

import (
	"slices"
	"strings"
)

// memberIndex holds the cluster's members and their distances from this node.
type memberIndex struct {
	members  []Member // the members, sorted by peer; the slice is shared and must not be modified
	maxLevel uint8
	groups   []distanceGroup // the members within each distance, nearest first; the last group contains all members
}

// setMembers replaces the member list. The caller must not modify list afterwards. self identifies this node,
// regardless of the level in its entry.
func (n *memberIndex) setMembers(self PeerID, list []Member) {
	byPeer := func(a, b Member) int { return strings.Compare(string(a.Peer), string(b.Peer)) }
	n.members = list
	if !slices.IsSortedFunc(list, byPeer) {
		n.members = slices.SortedFunc(slices.Values(list), byPeer)
	}
	n.maxLevel = 0
	for k := range list {
		n.maxLevel = max(n.maxLevel, list[k].Level)
	}
	n.rebuildGroups(self)
}

// A distanceGroup is the set of members at or below a given distance level.
type distanceGroup struct {
	level   uint8
	members []int32 // indices into memberIndex.members; nil means all members
}

func (g *distanceGroup) size(c *peerSelector) int {
	if g.members == nil {
		return len(c.cluster.members)
	}
	return len(g.members)
}

func (g *distanceGroup) member(c *peerSelector, k int) *Member {
	if g.members != nil {
		k = int(g.members[k])
	}
	return &c.cluster.members[k]
}

// rebuildGroups builds a group for each level that has a member other than self.
func (n *memberIndex) rebuildGroups(self PeerID) {
	n.groups = nil
	var has [256]bool
	for k := range n.members {
		has[n.members[k].Level] = has[n.members[k].Level] || n.members[k].Peer != self
	}
	for level := range n.maxLevel {
		if !has[level] {
			continue
		}
		g := distanceGroup{level: level}
		for k := range n.members {
			if n.members[k].Level <= level {
				g.members = append(g.members, int32(k))
			}
		}
		n.groups = append(n.groups, g)
	}
	n.groups = append(n.groups, distanceGroup{level: n.maxLevel})
}

// find looks up a member by its ID.
func (n *memberIndex) find(p PeerID) (m Member, known bool) {
	k, known := slices.BinarySearchFunc(n.members, p, func(m Member, p PeerID) int { return strings.Compare(string(m.Peer), string(p)) })
	if known {
		m = n.members[k]
	}
	return m, known
}

// levelOf returns the distance of a peer. An unknown peer counts as being as far as the farthest member.
func (n *memberIndex) levelOf(p PeerID) uint8 {
	if m, known := n.find(p); known {
		return m.Level
	}
	return n.maxLevel
}

// countNearerThan returns the number of members below a distance level, including this node if it has such neighbours.
func (n *memberIndex) countNearerThan(level uint8) (count int) {
	for _, g := range n.groups {
		if g.level < level {
			count = len(g.members)
		}
	}
	return count
}
