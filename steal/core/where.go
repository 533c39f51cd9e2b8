package core

import (
	"iter"
	"slices"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file decides where tasks may run, based on the job's constraints (Where) and each node's capabilities.

// exclusionReason returns the reason why a node with these labels may not run the job's tasks, or cause.None if it may.
func (w *Where) exclusionReason(p PeerID, labels []string) cause.Cause {
	b := w.toBounds(nil)
	return placementCause(b.Why(&task.Site[PeerID]{ID: p, Home: true, Labels: labels}))
}

// placementCause returns the cause for a result of task.Bounds.Why.
func placementCause(why string) cause.Cause {
	if why == "" {
		return cause.None
	}
	return cause.Placement.With(why)
}

var tooLittleMemory = placementCause(string(task.BarMemory))

func (w *Where) toBounds(needs *task.Resources) task.Bounds[PeerID] {
	return task.Bounds[PeerID]{Needs: needs, Require: w.Require, Prefer: w.preferredLabels, On: w.On, Avoid: w.Avoid, Shares: w.Dir != nil, Local: w.Local}
}

// exclusionReason returns the reason why a node other than the home node cannot run the tasks, or cause.None if it can.
// If needs is nil, resources are not checked.
func (t *Terms) exclusionReason(s *task.Site[PeerID], needs *task.Resources) cause.Cause {
	b := t.Where.toBounds(needs)
	b.Kind = t.Kind
	return placementCause(b.Why(s))
}

// exclusionReason returns the reason why the job's placement or resource needs exclude this node, or cause.None. It
// does not check the kind of task.
func (c *machine) exclusionReason(t *Terms) cause.Cause {
	if why := t.Where.exclusionReason(c.cfg.ID, c.cfg.Labels); why != cause.None {
		return why
	}
	return c.capacityShortfall(t)
}

// jobExclusionReason returns the reason why a local job cannot run on this node, or cause.None. Unlike
// localExclusionReason, it also considers the cordon and the job's preferences. If its tasks failed to start on this
// node, the job waits for other nodes.
func (c *Core) jobExclusionReason(j *job) cause.Cause {
	switch {
	case c.isCordonedFor(&j.terms):
		return cause.Cordoned
	case j.failures.avoidsLocalNode:
		return cause.CannotStartJob
	case c.waitsForLargerMachine(j):
		return tooFewCores
	}
	return c.localExclusionReason(c.effectiveTerms(j))
}

// localExclusionReason is like exclusionReason for the terms of a local job.
func (c *machine) localExclusionReason(t *Terms) cause.Cause {
	why := c.exclusionReason(t)
	if t.Kind == task.KindFunc && why.Is(cause.Placement) {
		b := t.Where.toBounds(nil)
		if bar, _ := b.Bar(&task.Site[PeerID]{ID: c.cfg.ID, Home: true, Labels: c.cfg.Labels}); bar == task.BarKept {
			why = c.capacityShortfall(t) // a program may call its own functions regardless of its labels
		}
	}
	if why != cause.None {
		return why
	}
	return c.ceilingShortfall(c.cfg.ID, t)
}

// cannotRunReason returns the reason why this node cannot run another home node's tasks, or cause.None if it can.
func (c *machine) cannotRunReason(t *Terms) cause.Cause {
	if why := t.exclusionReason(&task.Site[PeerID]{ID: c.cfg.ID, Kinds: c.cfg.Kinds, Labels: c.cfg.Labels}, nil); why != cause.None {
		return why
	}
	if !hasFunction(c.functionHashes, t) {
		return cause.UnknownFunction
	}
	return c.capacityShortfall(t)
}

// cannotRunReason returns the reason why peer p, which made the offer, cannot run the tasks, or cause.None if it can.
func (o *Offer) cannotRunReason(p PeerID, t *Terms) cause.Cause {
	why := t.exclusionReason(&task.Site[PeerID]{ID: p, Kinds: o.Kinds, Labels: o.Labels}, nil)
	switch {
	case why != cause.None:
		return why
	case !hasFunction(o.Functions, t):
		return cause.UnknownFunction
	case o.Memory > 0 && t.Needs.Memory > o.Memory:
		return tooLittleMemory
	}
	if _, short := o.capacityFor(t); short != "" {
		return cause.NotFree.About(short)
	}
	return cause.None
}

// capacityFor returns how many tasks with these terms fit into the offer's free named resources and gang cores. If none
// fits, short names the lacking resource. Offers from earlier releases list no resources.
func (o *Offer) capacityFor(t *Terms) (n uint64, short string) {
	if n = o.gangCapacity(t); n == 0 {
		return 0, task.Cores
	}
	if free := o.freeMemoryFor(t); free != nil {
		if n = min(n, uint64(max(0, int64(free.Amount))/t.Needs.Memory)); n == 0 {
			return 0, task.Memory
		}
	}
	for _, need := range t.Needs.Named {
		if task.IsClusterWide(need.Name) {
			continue
		}
		free := task.Amount(0)
		if k := slices.IndexFunc(o.Free, func(f task.Need) bool { return f.Name == need.Name }); k >= 0 {
			free = o.Free[k].Amount
		}
		if n = min(n, uint64(max(0, free)/max(1, need.Amount))); n == 0 {
			return 0, need.Name
		}
	}
	return n, ""
}

// freeMemoryFor returns the offer's entry for memory, or nil if it has none or the task needs none.
func (o *Offer) freeMemoryFor(t *Terms) *task.Need {
	if k := slices.IndexFunc(o.Free, func(f task.Need) bool { return f.Name == task.Memory }); k >= 0 && t.Needs.Memory > 0 {
		return &o.Free[k]
	}
	return nil
}

// subtractResources subtracts the resources of n tasks from o.Free.
func (o *Offer) subtractResources(t *Terms, n uint64) {
	if t.Gang > 0 {
		o.subtractGangCores(t, n)
	}
	if free := o.freeMemoryFor(t); free != nil {
		free.Amount -= task.Amount(t.Needs.Memory) * task.Amount(n)
	}
	for _, need := range t.Needs.Named {
		for k := range o.Free {
			if o.Free[k].Name == need.Name {
				o.Free[k].Amount -= need.Amount * task.Amount(n)
			}
		}
	}
}

// allowedTasks returns how many of a job's queued tasks may leave the queue now.
func (c *home) allowedTasks(j *job) uint64 {
	c.examinedCount++
	if j.paused || j.refusal != cause.None {
		return 0
	}
	n := min(j.allowedByRate(), c.allowedByClusterLimits(j), c.allowedByGang(j))
	if most := j.maxRunning(); most > 0 {
		n = min(n, most-min(most, j.concurrentTasks()))
	}
	return j.wholeGangOrZero(n)
}

// concurrentTasks returns how many of a job's tasks count against concurrency limits. A task that returns files counts
// until they have been delivered, because the next task may start as soon as it ends and may need them.
func (j *job) concurrentTasks() uint64 {
	if j.terms.Carries {
		return j.outstanding + j.awaitingOwner.Len()
	}
	return j.outstanding
}

// handlePause pauses or resumes a job. Running tasks continue unless ev.Halt is set.
func (c *Core) handlePause(ev PauseJob) {
	j := c.jobs[ev.Job]
	if j == nil {
		return
	}
	if j.halted = ev.On && ev.Halt; j.halted {
		c.dropHolds(j.id, Span{0, j.taskCount})
	}
	c.lendJobCores(j.id, ev.On && ev.Lend)
	j.pauseReason = ev.Why
	if j.tenant != nil || ev.In > 0 {
		c.setScheduledStart(c.tenantForJob(j), ev.On, ev.In)
	}
	if j.paused == ev.On {
		return
	}
	j.leaveCohort()
	j.paused = ev.On
	if ev.On {
		j.logEvent(logEntry{Kind: logPaused, Span: Span{0, j.taskCount}})
		c.recallSpan(j.id, Span{0, j.taskCount})
		c.abortGathering(j)
		return
	}
	j.fetchGraceUntil = c.now + LeaseTTL
	j.logEvent(logEntry{Kind: logResumed, Span: Span{0, j.taskCount}})
	if j.hasQueuedTasks() {
		c.wakeJob(j)
	}
}

// FunctionHash returns the FNV-1a hash of a function's name, which identifies the function in offers.
func FunctionHash(name string) uint32 {
	h := uint32(2166136261)
	for i := range len(name) {
		h = (h ^ uint32(name[i])) * 16777619
	}
	return h
}

// hasFunction reports whether a node with these functions can run a job. An empty list stands for a node that does not
// list its functions.
func hasFunction(functions []uint32, t *Terms) bool {
	return len(functions) == 0 || t.Kind != task.KindFunc || slices.Contains(functions, FunctionHash(t.Name))
}

// setFunctions changes the functions that this node announces. A standing offer lists the old functions, so it is
// withdrawn and made again.
func (c *Core) setFunctions(hashes []uint32) {
	if slices.Equal(hashes, c.functionHashes) {
		return
	}
	c.functionHashes = slices.Clone(hashes)
	c.thief.withdrawLifelineOffers(c)
	c.thief.nextStealAt = c.now
}

// Known yields each peer that has listed its functions, with their FunctionHash values. The lists belong to the Core
// and must not be modified.
func (c *grantor) Known() iter.Seq2[PeerID, []uint32] {
	return func(yield func(PeerID, []uint32) bool) {
		for _, d := range c.activeDownlinks {
			if len(d.lastOffer.Functions) > 0 && !yield(d.peer, d.lastOffer.Functions) {
				return
			}
		}
	}
}
