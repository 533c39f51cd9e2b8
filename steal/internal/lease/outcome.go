package lease

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/steal/internal/report"
)

// handleOutcome records an outcome that a holder reports.
func (l *Ledger) handleOutcome(d *Downlink, o *proto.Outcome) {
	if l.Trust.Restricts(d.peer) {
		o.Host = d.peer // a failure must not count against another node
	}
	l.observer.OutcomeArrived(d, o)
	if o.Job.Home == l.Config.ID {
		l.handleOutcomeAtHome(d, o)
		l.ackOutcome(d, o.Piece)
	} else {
		l.handleOutcomeAtMiddle(d, o)
	}
}

// handleOutcomeAtHome processes an outcome of a local job. A success counts from any attempt that was ever granted, as
// proved by the home node's signature (Warrant). A failure counts only if its attempt is still live.
func (l *Ledger) handleOutcomeAtHome(d *Downlink, o *proto.Outcome) {
	j := l.jobsByID[o.Job]
	if j == nil || o.Hi > j.taskCount {
		return
	}
	onEdge := d.HoldsPiece(o.Piece)
	if !onEdge && !l.acceptsWarrant(d.peer, o.Piece, &o.Warrant) {
		l.Stats.ForgedOutcomes++
		return
	}
	l.forgetLostPiece(o.Piece)
	j.forgetEndedClaims(o.Piece)
	discarded, ignored := l.observer.ExamineOutcome(j, o), l.observer.IsUnwanted(j, o.Lo)
	live := append(l.removeAttemptHolds(j, d, o.Piece, onEdge), l.unclaimedGraceSpans(j, o.Piece)...)
	if ignored || j.terms.Gang > 0 && len(live) == 0 { // ignore the outcome, because the task's whole gang restarts
		l.requeueOrCancelUnheld(j, o.Span)
		l.reportCancelProgress(j)
		return
	}
	failed := slices.Grow(discarded, len(o.Exceptions))
	for _, x := range o.Exceptions {
		one := proto.Single(x.Index)
		if x.State != task.Done && o.Lo <= x.Index && x.Index < o.Hi && !slices.Contains(failed, one) {
			failed = append(failed, one)
			l.handleTaskFailure(j, d, o, &x, slices.ContainsFunc(live, func(s proto.Span) bool { return s.Lo <= x.Index && x.Index < s.Hi }))
		}
	}
	slices.SortFunc(failed, func(a, b proto.Span) int { return cmp.Compare(a.Lo, b.Lo) })
	l.observer.TasksRan(j, o, uint64(len(failed)) < o.Len(), onEdge)
	for _, ok := range o.Span.Subtract(failed) {
		l.commitSuccess(j, o, ok)
	}
	l.requeueOrCancelUnheld(j, o.Span)
	l.reportCancelProgress(j)
}

// removeAttemptHolds removes the records (holds) of the nodes that have p's attempt, and returns the spans that they
// covered. If onEdge is set, d is known to hold all of p. Otherwise all other channels are searched too.
func (l *Ledger) removeAttemptHolds(j *Job, d *Downlink, p proto.Piece, onEdge bool) (live []proto.Span) {
	take := func(d *Downlink) {
		for _, part := range d.removeHolds(j.id, p.Span, func(h *Hold) bool { return h.Attempt == p.Attempt }) {
			l.uncountHold(j, part.Span)
			live = append(live, part.Span)
		}
	}
	take(d)
	if !onEdge {
		for _, other := range l.activeDownlinks {
			take(other)
		}
	}
	return live
}

// commitSuccess commits the tasks in s as done. Tasks that already have an outcome are counted as duplicates.
func (l *Ledger) commitSuccess(j *Job, o *proto.Outcome, s proto.Span) {
	for _, r := range j.state.In(s) {
		if r.Value == Committed {
			l.Stats.DuplicateOutcomes += r.Len()
			continue
		}
		done := proto.Commit{Piece: proto.Piece{Job: j.id, Span: r.Span, Attempt: o.Attempt}, State: task.Done, Host: o.Host, Ran: o.Ran}
		if len(o.Values) == int(o.Len()) {
			done.Values = o.Values[r.Lo-o.Lo : r.Hi-o.Lo]
		}
		l.commit(j, done)
	}
}

// commit records the outcome of a span, and stops the attempts at it that are still in progress. No task of the span
// may have an outcome yet.
func (l *Ledger) commit(j *Job, o proto.Commit) {
	l.recordOutcome(j, o)
	if j.IsAnyHeld(o.Piece.Span) {
		l.DropHolds(j.id, o.Piece.Span)
	}
	l.observer.Committed(j, o)
}

// recordOutcome marks the tasks of o as committed and emits the Commit. It panics if a task already has an outcome.
func (l *Ledger) recordOutcome(j *Job, o proto.Commit) {
	for _, r := range j.state.In(o.Piece.Span) {
		if r.Value == Committed {
			panic("core: " + o.Piece.String() + " is committed twice")
		}
	}
	if n, ok := j.notes.Get(o.Piece.Lo); ok {
		o.Fails = n.Fails + min(n.Losses, math.MaxUint8-n.Fails)
	}
	j.setState(o.Piece.Span, Committed)
	j.forgetNotes(o.Piece.Span)
	j.committedCount += o.Piece.Len()
	// The owner must confirm outcomes from peers. With Terms.Origin it must confirm local outcomes too, because their
	// files reach the snapshot later.
	if j.terms.Receipts && o.State != task.Cancelled && !o.Owner && (o.Host != l.Config.ID || j.terms.Origin) {
		j.awaitingOwner.Set(o.Piece.Span, true)
	}
	mayRerun := l.observer.Committing(j, o)
	o.MayRerun = mayRerun && j.terms.Receipts && !j.cancelled && o.State != task.Cancelled
	l.Emit(o)
	j.LogEvent(report.Entry{Kind: report.Committed, Span: o.Piece.Span, Attempt: o.Piece.Attempt, Peer: o.Host, Why: o.ResultText(), Ended: o.State})
	if j.committedCount == j.taskCount && !j.done {
		j.done = true
		l.Emit(proto.JobDone{Job: j.id})
	}
}

