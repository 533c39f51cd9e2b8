package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file takes over jobs from earlier incarnations of this home node. Durable jobs come from the journal
// (restoreJobs). For other jobs an owner, a `filch run` that has outlived its node, knows which tasks still lack an
// outcome (takeOverPreRestartJob).
//
// Holders may keep tasks from an earlier incarnation for one lease period after this process starts. During this grace
// period the tasks are recorded as held by the pseudo-downlink home.graceHolds. A holder that connects in time reports
// its tasks and keeps them. For a durable job, the journal lists the peers that were granted tasks, and the grace
// period ends as soon as all of them have connected (grantmark.go).

// ownerReconnectTimeout is how long after its start a home node waits for the owners of unknown jobs that holders
// claim. It is shorter than a holder's wait for an acknowledgement (ackTimeout), and leaves half of the holder's lease.
const ownerReconnectTimeout = 2500 * time.Millisecond

// restoreJobs rebuilds durable jobs from the journal.
func (c *Core) restoreJobs(jobs []Restored) {
	for _, r := range jobs {
		j := c.addJob(r.Job, r.Terms)
		j.taskCount = r.N
		if r.N > 0 {
			j.setState(Span{0, r.N}, taskQueued)
		}
		for _, s := range r.Committed {
			j.setState(s, taskCommitted)
		}
		for _, n := range r.Notes {
			j.notes.Set(n.Span, n.Value)
		}
		for _, s := range r.Withheld {
			j.setState(s, taskWithheld)
		}
		j.cancelled, j.cancelledAt = r.Cancelled && j.state.Count(taskCommitted) == j.taskCount, c.now
		j.cancelInterrupted = r.Cancelled && !j.cancelled
		if r.Cancelled {
			c.stoppingJobs.add(j)
		}
		j.paused, j.pauseReason = r.Held != "", r.Held
		j.grantMark, j.awaitedHolders = r.Granted, slices.Clone(r.Granted.Peers)
		c.beginJobGrace(j, r.Granted.Below)
		if j.hasQueuedTasks() {
			c.wakeJob(j)
		}
	}
}

// handleRestore restores a durable job after startup, because its records came from other nodes or had to be confirmed
// by them.
func (c *Core) handleRestore(ev Restore) {
	if c.jobs[ev.Job] != nil || ev.Job.Home != c.cfg.ID {
		return
	}
	c.restoreJobs([]Restored{ev.Restored})
	c.handlePause(PauseJob{Job: ev.Job, On: ev.Paused || ev.Held != "", Why: ev.Held})
	c.resumeDeferredClaimLists()
	c.serveOffersSoon()
}

// takeOverPreRestartJob takes over a job from an earlier incarnation on behalf of its owner. The owner resubmits, as a new job,
// every task that gets no outcome in the inherited job. No task of that job is therefore granted or started any more,
// and a task without a holder is committed as cancelled.
func (c *Core) takeOverPreRestartJob(ev Adopt) {
	if c.jobs[ev.Job] != nil || !c.isFromEarlierIncarnation(ev.Job) {
		return
	}
	j := c.addJob(ev.Job, ev.Terms)
	j.taskCount, j.inherited = ev.Tasks, true
	if j.taskCount > 0 {
		j.setState(Span{0, j.taskCount}, taskCommitted)
	}
	for _, s := range ev.Out {
		if s, ok := s.intersect(Span{0, j.taskCount}); ok {
			j.setState(s, taskQueued)
		}
	}
	c.beginJobGrace(j, j.taskCount)
	if j.done {
		c.emit(JobDone{j.id})
	}
	c.resumeDeferredClaimLists()
}

// isFromEarlierIncarnation reports whether a job belongs to an earlier process (incarnation) of this home node.
func (c *home) isFromEarlierIncarnation(id JobID) bool {
	return id.Home == c.cfg.ID && id.Seq>>32 < c.cfg.Incarnation
}

