package core

import (
	"cmp"
	"slices"
)

// handleClaimAtHome compares a holder's claim on tasks of a local job with the home node's records. It keeps or adopts
// the pieces that are still wanted, and tells the holder to drop the rest.
func (c *Core) handleClaimAtHome(d *downlink, q *Claim) {
	j := c.jobs[q.Job]
	if j == nil { // the job was forgotten, or was not durable and is lost since a restart
		switch q.State {
		case ClaimUnstarted, ClaimRunning, ClaimSub:
			d.queuePiece(&d.pendingDrops, q.Piece)
		default:
			d.queuePiece(&d.pendingRecorded, q.Piece)
		}
		return
	}
	switch q.State {
	case ClaimEnded: // the outcome follows in a Report, which may take long
		if !d.holdsPiece(q.Piece) && len(j.holdCounts.In(q.Span)) > 0 {
			c.moveHolds(j, d, q, q.Span)
		}
		return
	case ClaimKilled, ClaimGoneUp:
		c.handleEnd(d, &End{Piece: q.Piece, Kind: EndKilled, Warrant: q.Warrant})
		return
	case ClaimLost:
		c.handleEnd(d, &End{Piece: q.Piece, Kind: EndLost, Warrant: q.Warrant})
		return
	}
	var mine []Span
	for _, h := range d.holdsOf(j.id) {
		if both, ok := h.intersect(q.Span); ok && h.attempt == q.Attempt {
			mine = append(mine, both)
		}
	}
	for _, s := range mine {
		for _, part := range d.removeHolds(j.id, s, func(h *hold) bool { return h.attempt == q.Attempt }) {
			part.limboUntil = 0
			d.addHold(j.id, part)
		}
		c.tellHolderToDropUnwanted(j, d, Piece{j.id, s, q.Attempt})
	}
	for _, s := range q.Span.subtract(mine) {
		c.handleUnrecordedClaim(j, d, q, s)
	}
}

// tellHolderToDropUnwanted tells a holder to drop the tasks of p that already have an outcome or belong to a disbanded gang. If
// the job is halted, the holder must drop all of p.
func (c *Core) tellHolderToDropUnwanted(j *job, d *downlink, p Piece) {
	for _, r := range j.state.In(p.Span) {
		if r.Value == taskCommitted || j.halted || j.isGangDisbanded(r.Lo) {
			d.queuePiece(&d.pendingDrops, Piece{j.id, r.Span, p.Attempt})
		}
	}
}

// handleUnrecordedClaim handles part s of a claim for which the home node has no record on this channel. The claim
// comes from a holder that has lost its middle, or from a holder that got the piece before the home node restarted.
func (c *Core) handleUnrecordedClaim(j *job, d *downlink, q *Claim, s Span) {
	moved := c.moveHolds(j, d, q, s)
	slices.SortFunc(moved, func(a, b Span) int { return cmp.Compare(a.Lo, b.Lo) })
	for _, rest := range s.subtract(moved) {
		c.adoptClaim(j, d, q, rest)
	}
}

// moveHolds makes d the direct holder of part s of a claim, in place of the middle that sub-granted it, if d is running
// or has finished the tasks. Otherwise it tells d to drop them. It returns the spans for which it found the attempt on
// other channels.
func (c *Core) moveHolds(j *job, d *downlink, q *Claim, s Span) (moved []Span) {
	for _, o := range c.activeDownlinks {
		if o == d {
			continue
		}
		for _, h := range slices.Clone(o.holdsOf(j.id)) {
			both, ok := h.intersect(s)
			if !ok || h.attempt != q.Attempt {
				continue
			}
			moved = append(moved, both)
			if q.State != ClaimRunning && q.State != ClaimEnded {
				d.queuePiece(&d.pendingDrops, Piece{j.id, both, q.Attempt})
				continue
			}
			for _, part := range o.removeHolds(j.id, both, func(x *hold) bool { return x.attempt == q.Attempt }) {
				o.queuePiece(&o.pendingDrops, Piece{j.id, part.Span, q.Attempt})
				part.epoch, part.grantNumber, part.limboUntil, part.knownStarted = d.epoch, 0, 0, true
				d.addHold(j.id, part)
				c.tellHolderToDropUnwanted(j, d, Piece{j.id, part.Span, q.Attempt})
			}
		}
	}
	return moved
}

// adoptClaim records the claiming peer as the holder of tasks that are queued, or that this node may have granted
// before it restarted. If another peer holds the tasks under another attempt, the claiming peer is told to drop them.
func (c *Core) adoptClaim(j *job, d *downlink, q *Claim, s Span) {
	forged := !c.verifyWarrant(q.Piece, &q.Warrant)
	if forged {
		c.stats.ForgedOutcomes++
	}
	if forged || j.isOutdatedHolder(d) {
		d.queuePiece(&d.pendingDrops, Piece{j.id, s, q.Attempt})
		return
	}
	before := c.graceHolds.removeHolds(j.id, s, func(*hold) bool { return true })
	for _, g := range before {
		c.uncountHold(j, g.Span)
		c.requeue(j, g.Span)
	}
	for _, r := range j.state.In(s) {
		p := Piece{j.id, r.Span, q.Attempt}
		if r.Value == taskHeld || j.hasCountedFailure(p) {
			d.queuePiece(&d.pendingDrops, p)
			continue
		}
		c.addHold(j, d, hold{Span: r.Span, attempt: q.Attempt, epoch: d.epoch, knownStarted: q.State != ClaimUnstarted, fenced: j.terms.needsFencing()})
		c.forgetLostPiece(p)
		j.logEvent(logEntry{Kind: logAdopted, Span: r.Span, Attempt: q.Attempt, Peer: d.peer, Why: "the node reconnected and still had the task"})
		if r.Value == taskCommitted || j.halted || j.terms.Gang > 0 {
			d.queuePiece(&d.pendingDrops, p)
		}
	}
	// Keep waiting for the holders from before the restart. The holder of an old attempt may hand it back at once,
	// while a newer attempt is still running on another node.
	if j.terms.forbidsDuplicates() {
		for _, g := range before {
			c.addHold(j, c.graceHolds, g)
		}
	}
	c.requeueOrCancelUnheld(j, s)
}

// hasCountedFailure reports whether a failure has already been counted for any task of p, under the same attempt or a
// later one. That happens when an outcome on the data stream overtakes a holder's list of pieces that still includes p.
// A failure counts only when no earlier attempt is live, so p cannot be live either.
func (j *job) hasCountedFailure(p Piece) bool {
	return slices.ContainsFunc(j.notes.In(p.Span), func(r Stretch[Note]) bool { return !r.Value.Failed.Before(p.Attempt) })
}
