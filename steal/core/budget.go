package core

import (
	"math"

	"github.com/filchsched/filch/exec/task"
)

// A Note records a task's failures so far. A task has two budgets: one for failures that the task itself reports, and
// one for charged losses of the node that ran it. An attempt that never started counts against neither.
type Note struct {
	Fails   uint8
	Losses  uint8   // attempts that were lost after their start was recorded
	Smells  uint8   // attempts that could not start because the node lacked something
	Failed  Attempt // last attempt with a counted failure; a set that still claims it may arrive later
	Suspect bool    // the task was lost with a holder and may have started, so it may be crashing its holders
}

// fail counts a failure and reports whether the retries are used up.
func (n *Note) fail(retries uint8) (last bool) {
	if n.Fails == math.MaxUint8 { // retries cannot be greater, either
		return true
	}
	n.Fails++
	return n.Fails > retries
}

func (j *job) noteAt(i uint64) Note {
	n, _ := j.notes.Get(i)
	return n
}

// alike returns the longest prefix of s that can be granted or started as one piece: it contains no suspect, and all
// its tasks have failed equally often. A task that failed to start on some node is returned alone.
func (j *job) alike(s Span) Span {
	if len(j.missing.tried) > 0 {
		s = j.missing.untried(s)
	}
	s = j.lostAlike(s)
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

// charge applies f to the note of task i and returns the result of f.
func (j *job) charge(i uint64, f func(*Note) bool) (over bool) {
	j.annotate(Span{i, i + 1}, func(n Note) Note { over = f(&n); return n })
	return over
}

// annotate updates the notes of a span. For a durable job it also writes them to the journal.
func (j *job) annotate(s Span, f func(Note) Note) {
	j.notes.update(s, f)
	if !j.terms.Durable {
		return
	}
	for _, r := range j.notes.In(s) {
		j.emit(Noted{Job: j.id, Notes: r})
	}
}

// suspect marks tasks that were lost with their holder.
func suspect(n Note) Note { n.Suspect = true; return n }

// lost handles an attempt after its holder has vanished. Whether the attempt had started is known only for a suspect,
// because the home node records its start.
func (c *Core) lost(j *job, d *downlink, p Piece, h hold) {
	if j.terms.Gang > 0 {
		return // the whole gang restarts, and the loss is not charged
	}
	if !j.terms.fences() && (!h.suspect || h.recorded) {
		if len(j.unconfirmed) < maxVanished {
			j.unconfirmed = append(j.unconfirmed, vanished{p.Span, p.Attempt, d.peer})
		} else {
			j.unknown = true
		}
	}
	for _, r := range j.state.In(p.Span) {
		if r.Value == taskCommitted {
			continue
		}
		var out []Span
		for _, o := range j.holds.In(r.Span) {
			out = append(out, o.Span)
		}
		// Mark tasks that have another live attempt too, or hedging would crash one peer after another.
		if !h.suspect {
			for _, s := range out {
				j.annotate(s, suspect)
			}
		}
		for _, s := range r.Span.minus(out) {
			c.lostSpan(j, d.peer, p.Attempt, s, h)
		}
	}
}

func (c *Core) lostSpan(j *job, from PeerID, a Attempt, s Span, h hold) {
	if !h.suspect {
		j.annotate(s, suspect)
		return
	}
	if !h.recorded {
		return // it never started
	}
	for i := s.Lo; i < s.Hi; i++ { // runs once, because suspects are granted alone
		if j.charge(i, func(n *Note) bool { n.Losses++; return n.Losses >= j.terms.crashLimit() }) {
			c.commit(j, Commit{Piece: Piece{j.id, Span{i, i + 1}, a}, State: task.Failed, Reason: reasonCrashLimit, Host: from})
		}
	}
}

const reasonCrashLimit = "crash-limit"

// maxVanished limits the lost pieces that a job remembers in order to answer a cancellation. Beyond the limit, the
// answer is Unconfirmed and does not name the additional peers.
const maxVanished = 1024
