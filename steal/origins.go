package steal

import (
	"cmp"
	"slices"

	"github.com/filchsched/filch/steal/core"
)

// A pieceOrigin records the grantor of a held piece. Only that peer is trusted to describe the piece's tasks.
type pieceOrigin struct {
	core.Span
	attempt core.Attempt
	peer    core.PeerID
}

// maxOriginsPerJob limits the pieces per job for which the grantor is remembered. The task descriptions of the oldest
// pieces beyond the limit are fetched from their home node.
const maxOriginsPerJob = 1 << 14

// recordOrigins records the grantor of each part of a grant.
func (l *loop) recordOrigins(from core.PeerID, m *core.Grant) {
	l.scheduleSweep()
	for k := range m.Parts {
		p := &m.Parts[k]
		list := l.origins[p.Job]
		if n := len(list); n > 0 && list[n-1].peer == from && list[n-1].attempt == p.Attempt && list[n-1].Hi == p.Lo {
			list[n-1].Hi = p.Hi
			continue
		}
		if len(list) >= maxOriginsPerJob {
			list = slices.Delete(list, 0, 1)
		}
		l.origins[p.Job] = append(list, pieceOrigin{p.Span, p.Attempt, from})
	}
}

// grantorOf returns the grantor of a piece, or the piece's home if the grantor was forgotten.
func (l *loop) grantorOf(p core.Piece) core.PeerID {
	for _, o := range l.origins[p.Job] {
		if o.attempt == p.Attempt && o.Lo <= p.Lo && p.Hi <= o.Hi {
			return o.peer
		}
	}
	return p.Job.Home
}

// forgetPiece removes the record of the grantor and the cached task descriptions of a finished piece.
func (l *loop) forgetPiece(p core.Piece) {
	list, ok := l.origins[p.Job]
	if !ok {
		return
	}
	for k := 0; k < len(list); k++ {
		o := &list[k]
		lo, hi := max(o.Lo, p.Lo), min(o.Hi, p.Hi)
		if o.attempt != p.Attempt || lo >= hi {
			continue
		}
		l.bodies.dropSpan(bodyKey{o.peer, p.Job}, core.Span{Lo: lo, Hi: hi})
		switch {
		case lo == o.Lo && hi == o.Hi:
			list = slices.Delete(list, k, k+1)
			k--
		case lo == o.Lo:
			o.Lo = hi
		case hi == o.Hi:
			o.Hi = lo
		default:
			rest := *o
			o.Hi, rest.Lo = lo, hi
			list = slices.Insert(list, k+1, rest)
			k++
		}
	}
	if len(list) == 0 {
		delete(l.origins, p.Job)
		return
	}
	l.origins[p.Job] = list
}

// scheduleSweep schedules a call of sweepCaches unless one is already scheduled. It is called for every grant.
func (l *loop) scheduleSweep() {
	if l.sweepScheduled {
		return
	}
	l.sweepScheduled = true
	l.afterDelay(cacheSweepInterval, (*loop).sweepCaches)
}

// sweepCaches removes the task descriptions and outputs of pieces that are no longer held. Most pieces are cleaned up
// when they finish, but the core drops unstarted pieces without notifying the driver when a lease expires, a peer
// leaves, or a grantor does not recognize them.
//
// A job's shared description (header) is removed only by the second sweep that finds no held piece of the job. The peer
// will not resend the header on this connection, so it stays cached for a while in case more tasks of the job arrive.
func (l *loop) sweepCaches() {
	l.sweepScheduled = false
	for job, list := range l.origins {
		l.sweepOrigins(job, list)
	}
	for _, k := range l.outputs.keys() {
		p := core.Piece{Job: k.job, Span: core.Span{Lo: k.index, Hi: k.index + 1}, Attempt: k.attempt}
		if k.job.Home != l.config.Core.ID && len(l.core.HeldOf(p)) == 0 {
			l.outputs.drop(p) // the peer that was to record the task's outcome is gone
		}
	}
	idle := make(map[core.JobID]struct{})
	for _, job := range l.bodies.cachedJobs() {
		if len(l.origins[job]) > 0 {
			continue
		}
		if _, again := l.jobsUnheldAtLastSweep[job]; again {
			l.bodies.dropJob(job)
		} else {
			idle[job] = struct{}{}
		}
	}
	l.jobsUnheldAtLastSweep = idle
	l.checkOutputBacklog()
	if len(l.origins)+len(idle) > 0 || l.outputs.hasAny() {
		l.scheduleSweep()
	}
}

// sweepOrigins trims the records of a job's grantors to the tasks that are still held, and drops the descriptions of
// all other tasks.
func (l *loop) sweepOrigins(job core.JobID, list []pieceOrigin) {
	var left []pieceOrigin
	for _, o := range list {
		parts := l.core.HeldOf(core.Piece{Job: job, Span: o.Span, Attempt: o.attempt})
		slices.SortFunc(parts, func(a, b core.Span) int { return cmp.Compare(a.Lo, b.Lo) })
		at := o.Lo
		for _, s := range parts {
			if at < s.Lo {
				l.bodies.dropSpan(bodyKey{o.peer, job}, core.Span{Lo: at, Hi: s.Lo})
			}
			left = append(left, pieceOrigin{s, o.attempt, o.peer})
			at = max(at, s.Hi)
		}
		if at < o.Hi {
			l.bodies.dropSpan(bodyKey{o.peer, job}, core.Span{Lo: at, Hi: o.Hi})
		}
	}
	if l.origins[job] = left; len(left) == 0 {
		delete(l.origins, job)
	}
}
