package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// An activeRun is a piece that has started on this machine and not yet ended.
type activeRun struct {
	cores         task.Amount
	resources     []resourceUse // the resources that the piece holds, other than cores
	costPerSecond float64       // the cores for which the tenant is charged per second of run time
	isFunction    bool
	halted        bool
	coresLent     bool // the piece's cores count as free, for example while it is frozen
	mode          startMode
	// advanceCharge is the advance charge to the tenant; zero without a tenant, or while frozen or preempted.
	advanceCharge       fair.Turn
	tenant              *tenant       // the tenant that is charged; nil if dispatch did not start the piece
	chargedTime         time.Duration // the run time for which the tenant has already been charged
	yieldPolicy         task.Yield
	frozenAt            time.Duration // when the command was frozen; 0 if it is not frozen
	frozenFor           *tenant       // the tenant that uses the cores while the command is frozen; nil for the machine's owner
	frozenTime          time.Duration // the total duration of the command's earlier freezes
	memClass            memoryClass   // how firmly memory was promised to the task
	preempted           bool          // the command is being stopped, and its task will be requeued
	preemptReason       cause.Cause   // why the command was preempted
	minRunBeforePreempt time.Duration // how long the command may run before it can be stopped and requeued
	runAwaitingGang     *Run          // the Run to emit once the task's whole gang is ready; nil if the engine has it
	isGangMember        bool
	startedAt           time.Duration
	expectedRunTime     time.Duration // a pessimistic estimate of the run time, made at the start
	histograms          *KindTimes    // the wait and run time histograms for this kind of task
	nextAdvanceReportAt time.Duration // the earliest time of the next report that the call is advancing
	splitAt             time.Duration // when to take the unstarted tasks out of this batch; 0 means never
}

// startRun allocates resources for a piece and passes it to the engine. A gang member first waits for the rest of its
// gang. came is the time at which the piece arrived on this node.
func (c *Core) startRun(e Run, came time.Duration) {
	gated := c.allocateRun(e, came)
	if gated {
		c.reportGangMemberReady(e)
		return
	}
	c.emit(e)
}

// addCoreUse adds to the number of cores that started tasks hold. cores is negative when r releases them.
func (c *machine) addCoreUse(r *activeRun, cores task.Amount) {
	c.resources[resCores].used += cores
	c.oversub.coresByMode[r.mode] += cores
}

// endRun removes a running piece and releases its resources. stopped means that the piece was interrupted, so its run
// time is not recorded. endRun returns false if the piece has already ended, because the engine may report an end
// twice.
func (c *machine) endRun(p Piece, ran time.Duration, stopped bool) bool {
	r := c.runs[p]
	if r == nil {
		return false
	}
	delete(c.runs, p)
	c.recheckEntitlement() // other tenants may be entitled to more now
	if !r.coresLent {
		c.addCoreUse(r, -r.cores)
	}
	if r.isFunction {
		c.functionCores -= r.cores
	}
	c.releaseResources(r)
	c.clampBlockedCores()
	if ran <= 0 {
		ran = c.now - r.startedAt
	}
	if !stopped {
		r.histograms.Runs.observe(ran/time.Duration(p.Len()), p.Len())
	}
	c.settleCharge(r, ran)
	c.forgetFrozenRun(p, r)
	if r.yieldPolicy > task.YieldBeside {
		c.preemption.preemptibleRuns--
	}
	return true
}

// haltRun stops a running piece, unless it has already ended or been halted.
func (c *machine) haltRun(p Piece) {
	if r := c.runs[p]; r != nil && !r.halted {
		r.halted = true
		if r.runAwaitingGang != nil {
			c.abortRunAwaitingGang(p)
			return
		}
		c.emit(Halt{p})
	}
}

// handleFinished handles the end of a running piece. It passes the result to the local job, or to the uplink over which
// the piece was granted.
func (c *Core) handleFinished(ev Finished) {
	r := c.runOf(ev.Piece)
	if r != nil && ev.Ran > 0 {
		ev.Ran = max(1, ev.Ran-r.totalFrozenTime(c.now))
	}
	if ev.Owner {
		c.finishOwnerExecutedTask(ev)
		return
	}
	if !c.endRun(ev.Piece, ev.Ran, ev.State == task.Cancelled) {
		return
	}
	o := Outcome{Piece: ev.Piece, Values: ev.Values, Exceptions: ev.Exceptions, Ran: ev.Ran, Host: c.cfg.ID}
	if ev.State == task.Failed {
		for i := ev.Piece.Lo; i < ev.Piece.Hi; i++ {
			if !slices.ContainsFunc(ev.Exceptions, func(x Exception) bool { return x.Index == i }) {
				o.Exceptions = append(o.Exceptions, Exception{Index: i, State: task.Failed, Exit: ev.Exit, Smell: ev.Smell, Reason: ev.Reason})
			}
		}
	}
	if ev.Piece.Job.Home == c.cfg.ID {
		c.finishLocalRun(ev, o, r)
	} else {
		c.finishHeldRun(ev, o, r)
	}
}
