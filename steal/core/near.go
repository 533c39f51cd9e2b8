package core

import (
	"slices"
	"strings"
)

// near holds the cluster's members and their distances from this node.
type near struct {
	members  []Member // sorted by peer; shared, so it must not be modified
	farthest uint8
	groups   []group // nearest first; the last group contains all members
}

// meet replaces the member list. The caller must not modify list afterwards. self identifies this node, regardless of
// the level in its entry.
func (n *near) meet(self PeerID, list []Member) {
	byPeer := func(a, b Member) int { return strings.Compare(string(a.Peer), string(b.Peer)) }
	n.members = list
	if !slices.IsSortedFunc(list, byPeer) {
		n.members = slices.SortedFunc(slices.Values(list), byPeer)
	}
	n.farthest = 0
	for k := range list {
		n.farthest = max(n.farthest, list[k].Level)
	}
	n.regroup(self)
}

// A group is the set of members at or below a given distance level.
type group struct {
	level   uint8
	members []int32 // indices into near.members; nil means all members
}

func (g *group) size(c *scout) int {
	if g.members == nil {
		return len(c.near.members)
	}
	return len(g.members)
}

func (g *group) member(c *scout, k int) *Member {
	if g.members != nil {
		k = int(g.members[k])
	}
	return &c.near.members[k]
}

// regroup builds a group for each level that has a member other than self.
func (n *near) regroup(self PeerID) {
	n.groups = nil
	var has [256]bool
	for k := range n.members {
		has[n.members[k].Level] = has[n.members[k].Level] || n.members[k].Peer != self
	}
	for level := range n.farthest {
		if !has[level] {
			continue
		}
		g := group{level: level}
		for k := range n.members {
			if n.members[k].Level <= level {
				g.members = append(g.members, int32(k))
			}
		}
		n.groups = append(n.groups, g)
	}
	n.groups = append(n.groups, group{level: n.farthest})
}

// find looks up a member by its ID.
func (n *near) find(p PeerID) (m Member, known bool) {
	k, known := slices.BinarySearchFunc(n.members, p, func(m Member, p PeerID) int { return strings.Compare(string(m.Peer), string(p)) })
	if known {
		m = n.members[k]
	}
	return m, known
}

// level returns the distance of a peer. An unknown peer counts as being as far as the farthest member.
func (n *near) level(p PeerID) uint8 {
	if m, known := n.find(p); known {
		return m.Level
	}
	return n.farthest
}
