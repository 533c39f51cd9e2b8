package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
)

// activeRun is a piece that the engine has.
type activeRun struct {
	cores           task.Amount
	resources       []resourceUse // of other resources
	costPerSecond   float64       // of a second, in cores
	isFunction      bool
	halted          bool
	coresLent       bool // its cores count as free
	mode            startMode
	fairTurn        fair.Turn     // paid ahead; of no job when dispatch did not start it, or while it is frozen or ends for others
	tenant          *tenant       // of that turn; nil: dispatch did not start it
	chargedTime     time.Duration // run time that former turns were settled for
	yieldPolicy     task.Yield
	frozenAt        time.Duration // since when; 0: it runs
	frozenFor       *tenant       // that has its cores then
	frozenTime      time.Duration // it was frozen
	memClass        memoryClass   // of its memory
	preempted       bool          // it ends, and its task starts anew
	preemptReason   string        // that is so
	protectedTime   time.Duration // it runs before it may be taken back
	gatedRun        *Run          // it waits for the others of its gang, and the engine does not have it; nil: it does
	isGangMember    bool
	startedAt       time.Duration
	expectedRunTime time.Duration // as it was expected to
	histograms      *KindTimes    // of its kind
	splitAt         time.Duration // when those of several that have not begun are asked for; 0: not
}

// startRun starts a piece that came at a time.
func (c *Core) startRun(e Run, came time.Duration) {
	gated := c.allocateRun(e, came)
	if gated {
		c.reportGangMemberReady(e)
		return
	}
	c.emit(e)
}

// addCoreUse counts cores that a run takes, or those that it returns.
func (c *machine) addCoreUse(r *activeRun, cores task.Amount) {
	c.resources[resCores].used += cores
	c.oversub.coresByMode[r.mode] += cores
}

// endRun takes a run away; false when it is over already, since the engine may tell twice. stopped: it did
// not come to its end.
func (c *machine) endRun(p Piece, ran time.Duration, stopped bool) bool {
	r := c.runs[p]
	if r == nil {
		return false
	}
	delete(c.runs, p)
	c.recheckEntitlement() // others may be entitled to more now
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

func (c *machine) haltRun(p Piece) {
	if r := c.runs[p]; r != nil && !r.halted {
		r.halted = true
		if r.gatedRun != nil {
			c.abortGatedRun(p)
			return
		}
		c.emit(Halt{p})
	}
}

// handleFinished passes the end of a run from the engine to the holder of the piece.
func (c *Core) handleFinished(ev Finished) {
	r := c.runOf(ev.Piece)
	if r != nil && ev.Ran > 0 {
		ev.Ran = max(1, ev.Ran-r.totalFrozenTime(c.now))
	}
	if ev.Owner {
		c.finishOwnerRun(ev)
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
