package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file takes over jobs from earlier incarnations of this home node. Durable jobs come from the journal (restore).
// For other jobs an owner, a `filch run` that has outlived its node, knows which tasks still lack an outcome (inherit).
//
// Holders may keep tasks from an earlier incarnation for one lease period after this process starts. During this grace
// period the tasks are recorded as held by the pseudo-downlink home.grace. A holder that connects in time reports its
// tasks and keeps them. For a durable job, the journal lists the peers that were granted tasks, and the grace period
// ends as soon as all of them have connected (granted.go).

// ownerPatience is how long after its start a home node waits for the owners of unknown jobs that holders claim. It is
// shorter than a holder's wait for an acknowledgement (ackPatience), and leaves half of the holder's lease.
const ownerPatience = 2500 * time.Millisecond

// restore rebuilds durable jobs from the journal.
func (c *Core) restore(jobs []Restored) {
	for _, r := range jobs {
		j := c.addJob(r.Job, r.Terms)
		j.n = r.N
		if r.N > 0 {
			j.put(Span{0, r.N}, taskQueued)
		}
		for _, s := range r.Committed {
			j.put(s, taskCommitted)
		}
		for _, n := range r.Notes {
			j.notes.Set(n.Span, n.Value)
		}
		for _, s := range r.Withheld {
			j.put(s, taskWithheld)
		}
		j.cancelled, j.cancelledAt = r.Cancelled && j.state.Count(taskCommitted) == j.n, c.now
		j.cutCancel = r.Cancelled && !j.cancelled
		if r.Cancelled {
			c.stopping.add(j)
		}
		j.paused, j.held = r.Held != "", r.Held
		j.granted, j.awaited = r.Granted, slices.Clone(r.Granted.Peers)
		c.holdBack(j, r.Granted.Below)
		if j.queued() {
			c.wakeJob(j)
		}
	}
}

// restoreLate restores a durable job after startup, because its records came from other nodes or had to be confirmed by
// them.
func (c *Core) restoreLate(ev Restore) {
	if c.jobs[ev.Job] != nil || ev.Job.Home != c.cfg.ID {
		return
	}
	c.restore([]Restored{ev.Restored})
	c.pause(PauseJob{Job: ev.Job, On: ev.Paused || ev.Held != "", Why: ev.Held})
	c.answerHellos()
	c.serveSoon()
}

// inherit takes over a job from an earlier incarnation on behalf of its owner. The owner resubmits, as a new job, every
// task that gets no outcome in the inherited job. No task of that job is therefore granted or started any more, and a
// task without a holder is committed as cancelled.
func (c *Core) inherit(ev Adopt) {
	if c.jobs[ev.Job] != nil || !c.outlived(ev.Job) {
		return
	}
	j := c.addJob(ev.Job, ev.Terms)
	j.n, j.past = ev.Tasks, true
	if j.n > 0 {
		j.put(Span{0, j.n}, taskCommitted)
	}
	for _, s := range ev.Out {
		if s, ok := s.meet(Span{0, j.n}); ok {
			j.put(s, taskQueued)
		}
	}
	c.holdBack(j, j.n)
	if j.done {
		c.emit(JobDone{j.id})
	}
	c.answerHellos()
}

// outlived reports whether a job belongs to an earlier incarnation of this home node.
func (c *home) outlived(id JobID) bool {
	return id.Home == c.cfg.ID && id.Seq>>32 < c.cfg.Incarnation
}

// holdBack starts a job's grace period: it records the queued tasks with an index less than below as held by c.grace.
func (c *Core) holdBack(j *job, below uint64) {
	j.committed = j.state.Count(taskCommitted)
	j.done = j.committed == j.n
	j.unknown = !j.terms.fences() && below > 0
	if below == 0 || j.done && !j.past && !j.cancelled {
		return
	}
	for _, r := range j.state.In(Span{0, below}) {
		if r.Value == taskQueued {
			c.putHold(j, c.grace, hold{Span: r.Span})
		}
	}
	j.grace, c.graces = true, true
	c.alarm(c.began + LeaseTTL)
}

// live returns how many attempts at task i are known to be out. A hold of the grace period does not count.
func (c *home) live(j *job, i uint64) int {
	n, _ := j.holds.Get(i)
	if c.grace.covers(Piece{Job: j.id, Span: Span{i, i + 1}}) {
		n--
	}
	return int(n)
}

// unseen returns the parts of p that an earlier incarnation granted and that no holder has claimed since. A failure in
// these parts counts, because no later attempt is known and ignoring it would only run the task again.
func (c *home) unseen(j *job, p Piece) (parts []Span) {
	if j.hasFailed(p) {
		return nil
	}
	for _, h := range c.grace.held(j.id) {
		if both, ok := h.meet(p.Span); ok {
			parts = append(parts, both)
		}
	}
	return parts
}

func (c *Core) endGrace() {
	if !c.graces {
		return
	}
	if end := c.began + LeaseTTL; c.now < end {
		c.alarm(end)
		return
	}
	c.graces = false
	for _, j := range c.jobOrder {
		if j.grace {
			c.endGraceOf(j)
			c.settle(j, Span{0, j.n})
		}
	}
}

// endGraceOf ends a job's grace period and removes the holds for grants that earlier incarnations may have made.
func (c *Core) endGraceOf(j *job) {
	j.grace = false
	j.awaited = nil
	for _, g := range c.grace.takeOut(j.id, Span{0, j.n}, func(*hold) bool { return true }) {
		c.uncount(j, g.Span)
	}
}

// settlePast commits the tasks in s that have no holder as cancelled. j must be an inherited job.
func (c *Core) settlePast(j *job, s Span) {
	for _, r := range j.state.In(s) {
		if r.Value == taskQueued || r.Value == taskAstray {
			c.commit(j, Commit{Piece: Piece{Job: j.id, Span: r.Span}, State: task.Cancelled, Reason: reasonNoHolder})
		}
	}
}

const reasonNoHolder = "the home node restarted, and no node has the task"

// awaitsOwner reports whether the set in a holder's Hello claims pieces of an unknown job, and the job's owner may
// still reconnect. Until then the set is neither processed nor acknowledged, because processing it would stop tasks
// that the owner still wants.
func (c *Core) awaitsOwner(d *downlink) bool {
	if _, hello := d.setKind.(Hello); !hello || c.now >= c.began+ownerPatience {
		return false
	}
	return slices.ContainsFunc(d.set, func(q Claim) bool { return c.jobs[q.Job] == nil && c.outlived(q.Job) })
}

// answerHellos processes the sets that were waiting for owners, if the owners have reconnected or the wait is over.
func (c *Core) answerHellos() {
	for _, d := range c.downList {
		if d.awaits {
			c.takeSet(d)
		}
	}
}
