package core

import (
	"math"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// A Note records a task's failures so far. A task has two budgets: one for failures that the task itself reports, and
// one for losses of the node that ran it after its start was recorded. An attempt that never started counts against
// neither.
type Note struct {
	Fails   uint8
	Losses  uint8   // attempts that were lost after their start was recorded
	Smells  uint8   // attempts that could not start because the node lacked something
	Failed  Attempt // the last attempt with a counted failure; a holder may still claim that attempt later
	Suspect bool    // the task was lost with a holder and may have started, so it may be crashing its holders
}

// countFailure counts a failure and reports whether the retries are used up.
func (n *Note) countFailure(retries uint8) (last bool) {
	if n.Fails == math.MaxUint8 { // Terms.Retries cannot be greater than this, either
		return true
	}
	n.Fails++
	return n.Fails > retries
}

func (j *job) noteAt(i uint64) Note {
	n, _ := j.notes.Get(i)
	return n
}

// singlePiecePrefix returns the longest prefix of s that can be granted or started as one piece: it contains no task that
// may have crashed a node, and all its tasks have failed equally often. A task that failed to start on some node is
// returned alone.
func (j *job) singlePiecePrefix(s Span) Span {
	if len(j.failures.triedTasks) > 0 {
		s = j.failures.untriedPrefix(s)
	}
	s = j.samePreemptionsPrefix(s)
	fails, at := j.noteAt(s.Lo).Fails, s.Lo
	for _, r := range j.notes.In(s) {
		if r.Lo > at && fails > 0 {
			break
		}
		if r.Value.Suspect || r.Value.Fails != fails {
			s.Hi = r.Lo
			return s
		}
		at = r.Hi
	}
	if fails > 0 {
		s.Hi = at
	}
	return s
}

// updateNote applies f to the failure counts (Note) of task i and returns the result of f.
func (j *job) updateNote(i uint64, f func(*Note) bool) (over bool) {
	j.updateNotes(Span{i, i + 1}, func(n Note) Note { over = f(&n); return n })
	return over
}

// updateNotes updates the failure counts of a span. For a durable job it also writes them to the journal.
func (j *job) updateNotes(s Span, f func(Note) Note) {
	j.notes.update(s, f)
	if !j.terms.Durable {
		return
	}
	for _, r := range j.notes.In(s) {
		j.emit(Noted{Job: j.id, Notes: r})
	}
}

// maxKeptCallNotes is the number of finished calls of a job whose failures can still be explained.
const maxKeptCallNotes = 256

// forgetNotes drops the notes of calls that have ended, beyond the first few. All calls of a function share one job,
// which lasts as long as the node. Notes stay if an outcome may be discarded, or if they are in the journal.
func (j *job) forgetNotes(s Span) {
	isFinal := j.terms.Kind == task.KindFunc && !j.terms.Receipts && !j.terms.Durable
	if isFinal && j.notes.Len() > maxKeptCallNotes {
		j.notes.Clear(s)
	}
}

// markSuspect marks tasks that were lost with their holder as possibly crashing nodes.
func markSuspect(n Note) Note { n.Suspect = true; return n }

// handleLostAttempt handles an attempt after its holder has vanished. Whether the attempt had started is known only for
// a task that was lost before (a suspect), because the home node records its start.
func (c *Core) handleLostAttempt(j *job, d *downlink, p Piece, h hold) {
	if j.terms.Gang > 0 {
		return // the whole gang restarts, and the loss is not charged
	}
	if !j.terms.needsFencing() && (!h.suspect || h.startRecorded) {
		if len(j.lostPieces) < maxLostPieces {
			j.lostPieces = append(j.lostPieces, lostPiece{p.Span, p.Attempt, d.peer})
		} else {
			j.hasUnknownHolders = true
		}
	}
	for _, r := range j.state.In(p.Span) {
		if r.Value == taskCommitted {
			continue
		}
		var out []Span
		for _, o := range j.holdCounts.In(r.Span) {
			out = append(out, o.Span)
		}
		// Mark tasks that have another live attempt too, or second attempts at a slow task would crash one peer after
		// another.
		if !h.suspect {
			for _, s := range out {
				j.updateNotes(s, markSuspect)
			}
		}
		for _, s := range r.Span.subtract(out) {
			c.chargeLoss(j, d.peer, p.Attempt, s, h)
		}
	}
}

func (c *Core) chargeLoss(j *job, from PeerID, a Attempt, s Span, h hold) {
	if !h.suspect {
		j.updateNotes(s, markSuspect)
		return
	}
	if !h.startRecorded {
		return // the attempt never started, so the loss is not counted
	}
	for i := s.Lo; i < s.Hi; i++ { // runs once, because a task that was lost before is granted alone
		if j.updateNote(i, func(n *Note) bool { n.Losses++; return n.Losses >= j.terms.crashLimit() }) {
			c.commit(j, Commit{Piece: Piece{j.id, Span{i, i + 1}, a}, State: task.Failed, Reason: cause.CrashLimit, Host: from})
		}
	}
}

// maxLostPieces limits the lost pieces that a job remembers in order to answer a cancellation. Beyond the limit, the
// answer is Unconfirmed and does not name the additional peers.
const maxLostPieces = 1024
