package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file is the holder's side of handling nodes that lack a job's program or directory (missing.go). A holder that
// fails to start a command hands back the job's other waiting commands. A middle stops sub-granting a job to a peer
// that failed to start one of its commands.

// returnUnlent runs on a node without cores. It hands back tasks that the node took on behalf of peers, if no peer has
// taken them within refusalLasts.
func (c *Core) returnUnlent() {
	if c.cores > 0 {
		return
	}
	for _, u := range c.upOrder {
		for _, h := range u.order {
			var back []Piece
			for _, q := range h.waiting() {
				if at := q.born + refusalLasts; c.now < at {
					c.alarm(at)
				} else {
					back = append(back, h.piece(q))
				}
			}
			u.handBack(h, back, reasonUnlent)
		}
		u.tidy()
	}
}

// handBack returns unstarted pieces to the grantor.
func (u *uplink) handBack(h *heldJob, pieces []Piece, why string) {
	for _, p := range pieces {
		h.each(p.Span, p.Attempt, func(q *slot) bool {
			u.end(End{Piece: h.piece(q), Kind: EndReturned, Refused: why, Warrant: q.warrant})
			u.core.stats.HandedBack += q.Len()
			return false
		})
	}
}

// A startable records whether any command of another home node's job has started on this node.
type startable struct {
	id   JobID
	able bool
}

// maxStartable limits the number of startable records.
const maxStartable = 64

// couldStart records whether a held command was able to start on this node. If no command of the job has started so
// far, its remaining waiting tasks are handed back.
func (c *Core) couldStart(u *uplink, h *heldJob, of *lot, o *Outcome) {
	if h.terms.Kind != task.KindProc || o.aboutTasks() {
		return
	}
	k := slices.IndexFunc(c.startables, func(s startable) bool { return s.id == h.id })
	if k < 0 {
		if len(c.startables) == maxStartable {
			c.startables = slices.Delete(c.startables, 0, 1)
		}
		k = len(c.startables)
		c.startables = append(c.startables, startable{id: h.id})
	}
	s := &c.startables[k]
	if s.able = s.able || !o.unstarted(); s.able || of.anyway {
		return
	}
	var back []Piece
	for _, q := range h.waiting() {
		if !q.anyway {
			back = append(back, h.piece(q))
		}
	}
	u.handBack(h, back, reasonLacks)
}

// cannotStart reports whether commands of another home node's job have failed to start on this node, and none has run.
func (c *holder) cannotStart(id JobID) bool {
	return slices.ContainsFunc(c.startables, func(s startable) bool { return s.id == id && !s.able })
}

// learn records whether the peer that produced an outcome was able to start the job's commands. This affects only tasks
// that are already held, because later grants list the nodes to avoid.
func (h *heldJob) learn(c *Core, o *Outcome) {
	switch {
	case h.terms.Kind != task.KindProc, o.aboutTasks():
	case !o.unstarted():
		if h.able == nil {
			h.able = make(map[PeerID]bool)
		}
		h.able[o.Host] = true
	case !h.able[o.Host]:
		if h.lacks == nil {
			h.lacks = make(map[PeerID]time.Duration)
		}
		h.lacks[o.Host] = c.now
		c.lookElsewhere()
	}
}

// keepsFrom reports whether a lot must not be sub-granted to p, because p failed to start it or other tasks of the job.
func (h *heldJob) keepsFrom(p PeerID, l *lot) bool {
	at, lacks := h.lacks[p]
	return slices.Contains(l.not, p) || lacks && !h.able[p] && !l.anyway && l.born <= at
}