// handleTaskFailure decides whether one task's failure is ignored, leads to a retry, or becomes the task's outcome.
// live reports whether the failed attempt was still recorded as held by a node.
func (l *Ledger) handleTaskFailure(j *Job, d *Downlink, o *proto.Outcome, x *proto.Exception, live bool) {
	one := proto.Single(x.Index)
	st, _ := j.state.Get(x.Index)
	others := j.LiveAttempts(x.Index)
	if len(j.terms.Each) > 0 && st == Queued && !j.hasCountedFailure(proto.Piece{Job: j.id, Span: one, Attempt: o.Attempt}) {
		live = true // the task was taken back, but its node would not start it again
	}
	if live && others == 0 && st != Committed {
		j.updateNote(x.Index, func(n *proto.Note) bool { n.Failed = o.Attempt; return false })
	}
	switch {
	case st == Committed:
		l.Stats.DuplicateOutcomes++
	case !live || others > 0: // another attempt may still succeed
		if live {
			j.failedInRace.Set(one, true)
		}
		j.LogEvent(report.Entry{Kind: report.Failed, Span: one, Attempt: o.Attempt, Peer: o.Host, Why: "this failure is ignored, because another attempt replaces it: " + x.ResultText()})
	case j.terms.Gang > 0 && x.Reason.Is(cause.Undescribed): // count no failure, because the task's whole gang restarts
	case l.observer.ExcuseFailure(j, o, x):
		j.updateNote(x.Index, func(n *proto.Note) bool { n.Smells++; return false })
		j.LogEvent(report.Entry{Kind: report.Refused, Span: one, Attempt: o.Attempt, Peer: o.Host, Why: "it could not start there: " + x.ResultText()})
	default:
		j.ChargeFailure(o.FailureCommit(j.id, x))
	}
}

// ChargeFailure charges a failure to the task's retries. It commits the failure if the retries are used up, or if a
// function has declared the failure permanent. Otherwise it starts the retry delay, if there is one.
func (j *Job) ChargeFailure(end proto.Commit) {
	permanent := j.terms.Kind == task.KindFunc && end.Exit == task.ExitPermanent
	if j.updateNote(end.Piece.Lo, func(n *proto.Note) bool { return n.CountFailure(j.terms.Retries) || permanent }) {
		j.ledger.commit(j, end)
		return
	}
	if j.terms.Kind == task.KindFunc {
		end.Fails = j.NoteAt(end.Piece.Lo).Fails
		j.Emit(proto.Retried{Failure: end})
	}
	when := "it will be retried"
	if rest := j.ledger.startRetryDelay(j, end.Piece.Lo); rest > 0 {
		when += " after " + rest.Round(time.Millisecond).String()
	}
	j.LogEvent(report.Entry{Kind: report.Failed, Span: end.Piece.Span, Attempt: end.Piece.Attempt, Peer: end.Host, Why: when + ": " + end.ResultText()})
}

// handleEndAtHome handles a granted piece of a local job that has ended without an outcome. refused is the holder's
// reason for handing the piece back, if it gave one.
func (l *Ledger) handleEndAtHome(d *Downlink, p proto.Piece, h Hold, how proto.EndKind, refused cause.Cause) {
	j := l.jobsByID[p.Job]
	if j == nil {
		return
	}
	l.uncountHold(j, p.Span)
	why := how.String()
	if how == proto.EndLost {
		l.handleLostAttempt(j, d, p, h)
		why += ": the node stopped answering or was restarted"
	} else if refused != cause.None {
		why += ": " + refused.String()
	}
	if refused != cause.None {
		j.log.Refusals.Record(d.peer, refused, p.Len(), l.Now)
		l.observer.AttemptRefused(j, d.peer, h, refused)
	}
	if refused == cause.OtherAttempt {
		l.recordSubHolder(p, d.peer)
	}
	l.requeueOrCancelUnheld(j, p.Span)
	j.LogEvent(report.Entry{Kind: report.Ended, Span: p.Span, Attempt: p.Attempt, Peer: d.peer, Why: why})
	l.reportCancelProgress(j)
}

// Fail commits the tasks of s that have no outcome as failed, without regard to retries.
func (j *Job) Fail(s proto.Span, why cause.Cause) {
	for _, r := range j.state.In(s) {
		if r.Value != Committed {
			j.ledger.commit(j, proto.Commit{Piece: proto.Piece{Job: j.id, Span: r.Span}, State: task.Failed, Reason: why})
		}
	}
}

// RefuseQueued commits all queued tasks as having failed on this node, because they can never start.
func (j *Job) RefuseQueued(why cause.Cause) {
	for _, r := range slices.Collect(j.queue.Runs()) {
		j.FailQueued(r.Span, why, j.Config.ID)
	}
}

// FailQueued commits the tasks in s, which must be queued, as having failed on a node without an attempt.
func (j *Job) FailQueued(s proto.Span, why cause.Cause, node proto.PeerID) {
	j.ledger.commit(j, proto.Commit{Piece: proto.Piece{Job: j.id, Span: s, Attempt: j.issueAttempt()}, State: task.Failed, Reason: why, Host: node})
}
