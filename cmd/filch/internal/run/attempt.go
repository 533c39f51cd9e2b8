package run

import (
	"cmp"
	"context"
	"errors"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// runWorker executes the command of a row, and then those for which there is a core by then.
func (c *client) runWorker(u *unfinishedRow) {
	defer c.workers.Done()
	for u != nil {
		f := c.executeRow(u)
		end, anew := c.finishAttempt(u, &f)
		if anew {
			continue
		}
		if end != nil {
			end(steal.End{Finished: f})
		}
		c.mu.Lock()
		if n := len(c.readyRows); n > 0 {
			u, c.readyRows = c.readyRows[n-1], c.readyRows[:n-1]
		} else {
			u = nil
			c.freeWorkers--
		}
		c.mu.Unlock()
	}
}

// finishAttempt takes in that a row's command has ended, and returns what tells the home; nil: it has not started the row. The caller has a place among
// those that are free then. anew: the command runs again at once, since another home has started it than the one that took back what it used.
func (c *client) finishAttempt(u *unfinishedRow, f *core.Finished) (end func(steal.End), anew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if taker := u.preemptedBy; taker != nil {
		u.preemptedBy = nil
		if f.State == 0 && u.reportEnd != nil && u.session != taker && !c.startsStopped {
			u.leash = c.newLeash()
			return nil, true
		}
	}
	f.Piece, f.Owner = u.piece, true
	end, u.reportEnd, u.isRunning, u.cancel = u.reportEnd, nil, false, nil
	c.freeWorkers++
	if f.Again || f.Smell || f.State == 0 {
		f.State = cmp.Or(f.State, task.Cancelled)
		return end, false
	}
	c.removeRow(u)
	return end, false
}

// claimOutcome has one outcome of a row be written, if it has several.
func (c *client) claimOutcome(u *unfinishedRow) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := !u.outcomeClaimed
	u.outcomeClaimed = true
	return first
}

// executeRow runs the command of a row, for which there is a core, and prints what it left. It returns what the home is to
// know; without a state the command did not start, because the run ends, or has its outcome from elsewhere.
func (c *client) executeRow(u *unfinishedRow) (end core.Finished) {
	if _, halted := c.run.halted(); halted || !c.run.gates.pacer.wait(c.run.stopper.Feeding) || !c.run.gates.throttle.Wait(c.run.stopper.Feeding) {
		<-c.noMoreStarts // or the home would start the row again
		return end
	}
	if c.run.gates.pacer.interval > 0 && u.failedAttempts == 0 {
		c.scheduleNextRow()
	}
	f := finishedTask{row: u.Row, attempts: u.failedAttempts + 1, leash: u.leash, usage: u.usage}
	if u.Stdin != nil && !u.Part { // the command reads a part from its file
		f.bytesSent = u.Stdin.Len()
	}
	if c.run.slots != nil {
		f.row.Slot = c.run.slots.Acquire(c.run.preferredSlot(f.row.Seq))
		defer c.run.slots.Release(f.row.Slot)
		if err := c.run.inputs.reevaluateWithSlot(&f.row); err != nil {
			c.run.stopper.Stop(err)
		}
	}
	ctx := c.run.stopper.Running
	if c.run.distributor != nil {
		c.mu.Lock()
		ctx, u.cancel = context.WithCancel(ctx)
		stop := u.cancel
		c.mu.Unlock()
		defer stop()
	}
	again, elsewhere := c.runAttempt(ctx, &f)
	end = core.Finished{State: f.result.State, Exit: int32(f.result.Exit), Ran: f.result.Wall, Again: again, Smell: elsewhere}
	switch {
	case errors.Is(f.result.Err, proc.ErrTakenBack): // it starts again, and half an output is of no use
		discardOutput(f.result)
		return core.Finished{}
	case elsewhere:
		end.Reason = command.Why(&f.result)
		c.mu.Lock()
		u.startFailure = &f
		c.mu.Unlock()
	case again:
		discardOutput(f.result)
		u.failedAttempts++
	case f.result.State == task.Cancelled && ctx.Err() != nil && c.run.stopper.Running.Err() == nil: // it has its outcome from a peer
		discardOutput(f.result)
		return core.Finished{}
	case f.result.State == task.Cancelled: // the run is over; half an output is of no use
		discardOutput(f.result)
		c.run.skipOutput(f.row)
	case !c.claimOutcome(u): // a peer was quicker
		discardOutput(f.result)
		return core.Finished{}
	default:
		if err := c.commitLocal(u, f, end); err != nil {
			c.run.stopper.Stop(err)
		}
	}
	return end
}

// runAttempt runs the command of a row once, and tells whether it is to be tried again. elsewhere: it could not start, and its home looks for another node.
func (c *client) runAttempt(ctx context.Context, f *finishedTask) (again, elsewhere bool) {
	c.run.status.taskStarted()
	f.commandLine = c.run.inputs.template.Line(f.row)
	if f.attempts == 1 && c.run.options.terminal.interactive {
		yes, err := c.run.gates.prompter.confirm(f.commandLine, c.run.stderr)
		if err != nil {
			c.run.stopper.Stop(err)
		}
		if f.skipped = !yes; f.skipped {
			f.result = notStartedResult(err)
			c.run.status.taskEnded(true, true)
			return false, false
		}
	} else if f.attempts == 1 {
		c.run.echoCommand(f.commandLine)
	}
	cmd, err := c.run.buildCommand(f.row, f.commandLine)
	if err != nil {
		f.result = notStartedResult(err)
	} else {
		cmd.Attempt.N = uint32(f.attempts)
		c.run.attemptOnce(ctx, cmd, f)
		if c.run.plan.removesTemplateCopies {
			c.run.inputs.removeTemplateCopies(f.row)
		}
		elsewhere = c.run.distributor != nil && f.result.State == task.Failed && command.MayStartElsewhere(&f.result, true) && c.run.stopper.Feeding.Err() == nil &&
			(c.run.options.stdin == nil || errors.As(f.result.Err, new(*proc.StartError))) // else it may have read our standard input
		again = !elsewhere && f.result.State == task.Failed && f.attempts != c.run.options.job.retries && c.run.stopper.Feeding.Err() == nil
	}
	over := !again && !elsewhere
	if over && f.result.State != task.Cancelled {
		c.run.status.recordRunTime(f.result.Wall)
	}
	c.run.status.taskEnded(f.result.State == task.Failed && over, f.result.State != task.Cancelled && over)
	return again, elsewhere
}
