package lease

import (
	"cmp"
	"slices"

	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/steal/internal/report"
)

// handleClaimAtHome compares a holder's claim on tasks of a local job with the home node's records. It keeps or adopts
// the pieces that are still wanted, and tells the holder to drop the rest.
func (l *Ledger) handleClaimAtHome(d *Downlink, q *proto.Claim) {
	j := l.jobsByID[q.Job]
	if j == nil { // the job was forgotten, or was not durable and is lost since a restart
		switch q.State {
		case proto.ClaimUnstarted, proto.ClaimRunning, proto.ClaimSub:
			d.queuePiece(&d.pendingDrops, q.Piece)
		default:
			d.queuePiece(&d.pendingRecorded, q.Piece)
		}
		return
	}
	switch q.State {
	case proto.ClaimEnded: // the outcome follows in a Report, which may take long
		if !d.HoldsPiece(q.Piece) && len(j.holdCounts.In(q.Span)) > 0 {
			l.moveHolds(j, d, q, q.Span)
		}
		l.noteEndedClaim(j, d, q)
		return
	case proto.ClaimKilled, proto.ClaimGoneUp:
		l.handleEnd(d, &proto.End{Piece: q.Piece, Kind: proto.EndKilled, Warrant: q.Warrant})
		return
	case proto.ClaimLost:
		l.handleEnd(d, &proto.End{Piece: q.Piece, Kind: proto.EndLost, Warrant: q.Warrant})
		return
	}
	var mine []proto.Span
	for _, h := range d.holdsOf(j.id) {
		if both, ok := h.Intersect(q.Span); ok && h.Attempt == q.Attempt {
			mine = append(mine, both)
		}
	}
	for _, s := range mine {
		p := proto.Piece{Job: j.id, Span: s, Attempt: q.Attempt}
		d.confirmHolds(p)
		l.tellHolderToDropUnwanted(j, d, p)
	}
	if q.Suspended && !j.mayResume() {
		d.queuePiece(&d.pendingDrops, q.Piece)
		return
	}
	for _, s := range q.Span.Subtract(mine) {
		l.handleUnrecordedClaim(j, d, q, s)
	}
}

// tellHolderToDropUnwanted tells a holder to drop the tasks of p that already have an outcome or belong to a disbanded gang. If
// the job is halted, the holder must drop all of p.
func (l *Ledger) tellHolderToDropUnwanted(j *Job, d *Downlink, p proto.Piece) {
	for _, r := range j.state.In(p.Span) {
		if r.Value == Committed || j.halted || l.observer.IsUnwanted(j, r.Lo) {
			d.queuePiece(&d.pendingDrops, proto.Piece{Job: j.id, Span: r.Span, Attempt: p.Attempt})
		}
	}
}

// handleUnrecordedClaim handles part s of a claim for which the home node has no record on this channel. The claim
// comes from a holder that has lost its middle, or from a holder that got the piece before the home node restarted.
func (l *Ledger) handleUnrecordedClaim(j *Job, d *Downlink, q *proto.Claim, s proto.Span) {
	moved := l.moveHolds(j, d, q, s)
	slices.SortFunc(moved, func(a, b proto.Span) int { return cmp.Compare(a.Lo, b.Lo) })
	for _, rest := range s.Subtract(moved) {
		l.adoptClaim(j, d, q, rest)
	}
}

