package core

import (
	"cmp"
	"slices"
)

// This file reports where tasks are after they have left their home node's queue, and how many are running. Members of
// a gang that has not started do not count as running, although they hold cores.

// Running estimates how many tasks of a local job are running on any node. Holders do not report each start, but they
// take tasks for free cores, so a peer's tasks count as running up to its number of cores. Tasks that a busy peer has
// sub-granted are therefore left out. The cost is linear in the number of pieces that are started or granted.
func (c *Core) Running(id JobID, cores func(PeerID) int) (n uint64) {
	j := c.jobs[id]
	if j == nil {
		return 0
	}
	for _, h := range c.localHolds.holdsOf(id) {
		if !j.isWaitingForGang(h.Lo) {
			n += h.Len()
		}
	}
	for _, d := range c.activeDownlinks {
		there := uint64(0)
		for _, h := range d.holdsOf(id) {
			if !j.isWaitingForGang(h.Lo) {
				there += h.Len()
			}
		}
		if there > 0 {
			n += min(there, uint64(max(0, cores(d.peer))))
		}
	}
	return n
}

// A Whereabout is the location of some tasks of a job that have no outcome yet.
type Whereabout struct {
	Tasks   Span
	Peer    PeerID // the holder: this node, or the peer to which it granted the tasks
	Running bool   // false if the tasks are not known to have started
	Frozen  string // the tenant or job for which this node has frozen the tasks, or ""
}

// Whereabouts returns the locations of the tasks in s, in index order. It omits tasks that are queued at their home
// node or unknown to this node. The cost is linear in the number of pieces in s.
func (c *Core) Whereabouts(id JobID, s Span) (all []Whereabout) {
	for _, d := range slices.Concat([]*downlink{c.localHolds}, c.activeDownlinks) {
		if c.jobs[id] == nil {
			break // tasks of other home nodes are found among the held pieces below
		}
		for _, h := range d.holdsOf(id) {
			if both, ok := h.intersect(s); ok {
				all = append(all, Whereabout{Tasks: both, Peer: d.peer, Running: (h.knownStarted || h.startRecorded) && !c.jobs[id].isWaitingForGang(h.Lo)})
			}
		}
	}
	for _, u := range c.activeUplinks {
		h := u.findJob(id)
		if h == nil {
			continue
		}
		for k := h.searchSlot(s.Lo); k < len(h.slots) && h.slots[k].Lo < s.Hi; k++ {
			q := &h.slots[k]
			both, _ := q.intersect(s)
			switch q.state {
			case ClaimUnstarted, ClaimRunning:
				all = append(all, Whereabout{Tasks: both, Peer: c.cfg.ID, Running: q.state == ClaimRunning && !c.isWaitingForGang(h.pieceOf(q))})
			case ClaimSub:
				all = append(all, Whereabout{Tasks: both, Peer: q.subHolder})
			}
		}
	}
	for _, f := range c.Frozen() {
		for k := range all {
			if w := &all[k]; f.Job == id && w.Peer == c.cfg.ID && w.Running && f.Lo <= w.Tasks.Lo && w.Tasks.Lo < f.Hi {
				w.Frozen = f.For
			}
		}
	}
	slices.SortStableFunc(all, func(a, b Whereabout) int { return cmp.Compare(a.Tasks.Lo, b.Tasks.Lo) })
	return all
}

// A FrozenPiece is a piece that is frozen on this node. For names the tenant or job that is using its cores.
type FrozenPiece struct {
	Piece
	For string
}

// Frozen returns the pieces that are frozen on this node, in no particular order.
func (c *machine) Frozen() (all []FrozenPiece) {
	for p, r := range c.runs {
		if r.isFrozenForOwner() {
			all = append(all, FrozenPiece{p, machineOwner})
		} else if r.frozenAt > 0 {
			all = append(all, FrozenPiece{p, cmp.Or(r.frozenFor.terms.As, r.frozenFor.jobID.String())})
		}
	}
	return all
}
