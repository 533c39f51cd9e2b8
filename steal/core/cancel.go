package core

import (
	"slices"

	"github.com/filchsched/filch/exec/task"
)

// cancel commits every task that has no outcome as cancelled. Effects are carried out in order, so the journal has the
// cancellation before CancelAccepted is delivered.
func (c *Core) cancel(id JobID) {
	j := c.jobs[id]
	if j == nil {
		return
	}
	if !j.cancelled {
		ended := j.committed == j.n
		for _, r := range j.state.In(Span{0, j.n}) {
			if r.Value != taskCommitted {
				c.record(j, Commit{Piece: Piece{Job: id, Span: r.Span}, State: task.Cancelled, Reason: "cancelled"})
			}
		}
		if j.out > 0 { // drop the whole job at once, so that partly committed pieces are stopped too
			c.dropHolds(id, Span{0, j.n})
		}
		if !j.terms.Durable { // the owner may be gone, and nothing else waits for the job's files
			c.ownerHas(Kept{id, Span{0, j.n}})
		}
		j.cancelled, j.cancelledAt = true, c.now
		if !ended {
			j.tell(entry{Kind: storyCancelled, Span: Span{0, j.n}})
		}
	}
	c.emit(CancelAccepted{id})
	if c.stoppedDue(j); !j.stopped {
		c.stopping.add(j)
	}
}

// stoppedDue emits the second answer to a cancellation: Stopped if no task runs any more, or Unconfirmed if some peers
// have not confirmed that. It first completes a cancellation that a restart has interrupted.
func (c *Core) stoppedDue(j *job) {
	if j.cutCancel {
		j.cutCancel = false
		c.cancel(j.id)
		return
	}
	if !j.cancelled || j.stopped {
		return
	}
	if c.stillHeld(j.id) {
		return
	}
	if len(j.unconfirmed) == 0 && !j.unknown {
		j.stopped = true
		c.emit(Stopped{j.id})
		return
	}
	if !j.unconfirmedSent {
		j.unconfirmedSent = true
		c.emit(Unconfirmed{j.id, j.mightRun()})
	}
}

// stillHeld reports whether a task of the job may still be held by a peer, by the local cores, or under a grant from an
// earlier incarnation.
func (c *home) stillHeld(id JobID) bool {
	j := c.jobs[id]
	return j.out > 0 || j.grace
}

// mightRun returns the peers that vanished with tasks of the job and never confirmed that these ended.
func (j *job) mightRun() (peers []PeerID) {
	for _, l := range j.unconfirmed {
		if !slices.Contains(peers, l.peer) {
			peers = append(peers, l.peer)
		}
	}
	slices.Sort(peers)
	return peers
}

// dropHeld stops and forgets a piece held from u. The drop is confirmed to the grantor as soon as the tasks have ended.
func (c *Core) dropHeld(u *uplink, p Piece) {
	h := u.held(p.Job)
	if h == nil {
		return
	}
	c.dropRuns(h, p)
	h.each(p.Span, p.Attempt, func(q *slot) bool {
		switch q.state {
		case ClaimUnstarted:
			u.end(End{Piece: h.piece(q), Kind: EndDropped, Warrant: q.warrant})
			return false
		case ClaimSub:
			if q.flags&slotDrop == 0 {
				c.dropBelow(h.piece(q), q)
			}
		}
		return true // an outcome or an end on its way stays until it is recorded
	})
}

// dropRuns halts the runs in which every task has been dropped. A batch of tasks can only be halted as a whole, so a
// single task that is dropped, because another attempt was faster, keeps running with the rest of its batch.
func (c *Core) dropRuns(h *heldJob, p Piece) {
	for k := h.find(p.Lo); k < len(h.slots) && h.slots[k].Lo < p.Hi; k++ {
		q := &h.slots[k]
		if q.state != ClaimRunning || q.attempt != p.Attempt {
			continue
		}
		both, _ := q.meet(p.Span)
		if both != q.Span {
			h.unwanted.Set(both, true)
			dropped := uint64(0)
			for _, r := range h.unwanted.In(q.Span) {
				dropped += r.Len()
			}
			if dropped < q.Len() {
				continue
			}
		}
		q.flags |= slotDrop
		c.halt(h.piece(q))
	}
}

// dropBelow forwards a drop to the peer that holds a sub-granted piece. This node confirms the drop once that peer has
// confirmed it or is lost.
func (c *grantor) dropBelow(p Piece, q *slot) {
	q.flags |= slotDrop
	if d := c.downs[q.to]; d != nil {
		d.collect(&d.drops, p)
	}
}

// cutBelow drops a sub-granted piece without waiting for confirmation, because no grantor is waiting for it any more.
func (c *grantor) cutBelow(p Piece, q *slot) {
	c.dropBelow(p, q)
	if d := c.downs[q.to]; d != nil {
		d.takeOut(p.Job, p.Span, func(h *hold) bool { return h.attempt == p.Attempt })
	}
}

// cancelTasks commits the tasks of a span that have no outcome as cancelled. It is used when a caller stops waiting for
// its calls. Holders are told to drop the tasks, and none is granted or started again. An outcome that arrives anyway
// is counted and discarded like any duplicate. The rest of the job continues. Indices beyond the end of the job are
// ignored, and cancelling twice has no further effect.
func (c *Core) cancelTasks(ev CancelTasks) {
	j := c.jobs[ev.Job]
	if j == nil {
		return
	}
	s, ok := ev.Span.meet(Span{0, j.n})
	if !ok {
		return
	}
	for _, r := range j.state.In(s) {
		if r.Value != taskCommitted {
			j.tell(entry{Kind: storyCancelled, Span: r.Span, Why: "its caller stopped waiting for it"})
			c.commit(j, Commit{Piece: Piece{Job: j.id, Span: r.Span}, State: task.Cancelled, Reason: "cancelled"})
		}
	}
}
