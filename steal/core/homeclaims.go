package core

import "slices"

// handleClaimAtHome answers "I hold this", when home holds it to be otherwise or not.
func (c *Core) handleClaimAtHome(d *downlink, q *Claim) {
	j := c.jobs[q.Job]
	if j == nil { // gone: forgotten, or of an incarnation that had no journal
		switch q.State {
		case ClaimUnstarted, ClaimRunning, ClaimSub:
			d.queuePiece(&d.pendingDrops, q.Piece)
		default:
			d.queuePiece(&d.pendingRecorded, q.Piece)
		}
		return
	}
	switch q.State {
	case ClaimEnded: // its outcome follows, and may take long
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
		c.dropCommitted(j, d, Piece{j.id, s, q.Attempt})
	}
	for _, s := range q.Span.subtract(mine) {
		c.handleUnrecordedClaim(j, d, q, s)
	}
}

// dropCommitted tells a holder to drop what of its piece has an outcome, or all of it if the job is halted.
func (c *Core) dropCommitted(j *job, d *downlink, p Piece) {
	for _, r := range j.state.In(p.Span) {
		if r.Value == taskCommitted || j.halted || j.isGangDisbanded(r.Lo) {
			d.queuePiece(&d.pendingDrops, Piece{j.id, r.Span, p.Attempt})
		}
	}
}

// handleUnrecordedClaim decides about part s of a claim that home has no record of on
// this channel: an orphan, or a holder from before a restart.
func (c *Core) handleUnrecordedClaim(j *job, d *downlink, q *Claim, s Span) {
	moved := c.moveHolds(j, d, q, s)
	slices.SortFunc(moved, func(a, b Span) int { return int(a.Lo) - int(b.Lo) })
	for _, rest := range s.subtract(moved) {
		c.adoptClaim(j, d, q, rest)
	}
}

// moveHolds has a peer that runs or has run part s of a claim be its holder, in the place of the one that it came from. It returns what other channels
// hold of it.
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
				c.dropCommitted(j, d, Piece{j.id, part.Span, q.Attempt})
			}
		}
	}
	return moved
}

// adoptClaim records the claiming peer as the holder of a piece that is queued, or may be held since before a
// restart. A piece that another peer holds under another
// attempt is dropped: it is not wanted twice.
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
		c.confirmAttemptEnded(p)
		j.logEvent(logEntry{Kind: logAdopted, Span: r.Span, Attempt: q.Attempt, Peer: d.peer, Why: "the node reconnected and still had the task"})
		if r.Value == taskCommitted || j.halted || j.terms.Gang > 0 {
			d.queuePiece(&d.pendingDrops, p)
		}
	}
	if j.terms.forbidsDuplicates() { // a holder of an old attempt may hand it back at once, while a newer one runs elsewhere
		for _, g := range before {
			c.addHold(j, c.graceHolds, g)
		}
	}
	c.settleUnheld(j, s)
}

// hasCountedFailure tells whether a failure of part of a piece was counted already, of this attempt or a later one: its
// outcome has overtaken, on the data stream, the set that still shows it. No earlier one was live when it counted.
func (j *job) hasCountedFailure(p Piece) bool {
	return slices.ContainsFunc(j.notes.In(p.Span), func(r Stretch[Note]) bool { return !r.Value.Failed.Before(p.Attempt) })
}
