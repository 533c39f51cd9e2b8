package lease

import (
	"slices"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/steal/internal/report"
)

// This file implements the middle, a holder that sub-grants tasks to other peers. It tracks the sub-grants and forwards
// their ends and outcomes upstream.

// forEachSubGrant calls f for every held piece (slot) within p that this node has granted on to the given peer. f
// returns false to remove the slot.
func (l *Ledger) forEachSubGrant(p proto.Piece, to proto.PeerID, f func(u *Uplink, h *HeldJob, q *Slot) bool) {
	for _, u := range l.activeUplinks {
		h := u.FindJob(p.Job)
		if h == nil {
			continue
		}
		h.updateSlots(p.Span, p.Attempt, func(q *Slot) bool {
			if q.State != proto.ClaimSub || q.SubHolder != to {
				return true
			}
			return f(u, h, q)
		})
	}
}

// handleClaimAtMiddle answers a claim on a piece of another home node, which this node has either sub-granted or does
// not know.
func (l *Ledger) handleClaimAtMiddle(d *Downlink, q *proto.Claim) {
	switch q.State {
	case proto.ClaimEnded: // the piece's outcome follows in a Report
		return
	case proto.ClaimKilled:
		l.handleEnd(d, &proto.End{Piece: q.Piece, Kind: proto.EndKilled})
		return
	case proto.ClaimLost, proto.ClaimGoneUp:
		l.handleEnd(d, &proto.End{Piece: q.Piece, Kind: proto.EndLost})
		return
	}
	var mine []proto.Span
	l.forEachSubGrant(q.Piece, d.peer, func(_ *Uplink, h *HeldJob, s *Slot) bool {
		mine = append(mine, s.Span)
		switch {
		case s.flags&slotDropPending != 0:
			d.queuePiece(&d.pendingDrops, h.pieceOf(s))
		case s.flags&slotRecallPending != 0:
			d.queuePiece(&d.pendingRecalls, h.pieceOf(s))
		}
		return true
	})
	for _, s := range mine {
		d.confirmHolds(proto.Piece{Job: q.Job, Span: s, Attempt: q.Attempt})
	}
	for _, rest := range q.Span.Subtract(mine) {
		d.queuePiece(&d.pendingGones, proto.Piece{Job: q.Job, Span: rest, Attempt: q.Attempt})
	}
}

// handleEndAtMiddle handles a sub-granted piece that ended without an outcome. A piece that may have started is never
// run again under the same attempt.
func (l *Ledger) handleEndAtMiddle(d *Downlink, p proto.Piece, how proto.EndKind) {
	told := false
	l.forEachSubGrant(p, d.peer, func(u *Uplink, h *HeldJob, q *Slot) bool {
		if !told {
			told = true
			l.LogRemoteJobEvent(p, report.Ended, d.peer, how.String(), report.Choice{})
		}
		end := proto.End{Piece: h.pieceOf(q), Kind: how, Warrant: q.warrant}
		switch {
		case how == proto.EndLost:
			q.State = proto.ClaimLost
			u.queueEnd(end)
			return true
		case q.flags&slotDropPending != 0:
			u.queueEnd(end)
			return false
		case how == proto.EndKilled:
			q.State = proto.ClaimKilled
			u.queueEnd(end)
			return true
		case q.flags&slotRecallPending != 0 || l.isLeaving || !q.lane.isValidAt(l.Now):
			end.Kind = proto.EndReturned
			u.queueEnd(end)
			return false
		}
		q.State, q.SubHolder, q.flags = proto.ClaimUnstarted, "", 0
		l.observer.SubGrantReturned(h, *q)
		return true
	})
}

// handleOutcomeAtMiddle forwards an outcome upstream. If the middle does not know the whole piece, it redirects the
// holder to the job's home node.
func (l *Ledger) handleOutcomeAtMiddle(d *Downlink, o *proto.Outcome) {
	for _, u := range l.activeUplinks {
		h := u.FindJob(o.Job)
		if h == nil || !l.MayReport(d.peer, o) {
			continue
		}
		var mine []proto.Span
		for k := h.searchSlot(o.Lo); k < len(h.slots) && h.slots[k].Lo < o.Hi; k++ {
			if q := &h.slots[k]; q.attempt == o.Attempt && (q.State == proto.ClaimSub && q.SubHolder == d.peer || q.State == proto.ClaimLost) {
				if both, ok := q.Intersect(o.Span); ok {
					mine = append(mine, both)
				}
			}
		}
		if len(mine) == 0 {
			continue
		}
		if len(o.Span.Subtract(mine)) > 0 {
			break
		}
		l.forwardOutcome(d, u, h, o)
		return
	}
	for _, part := range d.removeHolds(o.Job, o.Span, func(h *Hold) bool { return h.Attempt == o.Attempt }) {
		l.handleEndAtMiddle(d, proto.Piece{Job: o.Job, Span: part.Span, Attempt: part.Attempt}, proto.EndLost)
	}
	d.queuePiece(&d.pendingGones, o.Piece)
}

