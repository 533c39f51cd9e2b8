package lease

import (
	"math"

	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/steal/internal/report"
)

// This file records the tasks of local jobs that run on the home node itself. They need no lease.

// RequeueLocalPiece requeues a piece that ended on this node without an outcome.
func (j *Job) RequeueLocalPiece(p proto.Piece) {
	j.ledger.removeAttemptHolds(j, j.ledger.localHolds, p, true)
	j.ledger.requeueOrCancelUnheld(j, p.Span)
	j.ledger.reportCancelProgress(j)
}

// StartAtHome begins an attempt at the tasks in s on this node, and returns the Run for the caller to emit. ok is false
// if the tasks may not get an attempt; see mayAttempt.
func (j *Job) StartAtHome(s proto.Span) (run proto.Run, ok bool) {
	if !j.mayAttempt(s) || !j.belongsTo(s, j.Config.ID) {
		return run, false
	}
	note := j.NoteAt(s.Lo)
	run = proto.Run{Piece: proto.Piece{Job: j.id, Span: s, Attempt: j.issueAttempt()}, Terms: j.terms, Suspect: note.Suspect, Fails: note.Fails, Repeats: j.StateOf(s.Lo) == Held}
	j.ledger.addHold(j, j.ledger.localHolds, Hold{Span: s, Attempt: run.Piece.Attempt, Suspect: note.Suspect, StartRecorded: note.Suspect, KnownStarted: true})
	return run, true
}

// FinishAtHome processes the outcome of a piece that StartAtHome has begun.
func (j *Job) FinishAtHome(o *proto.Outcome) { j.ledger.handleOutcomeAtHome(j.ledger.localHolds, o) }

// FinishByOwner records the result of a task that the job's owner has executed. The owner decides whether it is final.
func (j *Job) FinishByOwner(ev *proto.Finished) {
	j.ledger.removeAttemptHolds(j, j.ledger.localHolds, ev.Piece, true)
	end := proto.Commit{Piece: ev.Piece, State: ev.State, Exit: ev.Exit, Host: j.Config.ID, Ran: ev.Ran, Owner: true}
	switch {
	case j.StateOf(ev.Piece.Lo) == Committed: // the job was cancelled in the meantime
	case ev.Again:
		j.updateNote(ev.Piece.Lo, func(n *proto.Note) bool { return n.CountFailure(math.MaxUint8) })
		j.LogEvent(report.Entry{Kind: report.Failed, Span: ev.Piece.Span, Attempt: ev.Piece.Attempt, Peer: j.Config.ID, Why: "it will be retried: " + end.ResultText()})
	default:
		j.ledger.commit(j, end)
	}
	j.ledger.requeueOrCancelUnheld(j, ev.Piece.Span)
	j.ledger.reportCancelProgress(j)
}
