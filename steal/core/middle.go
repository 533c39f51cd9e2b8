package core

import (
	"slices"
	"time"
)

// This file implements the middle, a holder that sub-grants tasks to other peers. It tracks the sub-grants and forwards
// their ends and outcomes upstream.

// forEachSubGrant calls f for every held piece (slot) within p that this node has granted on to the given peer. f
// returns false to remove the slot.
func (c *holder) forEachSubGrant(p Piece, to PeerID, f func(u *uplink, h *heldJob, q *slot) bool) {
	for _, u := range c.activeUplinks {
		h := u.findJob(p.Job)
		if h == nil {
			continue
		}
		h.updateSlots(p.Span, p.Attempt, func(q *slot) bool {
			if q.state != ClaimSub || q.subHolder != to {
				return true
			}
			return f(u, h, q)
		})
	}
}

// handleClaimAtMiddle answers a claim on a piece of another home node, which this node has either sub-granted or does
// not know.
func (c *Core) handleClaimAtMiddle(d *downlink, q *Claim) {
	switch q.State {
	case ClaimEnded: // the piece's outcome follows in a Report
		return
	case ClaimKilled:
		c.handleEnd(d, &End{Piece: q.Piece, Kind: EndKilled})
		return
	case ClaimLost, ClaimGoneUp:
		c.handleEnd(d, &End{Piece: q.Piece, Kind: EndLost})
		return
	}
	var mine []Span
	c.forEachSubGrant(q.Piece, d.peer, func(_ *uplink, h *heldJob, s *slot) bool {
		mine = append(mine, s.Span)
		switch {
		case s.flags&slotDropPending != 0:
			d.queuePiece(&d.pendingDrops, h.pieceOf(s))
		case s.flags&slotRecallPending != 0:
			d.queuePiece(&d.pendingRecalls, h.pieceOf(s))
		}
		return true
	})
	for _, rest := range q.Span.subtract(mine) {
		d.queuePiece(&d.pendingGones, Piece{q.Job, rest, q.Attempt})
	}
}

// handleEndAtMiddle handles a sub-granted piece that ended without an outcome. A piece that may have started is never
// run again under the same attempt.
func (c *Core) handleEndAtMiddle(d *downlink, p Piece, how EndKind) {
	told := false
	c.forEachSubGrant(p, d.peer, func(u *uplink, h *heldJob, q *slot) bool {
		if !told {
			told = true
			c.logRemoteJobEvent(p, logEnded, d.peer, how.String(), Choice{})
		}
		end := End{Piece: h.pieceOf(q), Kind: how, Warrant: q.warrant}
		switch {
		case how == EndLost:
			q.state = ClaimLost
			u.queueEnd(end)
			return true
		case q.flags&slotDropPending != 0:
			u.queueEnd(end)
			return false
		case how == EndKilled:
			q.state = ClaimKilled
			u.queueEnd(end)
			return true
		case q.flags&slotRecallPending != 0 || c.draining || !q.lane.isValidAt(c.now):
			end.Kind = EndReturned
			u.queueEnd(end)
			return false
		}
		q.state, q.subHolder, q.flags = ClaimUnstarted, "", 0
		c.wakeHeldJob(u, h)
		if len(q.excludedNodes)+len(h.startFailedAt) > 0 {
			c.recheckStartFailuresSoon()
		}
		return true
	})
}

// handleOutcomeAtMiddle forwards an outcome upstream. If the middle does not know the whole piece, it redirects the
// holder to the job's home node.
func (c *Core) handleOutcomeAtMiddle(d *downlink, o *Outcome) {
	for _, u := range c.activeUplinks {
		h := u.findJob(o.Job)
		if h == nil {
			continue
		}
		var mine []Span
		for k := h.searchSlot(o.Lo); k < len(h.slots) && h.slots[k].Lo < o.Hi; k++ {
			if q := &h.slots[k]; q.attempt == o.Attempt && (q.state == ClaimSub && q.subHolder == d.peer || q.state == ClaimLost) {
				if both, ok := q.intersect(o.Span); ok {
					mine = append(mine, both)
				}
			}
		}
		if len(mine) == 0 {
			continue
		}
		if len(o.Span.subtract(mine)) > 0 {
			break
		}
		c.forwardOutcome(d, u, h, o)
		return
	}
	for _, part := range d.removeHolds(o.Job, o.Span, func(h *hold) bool { return h.attempt == o.Attempt }) {
		c.handleEndAtMiddle(d, Piece{o.Job, part.Span, part.attempt}, EndLost)
	}
	d.queuePiece(&d.pendingGones, o.Piece)
}

// redirectOutcomeToHome tells a holder to deliver an outcome directly to the job's home node, because this node has no
// room for it. The record of the grant stays until the holder no longer claims the piece; otherwise the home node would
// rerun the task before the outcome arrives. The outcome may cover other tasks of the attempt, so all records of the
// attempt are marked.
func (d *downlink) redirectOutcomeToHome(p Piece) {
	for k := range d.holdsByJob[p.Job] {
		if h := &d.holdsByJob[p.Job][k]; h.attempt == p.Attempt {
			h.redirectedToHome = true
		}
	}
	d.queuePiece(&d.pendingGones, p)
}

func (c *Core) forwardOutcome(d *downlink, u *uplink, h *heldJob, o *Outcome) {
	d.removeHolds(o.Job, o.Span, func(x *hold) bool { return x.attempt == o.Attempt })
	d.queuePiece(&d.pendingRecorded, o.Piece)
	var lot *grantInfo
	h.updateSlots(o.Span, o.Attempt, func(q *slot) bool {
		lot = q.grantInfo
		return false
	})
	c.logRemoteJobEvent(o.Piece, logEnded, d.peer, "with its outcome", Choice{})
	up := *o
	up.Warrant = lot.warrant
	h.addSlot(slot{Span: o.Span, grantInfo: lot, state: ClaimEnded, outcome: &up})
	u.queueForwardedOutcome(up)
	c.learnRunTime(&h.terms, o)
	h.recordPeerStartResult(c, o)
}

// queueForwardedOutcome adds a peer's outcome to the next report.
func (u *uplink) queueForwardedOutcome(o Outcome) {
	u.pendingReport.Outcomes = append(u.pendingReport.Outcomes, o)
	u.markDirty()
}

// shouldDelayReport reports whether the report should be delayed to batch more outcomes. Without batching, a middle
// that feeds many peers would send its grantor one frame per task. Outcomes of local runs are never delayed, nor is the
// first outcome after a pause.
func (u *uplink) shouldDelayReport() bool {
	at := u.outcomesSentAt + reportBatchDelay
	if u.reportUrgent || !u.core.isLargeCluster() || u.now >= at || len(u.pendingReport.Outcomes) >= maxBatchedOutcomes || u.state != linkOpen {
		return false
	}
	u.wakeAt(at)
	return true
}

const (
	// reportBatchDelay is how long a middle collects outcomes for one report; negligible next to the tasks' run time.
	reportBatchDelay   = 2 * time.Millisecond
	maxBatchedOutcomes = maxReportEntries / 4
)

// isUpstreamPeer reports whether p is known to be upstream of a job held from u: it is the grantor or the job's home
// node.
func (u *uplink) isUpstreamPeer(id JobID, p PeerID) bool {
	return slices.Contains([]PeerID{u.peer, id.Home}, p)
}
