package core

import (
	"slices"
	"time"
)

// recall asks all holders of a span to hand back the tasks that have not started. Middles forward the request.
func (c *Core) recall(id JobID, s Span) {
	if c.jobs[id] == nil {
		return
	}
	for _, d := range c.downList {
		for k := range d.held(id) {
			h := &d.held(id)[k]
			if both, ok := h.meet(s); ok && h.limbo == 0 {
				d.collect(&d.recalls, Piece{id, both, h.attempt})
			}
		}
	}
}

// recallHeld answers a Recall with EndReturned for unstarted tasks and EndStarted for running tasks. It forwards the
// recall for sub-granted tasks.
func (c *Core) recallHeld(u *uplink, p Piece) {
	h := u.held(p.Job)
	if h == nil {
		return
	}
	// Running slots are never split, so h.each would skip a slot that p covers only in part.
	for k := h.find(p.Lo); k < len(h.slots) && h.slots[k].Lo < p.Hi; k++ {
		if q := &h.slots[k]; q.state == ClaimRunning && q.attempt == p.Attempt {
			q.flags |= slotRecall // unstarted tasks of a batch may still come back
			both, _ := q.meet(p.Span)
			u.end(End{Piece: Piece{p.Job, both, p.Attempt}, Kind: EndStarted, Warrant: q.warrant})
		}
	}
	h.each(p.Span, p.Attempt, func(q *slot) bool {
		switch q.state {
		case ClaimUnstarted:
			u.end(End{Piece: h.piece(q), Kind: EndReturned, Warrant: q.warrant})
			return false
		case ClaimSub:
			c.recallBelow(h.piece(q), q)
		}
		return true
	})
}

// recallBelow forwards a recall to the peer that holds a sub-granted piece. Returned tasks go on to this node's
// grantor.
func (c *grantor) recallBelow(p Piece, q *slot) {
	q.flags |= slotRecall
	if d := c.downs[q.to]; d != nil {
		d.collect(&d.recalls, p)
	}
}

// handBack returns up to n unstarted tasks to their grantor, which has made offer o and so has room itself. Tasks that
// arrived after since stay until they have waited for two round trips and waitSlack. It returns the number of tasks
// handed back.
func (c *Core) handBack(u *uplink, o *Offer, n uint64, since time.Duration) (given uint64) {
	settled := c.now - 2*c.rtt(u.peer) - waitSlack
	for _, h := range slices.Clone(u.order) {
		if h.terms.Where.excludes(u.peer, o.Labels) != "" {
			continue // the grantor cannot run them and would only give them away again
		}
		for k := len(h.slots) - 1; k >= 0 && given < n; k-- {
			q := h.slots[k]
			if q.state != ClaimUnstarted || q.born > since && q.born > settled || slices.Contains(q.not, u.peer) {
				continue
			}
			part := Span{max(q.Lo, q.Hi-min(q.Len(), n-given)), q.Hi}
			h.each(part, q.attempt, func(q *slot) bool {
				u.end(End{Piece: h.piece(q), Kind: EndReturned, Warrant: q.warrant})
				given += q.Len()
				return false
			})
		}
	}
	u.tidy()
	c.stats.HandedBack += given
	return given
}

// drain stops accepting work and hands back all held tasks that have not started.
func (c *Core) drain() {
	c.draining = true
	c.thief.withdraw(c)
	for _, u := range c.upOrder {
		if u.offer.tasks > 0 {
			u.takeUp()
		}
		for _, h := range slices.Clone(u.order) {
			for _, q := range slices.Clone(h.slots) {
				c.recallHeld(u, h.piece(&q))
			}
		}
		u.endAsleep()
		u.tidy()
	}
}
