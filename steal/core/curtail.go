package core

import (
	"cmp"
	"slices"
	"strings"
)

// This file splits batches of function calls that were expected to be short but turn out to be long. Calls that have
// not begun are taken out of the batch, so that other cores and peers can run them. If a thousand calls take a minute
// each, the last of them must not wait most of a day in one batch.

// batchSplitDelay is how long a batch that was expected to take batchRunTime may run before it is split.
const batchSplitDelay = 10 * batchRunTime

// scheduleBatchSplit schedules a check after batchSplitDelay if the started piece is a batch of several tasks.
func (c *machine) scheduleBatchSplit(p Piece, r *activeRun) {
	if p.Len() > 1 {
		r.splitAt = c.now + batchSplitDelay
		c.batchCheckAt = min(c.batchCheckAt, r.splitAt)
		c.wakeAt(c.batchCheckAt)
	}
}

// checkOverdueBatches asks the engine to give up the unstarted tasks of overdue batches. It repeats the request with
// exponential backoff.
func (c *machine) checkOverdueBatches() {
	if !c.consumeDeadline(&c.batchCheckAt) {
		return
	}
	var late []Piece
	for p, r := range c.runs {
		if r.splitAt == 0 || p.Len() == 1 || r.halted {
			continue
		}
		if c.now >= r.splitAt {
			late = append(late, p)
			r.splitAt = c.now + c.now - r.startedAt
		}
		c.batchCheckAt = min(c.batchCheckAt, r.splitAt)
	}
	c.wakeAt(c.batchCheckAt)
	slices.SortFunc(late, func(a, b Piece) int { // map order is random, but a step must be deterministic
		return cmp.Or(strings.Compare(string(a.Job.Home), string(b.Job.Home)), cmp.Compare(a.Job.Seq, b.Job.Seq), cmp.Compare(a.Lo, b.Lo))
	})
	for _, p := range late {
		c.emit(Curtail{p})
	}
}

// handleCurtailed requeues the last tasks of a batch, which the engine has given up before they began.
func (c *Core) handleCurtailed(ev Curtailed) {
	if !c.isRunning(ev.Piece) || ev.Left == 0 || ev.Left >= ev.Piece.Len() {
		return
	}
	ran, rest := ev.Piece, ev.Piece.Span
	ran.Hi -= ev.Left
	rest.Lo = ran.Hi
	since := c.shrinkRun(ev.Piece, ran)
	c.serveOffersSoon()
	if j := c.jobs[ran.Job]; ran.Job.Home == c.cfg.ID {
		if j == nil {
			return
		}
		c.estimator.raiseForSlowBatch(j.terms.Name, c.now-since, ran.Len())
		j.logEvent(logEntry{Kind: logEnded, Span: rest, Attempt: ran.Attempt, Peer: c.cfg.ID, Why: "it was requeued before it began, because other tasks in its batch took longer than expected"})
		c.requeueLocalPiece(j, Piece{j.id, rest, ran.Attempt})
		return
	}
	for _, u := range c.activeUplinks {
		if h := u.findJob(ran.Job); h != nil && c.splitHeldBatch(u, h, ran, rest) {
			c.estimator.raiseForSlowBatch(h.terms.Name, c.now-since, ran.Len())
			return
		}
	}
}

// splitHeldBatch marks the tasks in rest, which were taken out of a running batch, as unstarted again, and applies any
// pending recall or drop to them. It returns false if the batch does not belong to h.
func (c *Core) splitHeldBatch(u *uplink, h *heldJob, ran Piece, rest Span) bool {
	k := h.searchSlot(ran.Lo)
	if k == len(h.slots) || h.slots[k].state != ClaimRunning || h.slots[k].attempt != ran.Attempt || h.slots[k].Span != (Span{ran.Lo, rest.Hi}) {
		return false
	}
	waits := h.slots[k]
	h.slots[k].Hi = ran.Hi
	waits.Span, waits.state, waits.flags = rest, ClaimUnstarted, 0
	h.addSlot(waits)
	switch flags := h.slots[k].flags; {
	case flags&slotDropPending != 0: // the grantor has dropped the batch, which is being stopped
		c.dropHeld(u, Piece{ran.Job, rest, ran.Attempt})
	case c.draining || flags&slotRecallPending != 0:
		c.handleRecall(u, Piece{ran.Job, rest, ran.Attempt})
	}
	for _, r := range h.droppedInBatches.In(rest) {
		c.dropHeld(u, Piece{ran.Job, r.Span, ran.Attempt})
	}
	if dropped := h.droppedInBatches.In(ran.Span); len(dropped) > 0 {
		c.haltDroppedRuns(h, Piece{ran.Job, dropped[0].Span, ran.Attempt})
	}
	c.wakeHeldJob(u, h)
	u.pruneEmptyJobs()
	return true
}