// RedirectOutcomeToHome tells a holder to deliver an outcome directly to the job's home node, because this node has no
// room for it. The record of the grant stays until the holder no longer claims the piece; otherwise the home node would
// rerun the task before the outcome arrives. The outcome may cover other tasks of the attempt, so all records of the
// attempt are marked.
func (d *Downlink) RedirectOutcomeToHome(p proto.Piece) {
	for k := range d.holdsByJob[p.Job] {
		if h := &d.holdsByJob[p.Job][k]; h.Attempt == p.Attempt {
			h.redirectedToHome = true
		}
	}
	d.queuePiece(&d.pendingGones, p)
}

func (l *Ledger) forwardOutcome(d *Downlink, u *Uplink, h *HeldJob, o *proto.Outcome) {
	d.removeHolds(o.Job, o.Span, func(x *Hold) bool { return x.Attempt == o.Attempt })
	d.queuePiece(&d.pendingRecorded, o.Piece)
	var lot *grantInfo
	h.updateSlots(o.Span, o.Attempt, func(q *Slot) bool {
		lot = q.grantInfo
		return false
	})
	l.LogRemoteJobEvent(o.Piece, report.Ended, d.peer, "with its outcome", report.Choice{})
	up := *o
	up.Warrant = lot.warrant
	h.addSlot(Slot{Span: o.Span, grantInfo: lot, State: proto.ClaimEnded, outcome: &up})
	u.queueForwardedOutcome(up)
	l.observer.OutcomeForwarded(h, o)
}

// queueForwardedOutcome adds a peer's outcome to the next report.
func (u *Uplink) queueForwardedOutcome(o proto.Outcome) {
	u.pendingReport.Outcomes = append(u.pendingReport.Outcomes, o)
	u.markDirty()
}

// shouldDelayReport reports whether the report should be delayed to batch more outcomes. Without batching, a middle
// that feeds many peers would send its grantor one frame per task. Outcomes of local runs are never delayed, nor is the
// first outcome after a pause.
func (u *Uplink) shouldDelayReport() bool {
	at := u.outcomesSentAt + ReportBatchDelay
	if u.reportUrgent || !u.ledger.IsLargeCluster() || u.Now >= at || len(u.pendingReport.Outcomes) >= maxBatchedOutcomes || u.state != linkOpen {
		return false
	}
	u.WakeAt(at)
	return true
}

const (
	// ReportBatchDelay is how long a middle collects outcomes for one report; negligible next to the tasks' run time.
	ReportBatchDelay   = 2 * time.Millisecond
	maxBatchedOutcomes = maxReportEntries / 4
)

// isUpstreamPeer reports whether p is known to be upstream of a job held from u: it is the grantor or the job's home
// node.
func (u *Uplink) isUpstreamPeer(id proto.JobID, p proto.PeerID) bool {
	return slices.Contains([]proto.PeerID{u.peer, id.Home}, p)
}

// RemoteJobLog returns the event log of another home node's job.
func (l *Ledger) RemoteJobLog(id proto.JobID) *report.EventLog {
	return l.remoteJobLogs.EnsureLog(id, l.holdsTasksOf)
}

// LogRemoteJobEvent records an event for a piece of another home node's job.
func (l *Ledger) LogRemoteJobEvent(p proto.Piece, kind report.Kind, peer proto.PeerID, why string, choice report.Choice) {
	l.RemoteJobLog(p.Job).Record(l.Now, report.Entry{Kind: kind, Span: p.Span, Attempt: p.Attempt, Peer: peer, Why: why, Choice: choice})
}

// forwardRunningState passes on a holder's report of what a sub-granted piece is doing.
func (l *Ledger) forwardRunningState(d *Downlink, e *proto.End) {
	l.forEachSubGrant(e.Piece, d.peer, func(u *Uplink, h *HeldJob, q *Slot) bool {
		u.queueEnd(proto.End{Piece: h.pieceOf(q), Kind: proto.EndStarted, Refused: e.Refused, Warrant: q.warrant})
		return true
	})
}

// SubGrantedProgram returns Terms.Name of a piece that this node has granted on to the peer, or "".
func (d *Downlink) SubGrantedProgram(p proto.Piece) (name string) {
	d.ledger.forEachSubGrant(p, d.peer, func(_ *Uplink, h *HeldJob, _ *Slot) bool { name = h.terms.Name; return true })
	return name
}

// FindRemoteJobLog is like RemoteJobLog, but returns nil if nothing has been logged.
func (l *Ledger) FindRemoteJobLog(id proto.JobID) *report.EventLog { return l.remoteJobLogs.ByJob[id] }
