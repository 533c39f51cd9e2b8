package core

import (
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file brings the tasks of a job with Terms.Carries back to their home. The files of an outcome are applied after
// the outcome is committed. If they conflict with changes at home, the owner answers with Rerun instead of Kept.

// Rerun discards the outcome of one task, for which Commit.MayRerun was set, and queues the task for its home node
// only, or with Terms.Origin for any node (contention.go). The task gets another Commit. The discarded attempt does not
// count against the task's retries.
type Rerun struct {
	Of     Commit // the discarded outcome; its Values are not needed
	Reason string // why the outcome is discarded
}

func (Rerun) event() {}

const (
	// minStayHomeTime is how long the rest of a job runs only on its home node after a task had to be rerun there. The
	// time doubles with each further task, up to maxStayHomeTime.
	minStayHomeTime, maxStayHomeTime = time.Second, time.Minute
	// After rerunsBeforeLongStayHome tasks in a row had to be rerun on the home node, the job stays there for at least as
	// long as the last of them ran in vain. That doubles too, at most maxStayHomeDoublings times, so that long commands
	// do not each run twice either.
	rerunsBeforeLongStayHome, maxStayHomeDoublings = 2, 4
	// exitDiscarded is the exit code of a task that had its outcome discarded and then cannot run on its home node
	// after all.
	exitDiscarded = 125
)

// markIfRerunnable returns an outcome with MayRerun set if it can be discarded.
func (c *machine) markIfRerunnable(j *job, o Commit) Commit {
	t := &j.terms
	mayHelp := t.Carries && c.isRemoteHost(o.Host) && c.canRunLocally(t)
	if t.Origin {
		mayHelp = o.Piece.Len() == 1 && len(j.contention.discarded[o.Piece.Lo]) < maxDiscards
	}
	o.MayRerun = mayHelp && t.Receipts && t.Gang == 0 && !j.cancelled && o.State != task.Cancelled
	return o
}

func (c *stepContext) isRemoteHost(host PeerID) bool { return host != "" && host != c.cfg.ID }

func (c *Core) handleRerun(ev Rerun) {
	j, one := c.jobs[ev.Of.Piece.Job], ev.Of.Piece.Span
	if j == nil || one.Len() != 1 {
		return
	}
	if st, _ := j.state.Get(one.Lo); st != taskCommitted {
		return
	}
	j.awaitingOwner.Clear(one)
	c.sendDeferredAcks(j)
	j.committedCount--
	j.reopen()
	j.setState(one, taskHeld)
	where := " on its home node"
	if j.terms.Origin {
		where = ""
	}
	j.logEvent(logEntry{Kind: logRefused, Span: one, Attempt: ev.Of.Piece.Attempt, Peer: ev.Of.Host, Why: "its results were discarded, and it runs again" + where + ": " + ev.Reason})
	if j.cancelled {
		c.commit(j, Commit{Piece: Piece{Job: j.id, Span: one}, State: task.Cancelled, Reason: cause.Cancelled})
		return
	}
	if ev.Of.State == task.Failed {
		j.updateNote(one.Lo, func(n *Note) bool { n.Fails = max(n.Fails, 1) - 1; return false })
	}
	if j.terms.Origin {
		j.contention.discard(ev.Of.Piece)
	} else {
		j.restrictToHome(ev)
	}
	c.requeueOrCancelUnheld(j, one)
	c.inviter.noteOwnerAnswer(j)
	c.serveOffersSoon()
}

// restrictToHome lets a task with a discarded outcome start only on its home node.
func (j *job) restrictToHome(ev Rerun) {
	one, why := ev.Of.Piece.Span, cause.AtHome.With(ev.Reason)
	if j.failures.triedTasks == nil {
		j.failures.triedTasks = make(map[uint64]*triedTask)
	}
	j.failures.triedTasks[one.Lo] = &triedTask{
		failedNodes: []PeerID{ev.Of.Host}, lastReason: why, outcomeDiscarded: true,
		lastFailure: Commit{Piece: ev.Of.Piece, State: task.Failed, Exit: exitDiscarded, Reason: why, Host: ev.Of.Host, Ran: ev.Of.Ran},
	}
	j.recordStartFailure(ev.Of.Host, cause.AtHome, one.Lo) // so that recheckStartFailures fails the task if the home stops running commands
	j.serveOffersAt(j.extendStayHome(ev.Of.Ran))
}

// extendStayHome keeps the rest of a job on its home node for a while, because a task has to be rerun there after it
// ran elsewhere for the given time. It returns when tasks may leave again.
func (j *job) extendStayHome(ran time.Duration) (until time.Duration) {
	m := &j.failures
	m.stayHomeUntil = max(m.stayHomeUntil, j.now+StayAtHome(m.consecutiveHomeReruns, ran))
	m.consecutiveHomeReruns++
	return m.stayHomeUntil
}

// StayAtHome returns how long tasks run only on their home node after a similar task had to be rerun there. before is
// how many tasks were rerun in a row before it, and ran is how long it ran elsewhere.
func StayAtHome(before int, ran time.Duration) time.Duration {
	stay := min(minStayHomeTime<<min(before, 10), maxStayHomeTime)
	if before >= rerunsBeforeLongStayHome {
		stay = max(stay, min(ran, 24*time.Hour)<<min(before-rerunsBeforeLongStayHome, maxStayHomeDoublings))
	}
	return stay
}

// endStayHome lets the job's tasks leave the home node again, because a task has run on another node and its outcome
// counts.
func (m *startFailures) endStayHome() { m.consecutiveHomeReruns, m.stayHomeUntil = 0, 0 }

// discardedSpans returns the tasks of an outcome from another node for which an outcome was discarded before. A holder
// sends an outcome again until it is acknowledged.
func (j *job) discardedSpans(o *Outcome) (all []Span) {
	if j.contention.wasDiscarded(o.Piece) {
		return []Span{{o.Lo, o.Lo + 1}}
	}
	if len(j.failures.triedTasks) == 0 || !j.isRemoteHost(o.Host) {
		return nil
	}
	for _, i := range j.failures.triedTasksIn(o.Span) {
		if j.failures.triedTasks[i].outcomeDiscarded {
			all = append(all, Span{i, i + 1})
		}
	}
	return all
}
