package core

import (
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file handles jobs of an owner that executes the tasks that start at their home: a `filch run`. The home decides
// when there is a core for a task. The owner runs it with its own user, directory and environment, writes its output, and decides
// whether it has its outcome; so the home only records what the owner reports.

// finishOwnerRun records the outcome of a task that its job's owner has executed, or queues the task again. If the task could not start, home looks for
// another node first, as for all jobs, and the owner gets the outcome as a Commit.
func (c *Core) finishOwnerRun(ev Finished) {
	j := c.jobs[ev.Piece.Job]
	r := c.runOf(ev.Piece)
	if !c.endRun(ev.Piece, ev.Ran, ev.State == task.Cancelled) || j == nil {
		return
	}
	if ev.Smell {
		c.handleOutcomeAtHome(c.localHolds, &Outcome{Piece: ev.Piece, Ran: ev.Ran, Host: c.cfg.ID, Exceptions: []Exception{
			{Index: ev.Piece.Lo, State: task.Failed, Exit: ev.Exit, Smell: true, Reason: ev.Reason},
		}})
		return
	}
	if ev.State != task.Cancelled {
		c.estimator.recordRunTime(j.terms.Name, ev.Ran, ev.Piece.Len())
		j.recordUsage(ev.Ran, ev.Piece.Len())
		j.recordSuccessfulStart(&Outcome{Piece: ev.Piece, Host: c.cfg.ID})
	}
	c.endAttemptHolds(j, c.localHolds, ev.Piece, true)
	end := Commit{Piece: ev.Piece, State: ev.State, Exit: ev.Exit, Host: c.cfg.ID, Ran: ev.Ran, Owner: true}
	switch at, _ := j.state.Get(ev.Piece.Lo); {
	case at == taskCommitted: // the job was cancelled meanwhile
	case r.preemptionReason() != "" && ev.State == task.Cancelled:
		j.recordPreemption(ev.Piece, c.cfg.ID, ev.Ran, r.preemptionReason())
	case ev.Again:
		j.updateNote(ev.Piece.Lo, func(n *Note) bool { return n.countFailure(math.MaxUint8) })
		j.logEvent(logEntry{Kind: logFailed, Span: ev.Piece.Span, Attempt: ev.Piece.Attempt, Peer: c.cfg.ID, Why: "it will be retried: " + end.resultText()})
	default:
		c.commit(j, end)
	}
	c.settleUnheld(j, ev.Piece.Span)
	c.checkStopped(j)
}

// lendJobCores has the cores of what runs of a job count as free, or takes them back. If others run there by then, all share the cores until some have
// ended, as with tasks that start beside others (oversubscribe.go).
func (c *machine) lendJobCores(id JobID, on bool) {
	for p, r := range c.runs {
		if p.Job == id {
			c.lendRunCores(r, on)
		}
	}
}

func (c *machine) lendRunCores(r *activeRun, on bool) {
	switch {
	case r.coresLent == on || r.frozenAt > 0:
		return
	case on:
		c.addCoreUse(r, -r.cores)
	default:
		c.addCoreUse(r, r.cores)
	}
	r.coresLent = on
	c.blockedCores = min(c.blockedCores, c.allocatedCores())
}

// startBeyondCores starts tasks of jobs that may use more cores than there are: the user of -j asks for as many commands at a
// time, because they mostly wait.
func (c *Core) startBeyondCores() {
	for j := range c.representativeJobs() {
		if !j.terms.Over || j.tenant == nil {
			continue
		}
		c.startUpToCores(j.tenant, task.Amount(j.terms.Here)*c.coresOf(&j.terms))
	}
}

// allowedLocally returns how many more tasks of a job may start on this process's cores now.
func (c *home) allowedLocally(j *job) uint64 {
	spare, here := c.allowedTasks(j), uint64(j.terms.Here)
	if here == 0 || spare == 0 {
		return spare
	}
	for _, h := range c.localHolds.holdsOf(j.id) {
		here -= min(here, h.Len())
	}
	return min(spare, here)
}

// ownerReceiptTimeout is how long an outcome waits for its owner before its holder is told all the same that it is recorded: the holder would
// send it again. If home's process ends before the owner has it, the task runs once more. A durable job has no such limit: its outcomes are
// acknowledged when they are on disk.
const ownerReceiptTimeout = BeatEvery * 9 / 10

// An owed acknowledgement of an outcome waits until the owner of the job has that outcome.
type deferredAck struct {
	peer     PeerID
	piece    Piece
	deadline time.Duration
}

// ackOutcome tells a holder that its outcome is recorded, once the job's owner has it.
func (c *Core) ackOutcome(d *downlink, p Piece) {
	j := c.jobs[p.Job]
	if j == nil || len(j.awaitingOwner.In(p.Span)) == 0 {
		d.queuePiece(&d.pendingRecorded, p)
		return
	}
	if !slices.ContainsFunc(j.deferredAcks, func(o deferredAck) bool { return o.peer == d.peer && o.piece == p }) {
		until := c.now + ownerReceiptTimeout
		if j.terms.Durable {
			until = never
		}
		j.deferredAcks = append(j.deferredAcks, deferredAck{d.peer, p, until})
		c.deferredAckDeadline = min(c.deferredAckDeadline, until)
		c.wakeAt(c.deferredAckDeadline)
	}
}

// handleOwnerReceipt records that the owner of a job has the outcomes of a span.
func (c *Core) handleOwnerReceipt(ev Kept) {
	if j := c.jobs[ev.Job]; j != nil {
		if j.terms.Carries && len(j.awaitingOwner.In(ev.Span)) > 0 {
			j.failures.endStayHome()
		}
		j.awaitingOwner.Clear(ev.Span)
		c.sendDeferredAcks(j)
		if j.terms.Carries {
			c.serveOffersSoon()
		}
	}
}

// sendDeferredAcks sends the acknowledgements of a job that are due.
func (c *Core) sendDeferredAcks(j *job) {
	j.deferredAcks = slices.DeleteFunc(j.deferredAcks, func(o deferredAck) bool {
		if c.now < o.deadline && len(j.awaitingOwner.In(o.piece.Span)) > 0 {
			c.deferredAckDeadline = min(c.deferredAckDeadline, o.deadline)
			return false
		}
		if d := c.downlinks[o.peer]; d != nil {
			d.queuePiece(&d.pendingRecorded, o.piece)
		}
		return true
	})
}

// checkDeferredAcks sends acknowledgements that have waited for too long.
func (c *Core) checkDeferredAcks() {
	if !c.consumeDeadline(&c.deferredAckDeadline) {
		return
	}
	for _, j := range c.allJobs {
		c.sendDeferredAcks(j)
	}
	if c.deferredAckDeadline != never {
		c.wakeAt(c.deferredAckDeadline)
	}
}

// Away returns how many tasks of a job of this home are at peers. One that two peers have counts twice.
func (c *grantor) Away(id JobID) (n uint64) {
	for _, d := range c.activeDownlinks {
		for _, h := range d.holdsOf(id) {
			n += h.Len()
		}
	}
	return n
}
