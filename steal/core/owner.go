package core

import (
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file handles jobs that have an owner, a `filch run` that executes the tasks which start on the home node. The
// home node decides when there is a core for a task. The owner runs the task with its own user, directory and
// environment, writes its output, and decides whether the result is final. The home node only records the owner's
// report.

// finishOwnerExecutedTask records the outcome of a task that the job's owner has executed, or requeues the task. If the task
// failed to start, the home node first looks for another node, as for any job, and the owner later gets the outcome as
// a Commit.
func (c *Core) finishOwnerExecutedTask(ev Finished) {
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
		if ev.State == task.Done {
			c.learnSpeed(j, c.cfg.ID, ev.Piece.Span, ev.Ran)
		}
		if ev.State == task.Failed {
			c.recordPlatformFailure(j, c.cfg.ID)
		}
		j.recordUsage(ev.Ran, ev.Piece.Len())
		j.recordSuccessfulStart(&Outcome{Piece: ev.Piece, Host: c.cfg.ID})
	}
	c.removeAttemptHolds(j, c.localHolds, ev.Piece, true)
	end := Commit{Piece: ev.Piece, State: ev.State, Exit: ev.Exit, Host: c.cfg.ID, Ran: ev.Ran, Owner: true}
	switch at, _ := j.state.Get(ev.Piece.Lo); {
	case at == taskCommitted: // the job was cancelled in the meantime
	case r.preemptionReason() != cause.None && ev.State == task.Cancelled:
		j.recordPreemption(ev.Piece, c.cfg.ID, ev.Ran, r.preemptionReason())
	case ev.Again:
		j.updateNote(ev.Piece.Lo, func(n *Note) bool { return n.countFailure(math.MaxUint8) })
		j.logEvent(logEntry{Kind: logFailed, Span: ev.Piece.Span, Attempt: ev.Piece.Attempt, Peer: c.cfg.ID, Why: "it will be retried: " + end.resultText()})
	default:
		c.commit(j, end)
	}
	c.requeueOrCancelUnheld(j, ev.Piece.Span)
	c.reportCancelProgress(j)
}

// lendJobCores makes the cores of a job's running tasks count as free if on is set, and as used again otherwise. If
// other tasks have taken the cores by then, the machine is oversubscribed until some of them finish (as in
// oversubscribe.go).
func (c *machine) lendJobCores(id JobID, on bool) {
	for p, r := range c.runs {
		if p.Job == id {
			c.lendRunCores(r, on)
		}
	}
}

// lendRunCores is like lendJobCores for a single running piece. It has no effect on a frozen command.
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

// startBeyondCores starts tasks of jobs that may use more cores than the machine has (Terms.Over). Users request that
// with -j for commands that spend most of their time waiting.
func (c *Core) startBeyondCores() {
	for j := range c.representativeJobs() {
		if !j.terms.Over || j.tenant == nil {
			continue
		}
		c.startUntilCoresInUse(j.tenant, task.Amount(j.terms.Here)*c.coresOf(&j.terms))
	}
}

// allowedLocally returns how many more tasks of a job its limits allow to start on this node now.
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

// ownerReceiptTimeout is how long an acknowledgement waits for the job's owner to receive the outcome. After that it is
// sent anyway, because the holder would otherwise resend the outcome. If the home node then dies before the owner has
// the outcome, the task runs again. Durable jobs have no such timeout: their outcomes are acknowledged only once they
// are on disk.
const ownerReceiptTimeout = BeatEvery * 9 / 10

// A deferredAck is an acknowledgement of an outcome that is held back until the job's owner has received the outcome.
type deferredAck struct {
	peer     PeerID
	piece    Piece
	deadline time.Duration
}

// ackOutcome tells a holder that its outcome is recorded. If the job's owner does not have the outcome yet, the
// acknowledgement is deferred.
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

// handleOwnerReceipt records that a job's owner has received the outcomes of a span, and acknowledges them to their
// holders.
func (c *Core) handleOwnerReceipt(ev Kept) {
	if j := c.jobs[ev.Job]; j != nil {
		if j.terms.Carries && len(j.awaitingOwner.In(ev.Span)) > 0 {
			j.failures.endStayHome()
			c.inviter.noteOwnerAnswer(j)
		}
		j.awaitingOwner.Clear(ev.Span)
		j.contention.keep(ev.Span)
		c.sendDeferredAcks(j)
		if j.terms.Carries {
			c.serveOffersSoon()
		}
	}
}

// sendDeferredAcks sends a job's deferred acknowledgements that the owner has confirmed or that have timed out.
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

// checkDeferredAcks sends the deferred acknowledgements that have timed out.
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

// Away returns how many tasks of a local job are held by peers. A task that two peers hold counts twice.
func (c *grantor) Away(id JobID) (n uint64) {
	for _, d := range c.activeDownlinks {
		n += d.heldTasks(id)
	}
	return n
}