// beginJobGrace starts a job's grace period, in which a restarted home node waits for earlier holders to reconnect. It
// records the queued tasks with an index less than below as held by c.graceHolds.
func (c *Core) beginJobGrace(j *job, below uint64) {
	j.committedCount = j.state.Count(taskCommitted)
	j.done = j.committedCount == j.taskCount
	j.hasUnknownHolders = !j.terms.needsFencing() && below > 0
	if below == 0 || j.done && !j.inherited && !j.cancelled {
		return
	}
	for _, r := range j.state.In(Span{0, below}) {
		if r.Value == taskQueued {
			c.addHold(j, c.graceHolds, hold{Span: r.Span})
		}
	}
	j.inGrace, c.inGracePeriod = true, true
	c.wakeAt(c.startTime + LeaseTTL)
}

// liveAttempts returns how many attempts at task i are known to be started or granted and have not ended. The
// placeholder for grants from before a restart (graceHolds) does not count.
func (c *home) liveAttempts(j *job, i uint64) int {
	n, _ := j.holdCounts.Get(i)
	if c.graceHolds.holdsPiece(Piece{Job: j.id, Span: Span{i, i + 1}}) {
		n--
	}
	return int(n)
}

// unclaimedGraceSpans returns the parts of p that this home node may have granted before it restarted, and that no
// holder has claimed since. A failure in these parts counts, because no later attempt is known and ignoring it would
// only run the task again.
func (c *home) unclaimedGraceSpans(j *job, p Piece) (parts []Span) {
	if j.hasCountedFailure(p) {
		return nil
	}
	for _, h := range c.graceHolds.holdsOf(j.id) {
		if both, ok := h.intersect(p.Span); ok {
			parts = append(parts, both)
		}
	}
	return parts
}

func (c *Core) checkGracePeriod() {
	if !c.inGracePeriod {
		return
	}
	if end := c.startTime + LeaseTTL; c.now < end {
		c.wakeAt(end)
		return
	}
	c.inGracePeriod = false
	for _, j := range c.allJobs {
		if j.inGrace {
			c.endJobGrace(j)
			c.requeueOrCancelUnheld(j, Span{0, j.taskCount})
		}
	}
}

// endJobGrace ends a restarted home node's wait for the earlier holders of a job, and removes the placeholders for
// grants that it may have made before the restart.
func (c *Core) endJobGrace(j *job) {
	j.inGrace = false
	j.awaitedHolders = nil
	for _, g := range c.graceHolds.removeHolds(j.id, Span{0, j.taskCount}, func(*hold) bool { return true }) {
		c.uncountHold(j, g.Span)
	}
}

// cancelUnheldTasks commits the tasks in s that have no holder as cancelled. j must be a job that was taken over from
// before a restart (takeOverPreRestartJob).
func (c *Core) cancelUnheldTasks(j *job, s Span) {
	for _, r := range j.state.In(s) {
		if r.Value == taskQueued || r.Value == taskNeedsOtherNode {
			c.commit(j, Commit{Piece: Piece{Job: j.id, Span: r.Span}, State: task.Cancelled, Reason: cause.NoHolder})
		}
	}
}

// mustAwaitOwner reports whether the list of held pieces in a holder's Hello names an unknown job from before a
// restart, and the job's owner may still reconnect. Until then the list is neither processed nor acknowledged, because
// processing it would stop tasks that the owner still wants.
func (c *Core) mustAwaitOwner(d *downlink) bool {
	if _, hello := d.claimsFirstMessage.(Hello); !hello || c.now >= c.startTime+ownerReconnectTimeout {
		return false
	}
	return slices.ContainsFunc(d.receivedClaims, func(q Claim) bool { return c.jobs[q.Job] == nil && c.isFromEarlierIncarnation(q.Job) })
}

// resumeDeferredClaimLists processes the holders' lists of pieces that mustAwaitOwner has put off, if the jobs' owners have
// reconnected or the wait is over.
func (c *Core) resumeDeferredClaimLists() {
	for _, d := range c.activeDownlinks {
		if d.awaitsOwner {
			c.reconcileClaims(d)
		}
	}
}
