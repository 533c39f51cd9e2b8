package core

import (
	"cmp"
	"slices"
)

// This file tells where tasks are that have left the queue of their home, and how many run. Members of a gang that has not started do not run, although they hold cores.

// Running returns how many tasks of a job of this home run, here and at peers. Holders do not report each start, but take tasks for free cores: what a peer holds
// counts as running, up to its number of cores. What a busy peer has lent on is therefore left out. It costs the number of pieces that are out.
func (c *Core) Running(id JobID, cores func(PeerID) int) (n uint64) {
	j := c.jobs[id]
	if j == nil {
		return 0
	}
	for _, h := range c.local.held(id) {
		if !j.waitsForOthers(h.Lo) {
			n += h.Len()
		}
	}
	for _, d := range c.downList {
		there := uint64(0)
		for _, h := range d.held(id) {
			if !j.waitsForOthers(h.Lo) {
				there += h.Len()
			}
		}
		if there > 0 {
			n += min(there, uint64(max(0, cores(d.peer))))
		}
	}
	return n
}

// A Whereabout is the place of some tasks of a job that have no outcome yet.
type Whereabout struct {
	Tasks   Span
	Peer    PeerID // that has them: this process, or the peer that it gave them to
	Running bool   // false: not started, or not known to have
	Frozen  string // for which tenant or job they are frozen here; empty: they are not
}

// Whereabouts returns where the tasks s of a job are, in the order of their indices. Tasks that wait in the queue of
// their home, or that are not here at all, are left out. It costs the number of pieces in s.
func (c *Core) Whereabouts(id JobID, s Span) (all []Whereabout) {
	for _, d := range slices.Concat([]*downlink{c.local}, c.downList) {
		if c.jobs[id] == nil {
			break // what this process lent on for another home is among the slots below
		}
		for _, h := range d.held(id) {
			if both, ok := h.meet(s); ok {
				all = append(all, Whereabout{Tasks: both, Peer: d.peer, Running: (h.known || h.recorded) && !c.jobs[id].waitsForOthers(h.Lo)})
			}
		}
	}
	for _, u := range c.upOrder {
		h := u.held(id)
		if h == nil {
			continue
		}
		for k := h.find(s.Lo); k < len(h.slots) && h.slots[k].Lo < s.Hi; k++ {
			q := &h.slots[k]
			both, _ := q.meet(s)
			switch q.state {
			case ClaimUnstarted, ClaimRunning:
				all = append(all, Whereabout{Tasks: both, Peer: c.cfg.ID, Running: q.state == ClaimRunning && !c.waitsAtGate(h.piece(q))})
			case ClaimSub:
				all = append(all, Whereabout{Tasks: both, Peer: q.to})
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

// A FrozenPiece is one that is frozen here, and the tenant or job that has its cores.
type FrozenPiece struct {
	Piece
	For string
}

// Frozen returns the pieces that are frozen here, in no order.
func (c *machine) Frozen() (all []FrozenPiece) {
	for p, r := range c.runs {
		if r.frozen > 0 {
			all = append(all, FrozenPiece{p, cmp.Or(r.frozenFor.terms.As, r.frozenFor.id.String())})
		}
	}
	return all
}