// moveHolds makes d the direct holder of part s of a claim, in place of the middle that sub-granted it, if d is running
// or has finished the tasks. Otherwise it tells d to drop them. It returns the spans for which it found the attempt on
// other channels. A claim without a valid warrant moves nothing.
func (l *Ledger) moveHolds(j *Job, d *Downlink, q *proto.Claim, s proto.Span) (moved []proto.Span) {
	if !l.acceptsWarrant(d.peer, q.Piece, &q.Warrant) {
		return nil
	}
	for _, o := range l.activeDownlinks {
		if o == d {
			continue
		}
		for _, h := range slices.Clone(o.holdsOf(j.id)) {
			both, ok := h.Intersect(s)
			if !ok || h.Attempt != q.Attempt {
				continue
			}
			moved = append(moved, both)
			if q.State != proto.ClaimRunning && q.State != proto.ClaimEnded {
				d.queuePiece(&d.pendingDrops, proto.Piece{Job: j.id, Span: both, Attempt: q.Attempt})
				continue
			}
			for _, part := range o.removeHolds(j.id, both, func(x *Hold) bool { return x.Attempt == q.Attempt }) {
				o.queuePiece(&o.pendingDrops, proto.Piece{Job: j.id, Span: part.Span, Attempt: q.Attempt})
				part.epoch, part.grantNumber, part.LimboUntil, part.KnownStarted = d.epoch, 0, 0, true
				d.addHold(j.id, part)
				l.tellHolderToDropUnwanted(j, d, proto.Piece{Job: j.id, Span: part.Span, Attempt: q.Attempt})
			}
		}
	}
	return moved
}

// adoptClaim records the claiming peer as the holder of tasks that are queued, or that this node may have granted
// before it restarted. If another peer holds the tasks under another attempt, the claiming peer is told to drop them,
// unless the two copies may race.
func (l *Ledger) adoptClaim(j *Job, d *Downlink, q *proto.Claim, s proto.Span) {
	forged := !l.acceptsWarrant(d.peer, q.Piece, &q.Warrant)
	if forged {
		l.Stats.ForgedOutcomes++
	}
	if forged || j.isOutdatedHolder(d) {
		d.queuePiece(&d.pendingDrops, proto.Piece{Job: j.id, Span: s, Attempt: q.Attempt})
		return
	}
	before := l.graceHolds.removeHolds(j.id, s, func(*Hold) bool { return true })
	for _, g := range before {
		l.uncountHold(j, g.Span)
		l.requeue(j, g.Span)
	}
	for _, r := range j.state.In(s) {
		p := proto.Piece{Job: j.id, Span: r.Span, Attempt: q.Attempt}
		if r.Value == Held && !j.acceptsRacer(q) || j.hasCountedFailure(p) {
			d.queuePiece(&d.pendingDrops, p)
			continue
		}
		l.addHold(j, d, Hold{Span: r.Span, Attempt: q.Attempt, epoch: d.epoch, KnownStarted: q.State != proto.ClaimUnstarted, fenced: j.terms.NeedsFencing()})
		l.forgetLostPiece(p)
		j.LogEvent(report.Entry{Kind: report.Adopted, Span: r.Span, Attempt: q.Attempt, Peer: d.peer, Why: "the node reconnected and still had the task"})
		if r.Value == Committed || j.halted || j.terms.Gang > 0 {
			d.queuePiece(&d.pendingDrops, p)
		}
	}
	// Keep waiting for the holders from before the restart. The holder of an old attempt may hand it back at once,
	// while a newer attempt is still running on another node.
	if j.terms.ForbidsDuplicates() {
		for _, g := range before {
			l.addHold(j, l.graceHolds, g)
		}
	}
	l.requeueOrCancelUnheld(j, s)
}

// acceptsRacer reports whether a claimed command may continue beside the one attempt that has replaced it. The returning
// copy is usually closer to its end, and the first result counts.
func (j *Job) acceptsRacer(q *proto.Claim) bool {
	attempts, _ := j.holdCounts.Get(q.Lo)
	return j.terms.MayRace() && q.State == proto.ClaimRunning && q.Len() == 1 && attempts == 1
}

// hasCountedFailure reports whether a failure has already been counted for any task of p, under the same attempt or a
// later one. That happens when an outcome on the data stream overtakes a holder's list of pieces that still includes p.
// A failure counts only when no earlier attempt is live, so p cannot be live either.
func (j *Job) hasCountedFailure(p proto.Piece) bool {
	return slices.ContainsFunc(j.notes.In(p.Span), func(r proto.Stretch[proto.Note]) bool { return !r.Value.Failed.Before(p.Attempt) })
}
