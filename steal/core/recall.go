package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/internal/cause"
)

// recallSpan asks all holders of a span to hand back the tasks that have not started. Middles forward the request.
func (c *Core) recallSpan(id JobID, s Span) {
	if c.jobs[id] == nil {
		return
	}
	for _, d := range c.activeDownlinks {
		for k := range d.holdsOf(id) {
			h := &d.holdsOf(id)[k]
			if both, ok := h.intersect(s); ok && h.limboUntil == 0 {
				d.queuePiece(&d.pendingRecalls, Piece{id, both, h.attempt})
			}
		}
	}
}

// handleRecall answers a Recall with EndReturned for unstarted tasks and EndStarted for running tasks. It forwards the
// recall for sub-granted tasks.
func (c *Core) handleRecall(u *uplink, p Piece) {
	h := u.findJob(p.Job)
	if h == nil {
		return
	}
	// Running pieces are never split, so h.updateSlots would skip a piece that p covers only in part.
	for k := h.searchSlot(p.Lo); k < len(h.slots) && h.slots[k].Lo < p.Hi; k++ {
		if q := &h.slots[k]; q.state == ClaimRunning && q.attempt == p.Attempt {
			q.flags |= slotRecallPending // unstarted tasks of a batch may still come back
			both, _ := q.intersect(p.Span)
			u.queueEnd(End{Piece: Piece{p.Job, both, p.Attempt}, Kind: EndStarted, Warrant: q.warrant})
		}
	}
	h.updateSlots(p.Span, p.Attempt, func(q *slot) bool {
		switch q.state {
		case ClaimUnstarted:
			u.queueEnd(End{Piece: h.pieceOf(q), Kind: EndReturned, Warrant: q.warrant})
			return false
		case ClaimSub:
			c.forwardRecall(h.pieceOf(q), q)
		}
		return true
	})
}

// forwardRecall forwards a recall to the peer that holds a sub-granted piece. Returned tasks go on to this node's
// grantor.
func (c *grantor) forwardRecall(p Piece, q *slot) {
	q.flags |= slotRecallPending
	if d := c.downlinks[q.subHolder]; d != nil {
		d.queuePiece(&d.pendingRecalls, p)
	}
}

// returnToGrantor returns up to n unstarted tasks to their grantor, which has made offer o and so has room itself.
// Tasks that arrived after since stay until they have waited for two round trips and toleratedLocalWait. It returns the
// number of tasks handed back.
func (c *Core) returnToGrantor(u *uplink, o *Offer, n uint64, since time.Duration) (given uint64) {
	settled := c.now - 2*c.rttTo(u.peer) - toleratedLocalWait
	for _, h := range slices.Clone(u.jobList) {
		if !o.canTakeBack(u.peer, &h.terms) {
			continue // the grantor cannot run the job's tasks, and would only give them away again
		}
		for k := len(h.slots) - 1; k >= 0 && given < n; k-- {
			q := h.slots[k]
			if q.state != ClaimUnstarted || q.receivedAt > since && q.receivedAt > settled || slices.Contains(q.excludedNodes, u.peer) {
				continue
			}
			part := Span{max(q.Lo, q.Hi-min(q.Len(), n-given)), q.Hi}
			h.updateSlots(part, q.attempt, func(q *slot) bool {
				u.queueEnd(End{Piece: h.pieceOf(q), Kind: EndReturned, Warrant: q.warrant})
				given += q.Len()
				return false
			})
		}
	}
	u.pruneEmptyJobs()
	c.stats.HandedBack += given
	return given
}

// canTakeBack reports whether the offer of a peer shows that it has room for tasks that it has granted itself.
func (o *Offer) canTakeBack(p PeerID, t *Terms) bool {
	if _, short := o.capacityFor(t); short != "" && t.needsScarce() {
		return false
	}
	return t.Where.exclusionReason(p, o.Labels) == cause.None && !o.lacksCoresFor(t)
}

// drain stops accepting work and hands back all held tasks that have not started. It also stops the commands that are
// frozen for the machine's owner, because the node would wait for them in vain.
func (c *Core) drain() {
	c.draining = true
	c.evictPeersCommands()
	c.thief.withdrawLifelineOffers(c)
	for _, u := range c.activeUplinks {
		if u.offer.busyTaskLimit > 0 {
			u.withdrawBusyOffer()
		}
		for _, h := range slices.Clone(u.jobList) {
			for _, q := range slices.Clone(h.slots) {
				c.handleRecall(u, h.pieceOf(&q))
			}
		}
		u.killSuspended()
		u.pruneEmptyJobs()
	}
}
