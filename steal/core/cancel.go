package core

import (
	"slices"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// cancelJob commits every task that has no outcome as cancelled. Effects are carried out in order, so the journal has
// the cancellation before CancelAccepted is delivered.
func (c *Core) cancelJob(id JobID) {
	j := c.jobs[id]
	if j == nil {
		return
	}
	if !j.cancelled {
		ended := j.committedCount == j.taskCount
		for _, r := range j.state.In(Span{0, j.taskCount}) {
			if r.Value != taskCommitted {
				c.recordOutcome(j, Commit{Piece: Piece{Job: id, Span: r.Span}, State: task.Cancelled, Reason: cause.Cancelled})
			}
		}
		if j.outstanding > 0 { // drop the whole job at once, so that partly committed pieces are stopped too
			c.dropHolds(id, Span{0, j.taskCount})
		}
		if !j.terms.Durable { // the owner may be gone, and nothing else waits for the job's files
			c.handleOwnerReceipt(Kept{id, Span{0, j.taskCount}})
		}
		j.cancelled, j.cancelledAt = true, c.now
		if !ended {
			j.logEvent(logEntry{Kind: logCancelled, Span: Span{0, j.taskCount}})
		}
	}
	c.emit(CancelAccepted{id})
	if c.reportCancelProgress(j); !j.stopConfirmed {
		c.stoppingJobs.add(j)
	}
}

// reportCancelProgress emits the second answer to a cancellation: Stopped if no task runs any more, or Unconfirmed if some
// peers have not confirmed that. It first completes a cancellation that a restart has interrupted.
func (c *Core) reportCancelProgress(j *job) {
	if j.cancelInterrupted {
		j.cancelInterrupted = false
		c.cancelJob(j.id)
		return
	}
	if !j.cancelled || j.stopConfirmed {
		return
	}
	if c.hasHolders(j.id) {
		return
	}
	if len(j.lostPieces) == 0 && !j.hasUnknownHolders {
		j.stopConfirmed = true
		c.emit(Stopped{j.id})
		return
	}
	if !j.unconfirmedEmitted {
		j.unconfirmedEmitted = true
		c.emit(Unconfirmed{j.id, j.peersWithLostPieces()})
	}
}

// hasHolders reports whether a task of the job may still be held by a peer, by the local cores, or under a grant from
// before this home node restarted.
func (c *home) hasHolders(id JobID) bool {
	j := c.jobs[id]
	return j.outstanding > 0 || j.inGrace
}

// peersWithLostPieces returns the peers that vanished with tasks of the job and never confirmed that these ended.
func (j *job) peersWithLostPieces() (peers []PeerID) {
	for _, l := range j.lostPieces {
		if !slices.Contains(peers, l.lostHolder) {
			peers = append(peers, l.lostHolder)
		}
	}
	slices.Sort(peers)
	return peers
}

// dropHeld stops and forgets a piece held from u. The drop is confirmed to the grantor as soon as the tasks have ended.
func (c *Core) dropHeld(u *uplink, p Piece) {
	h := u.findJob(p.Job)
	if h == nil {
		return
	}
	c.haltDroppedRuns(h, p)
	h.updateSlots(p.Span, p.Attempt, func(q *slot) bool {
		switch q.state {
		case ClaimUnstarted:
			u.queueEnd(End{Piece: h.pieceOf(q), Kind: EndDropped, Warrant: q.warrant})
			return false
		case ClaimSub:
			if q.flags&slotDropPending == 0 {
				c.forwardDrop(h.pieceOf(q), q)
			}
		}
		return true // an outcome or an end on its way stays until it is recorded
	})
}

// haltDroppedRuns halts each running piece in which every task has been dropped. A batch of tasks can only be halted as
// a whole, so a single task that is dropped, because another attempt was faster, keeps running with the rest of its
// batch.
func (c *Core) haltDroppedRuns(h *heldJob, p Piece) {
	for k := h.searchSlot(p.Lo); k < len(h.slots) && h.slots[k].Lo < p.Hi; k++ {
		q := &h.slots[k]
		if q.state != ClaimRunning || q.attempt != p.Attempt {
			continue
		}
		both, _ := q.intersect(p.Span)
		if both != q.Span {
			h.droppedInBatches.Set(both, true)
			dropped := uint64(0)
			for _, r := range h.droppedInBatches.In(q.Span) {
				dropped += r.Len()
			}
			if dropped < q.Len() {
				continue
			}
		}
		q.flags |= slotDropPending
		c.haltRun(h.pieceOf(q))
	}
}

// forwardDrop forwards a drop to the peer that holds a sub-granted piece. This node confirms the drop once that peer
// has confirmed it or is lost.
func (c *grantor) forwardDrop(p Piece, q *slot) {
	q.flags |= slotDropPending
	if d := c.downlinks[q.subHolder]; d != nil {
		d.queuePiece(&d.pendingDrops, p)
	}
}

// abandonSubGrant drops a sub-granted piece without waiting for confirmation, because no grantor is waiting for it any
// more.
func (c *grantor) abandonSubGrant(p Piece, q *slot) {
	c.forwardDrop(p, q)
	if d := c.downlinks[q.subHolder]; d != nil {
		d.removeHolds(p.Job, p.Span, func(h *hold) bool { return h.attempt == p.Attempt })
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
	s, ok := ev.Span.intersect(Span{0, j.taskCount})
	if !ok {
		return
	}
	for _, r := range j.state.In(s) {
		if r.Value != taskCommitted {
			j.logEvent(logEntry{Kind: logCancelled, Span: r.Span, Why: "its caller stopped waiting for it"})
			c.commit(j, Commit{Piece: Piece{Job: j.id, Span: r.Span}, State: task.Cancelled, Reason: cause.Cancelled})
		}
	}
}
