package core

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file preempts the commands of tenants that hold more than their share, in favour of a tenant that has been below
// its share for preemptDelay. Package fair decides which tenants give up how much; none falls below its share. A
// tenant's youngest command goes first.
//
// A command is preempted only in the ways that its job allows (Terms.Yield). To free a core, a command is frozen. It
// keeps its memory and devices, counts as using no core, and is thawed on its tenant's next turn, before any other task
// of that tenant. If no command may be frozen, the waiting task oversubscribes the cores (oversubscribe.go). To free
// memory or devices, a command is stopped. Its task is requeued without being charged, and any later result of that run
// is discarded.
//
// A filler (Terms.isFiller) has no share to protect it. It gives way to every job with a lower nice value.
//
// A task that has been stopped twice is protected until it has run for as long as it has lost. Otherwise a long task
// might never finish.
//
// The driver resolves races: a command that exits before it can be frozen or stopped keeps its outcome.

const (
	preemptDelay    = oversubscribeDelay
	preemptInterval = oversubscribeInterval
	// maxUnprotectedPreemptions is how many times a task can be stopped before it is protected.
	maxUnprotectedPreemptions = 2
)

// preemptionState holds the state for freezing or stopping commands in favour of tenants below their share.
type preemptionState struct {
	preemptibleRuns int           // the number of running commands that may be frozen or stopped
	nextCheckAt     time.Duration // earliest time of the next check for tenants that lack resources
	lowMemoryUntil  time.Duration // the time until which memory counts as short (pressure.go)
}

// A preemptionLoss records how often a task was stopped and requeued, and how much run time it lost.
type preemptionLoss struct {
	count       uint8
	lostRunTime time.Duration
}

// isPreemptible reports whether the running task may be preempted now to free resource k.
func (r *activeRun) isPreemptible(now time.Duration, k int) bool {
	switch {
	case r.isFunction || r.halted || r.preempted || r.tenant == nil || r.runAwaitingGang != nil:
		return false
	case k == resCores:
		return r.yieldPolicy >= task.YieldFreeze && !r.coresLent && !r.isGangMember
	}
	return r.yieldPolicy == task.YieldRequeue && now-r.startedAt >= r.minRunBeforePreempt
}

// givesWayTo reports whether x is a filler and the other tenant is more urgent. Shares then do not protect x.
func (x *tenant) givesWayTo(other *tenant) bool {
	return x.terms.isFiller() && other.terms.Nice < x.terms.Nice
}

// mayPreemptFor reports whether a running task is a candidate for freeing resource k for a tenant.
func (c *machine) mayPreemptFor(x *tenant, r *activeRun, k int) bool {
	switch {
	case r.tenant == nil || x.givesWayTo(r.tenant):
		return false
	case r.tenant.givesWayTo(x):
		return r.isPreemptible(never, k) // earlier losses do not protect a filler
	case !r.isPreemptible(c.now, k), slices.ContainsFunc(c.keptRooms, r.hasSameTopTenant):
		// Kept room counts for its tenant, but the task may never come.
		return false
	case k == resCores || r.startedAt <= x.submittedAt || x.accounts == nil || r.tenant.accounts == nil:
		return true
	}
	// The line has put this task before x. Stopping it must not merely reverse that decision.
	mine, theirs := x.accounts[c.lineIndex(k)], r.tenant.accounts[c.lineIndex(k)]
	return x.terms.As != "" || r.tenant.terms.As != "" || theirs != nil && mine.StaysBelow(theirs, x.dominantShare)
}

func (r *activeRun) hasSameTopTenant(other *activeRun) bool {
	top, _, _ := strings.Cut(r.tenant.terms.As, "/")
	return isWithinTenant(other.tenant.terms.As, top)
}

// selectRunsToPreempt selects the running commands to preempt so that a tenant's next task gets the lacking amount of
// resource k. It returns none if they could not free enough.
func (c *machine) selectRunsToPreempt(x *tenant, k int, lacks task.Amount) []Piece {
	var pieces []Piece
	var others []*tenant
	if k == resCores {
		others = c.resourceBlockedTenants()
	}
	for p, r := range c.runs {
		waits := func(o *tenant) bool { return c.isBlockedByRun(o, r) }
		// Compare jobs, not tenants: a job that came from several grantors has several tenants.
		if p.Job != x.jobID && c.mayPreemptFor(x, r, k) && !slices.ContainsFunc(others, waits) {
			pieces = append(pieces, p)
		}
	}
	slices.SortFunc(pieces, c.compareYoungestFirst)
	var taken []Piece
	pieces = slices.DeleteFunc(pieces, func(p Piece) bool {
		victim := c.runs[p].tenant
		if need := c.resourceNeed(victim.terms, k); victim.givesWayTo(x) && need > 0 && lacks > 0 {
			taken, lacks = append(taken, p), lacks-need
		}
		return victim.givesWayTo(x)
	})
	if lacks <= 0 {
		return taken
	}
	turns := make([]*fair.Job, len(pieces))
	for i, p := range pieces {
		turns[i] = c.runs[p].tenant.leaf
	}
	first := func(o *fair.Job) bool { return x.isLocal && !o.Owner.(*tenant).isLocal } // at equal shares, local work wins
	chosen := x.leaf.TakeBack(k, int64(lacks), turns, first)
	if len(chosen) == 0 && k != resCores {
		return nil
	}
	for _, i := range chosen {
		taken = append(taken, pieces[i])
	}
	return taken
}

// compareYoungestFirst orders running pieces from youngest to oldest: it returns a negative number if a started after
// b.
func (c *machine) compareYoungestFirst(a, b Piece) int {
	return cmp.Or(cmp.Compare(c.runs[b].startedAt, c.runs[a].startedAt), cmp.Compare(b.Job.Home, a.Job.Home), cmp.Compare(b.Job.Seq, a.Job.Seq), cmp.Compare(b.Lo, a.Lo))
}

// freezeCommandsFor freezes running commands to free cores for a tenant's next task, if any may be frozen.
func (c *machine) freezeCommandsFor(x *tenant) {
	if c.preemption.preemptibleRuns == 0 || c.lackingResource(x.terms, 1, resCores+1) != noShortage {
		return
	}
	lacks := c.coresInUse() + c.coresOf(x.terms) - c.resources[resCores].capacity
	for _, p := range c.selectRunsToPreempt(x, resCores, lacks) {
		r := c.runs[p]
		c.freezeRun(p, r, x)
		r.tenant.frozenRuns = append(r.tenant.frozenRuns, p)
		r.tenant.leaf.SetWant(true)
	}
}

// freezeRun freezes a running command and frees its cores for the tenant x, or for the machine's owner if x is nil.
func (c *machine) freezeRun(p Piece, r *activeRun, x *tenant) {
	ran := c.now - r.startedAt - r.frozenTime
	c.tenants.queue.Pause(r.advanceCharge, r.chargeSinceStartOrThaw(ran))
	r.advanceCharge, r.chargedTime = fair.Turn{}, ran
	c.lendRunCores(r, true)
	r.frozenAt, r.frozenFor = c.now, x
	c.emit(Freeze{p})
}

// thawRun resumes a frozen command if there are cores for it or force is set, and reports whether it did.
func (c *machine) thawRun(p Piece, force bool) bool {
	r := c.runs[p]
	if !force && c.coresInUse() > 0 && c.coresInUse()+r.cores > c.coreLimit() {
		return false
	}
	x := r.tenant
	x.frozenRuns = slices.DeleteFunc(x.frozenRuns, func(o Piece) bool { return o == p })
	r.frozenTime += c.now - r.frozenAt
	r.frozenAt = 0
	r.mode = c.startModeFor(r.cores)
	c.lendRunCores(r, false)
	x.resetWaitTimes(c)
	r.advanceCharge = c.tenants.queue.Resume(x.leaf)
	c.emit(Thaw{p})
	return true
}

// thawOnIdleCores resumes frozen commands on free cores that no other task can use.
func (c *machine) thawOnIdleCores() {
	if c.preemption.preemptibleRuns == 0 {
		return
	}
	for _, x := range append(c.reservingTenants(), c.tenants.setAside...) {
		// A tenant that has reserved cores need not be in setAside.
		if len(x.frozenRuns) > 0 && x.pendingStartAsks() == 0 {
			c.releaseReservations(x) // the tenant's frozen commands resume before its next task starts
		}
		for len(x.frozenRuns) > 0 && c.freeCores() > 0 && c.thawRun(x.frozenRuns[0], false) {
		}
	}
}

// totalFrozenTime returns the total time that the command has been frozen.
func (r *activeRun) totalFrozenTime(now time.Duration) time.Duration {
	if r.frozenAt > 0 {
		return r.frozenTime + now - r.frozenAt
	}
	return r.frozenTime
}

// forgetFrozenRun removes a frozen command that is ending from its tenant's list of frozen runs.
func (c *machine) forgetFrozenRun(p Piece, r *activeRun) {
	if r.frozenAt > 0 && !r.preempted {
		r.tenant.frozenRuns = slices.DeleteFunc(r.tenant.frozenRuns, func(o Piece) bool { return o == p })
		c.tenants.queue.Quit(r.tenant.leaf)
	}
}

// preemptForResources reclaims memory and devices for tenants that are entitled to them and have lacked them for
// preemptDelay.
func (c *machine) preemptForResources() {
	y := &c.preemption
	if y.preemptibleRuns == 0 {
		return
	}
	if c.now < y.nextCheckAt {
		c.wakeAt(y.nextCheckAt)
		return
	}
	y.nextCheckAt = c.now + preemptInterval
	c.preemptFillersUnderCeilings()
	waiting := c.provider.waitingTenants()
	for _, x := range waiting {
		x.leaf.SetWant(true) // the tenant may be marked as unable to start now, but must count when shares are computed
	}
	for _, x := range waiting {
		k := c.lackingResource(x.terms, 1, resCores+1)
		if k == noShortage {
			x.lackingSince = 0
			continue
		}
		keeper := c.resources[k].reservedFor
		lacks := c.resourceNeed(x.terms, k) - (c.resources[k].capacity - c.resources[k].used) - c.amountBeingFreed(k)
		if lacks <= 0 || keeper != nil && keeper != x && keeper.hasPreempted {
			continue // enough of the resource is being freed, or it is being freed for another task
		}
		back := c.selectRunsToPreempt(x, k, lacks)
		if len(back) == 0 {
			x.lackingSince = 0
			continue
		}
		c.wakeAt(y.nextCheckAt)
		if x.lackingSince = cmp.Or(x.lackingSince, c.now); c.now-x.lackingSince < preemptDelay {
			continue
		}
		if keeper != nil {
			c.releaseReservations(keeper)
		}
		x.hasPreempted, x.isBehindWideTask = true, false
		c.reserve(x) // the freed resources go to this tenant
		for _, p := range back {
			c.preemptRun(p, cause.Preempted)
		}
	}
}

// amountBeingFreed returns how much of resource k is held by preempted commands that have not ended yet.
func (c *machine) amountBeingFreed(k int) (n task.Amount) {
	for _, r := range c.runs {
		for _, h := range r.resources {
			if r.preempted && h.resourceIndex == k {
				n += h.amount
			}
		}
	}
	return n
}

// preemptRun stops a running command so that its task can be requeued.
func (c *machine) preemptRun(p Piece, why cause.Cause) {
	r := c.runs[p]
	c.forgetFrozenRun(p, r)
	r.preempted, r.preemptReason = true, why
	c.settleCharge(r, 0) // the tenant is not charged for the lost run time
	c.logf("%v ends after %v, and starts anew: %s", p, (c.now - r.startedAt).Round(time.Second), why)
	if r.runAwaitingGang != nil {
		c.abortRunAwaitingGang(p)
		return
	}
	c.emit(TakeBack{p})
}

// recordPreemption records that a task of a local job was stopped and requeued after running for ran.
func (j *job) recordPreemption(p Piece, at PeerID, ran time.Duration, why cause.Cause) {
	j.preemptions.update(p.Span, func(l preemptionLoss) preemptionLoss {
		return preemptionLoss{min(l.count+1, maxUnprotectedPreemptions), l.lostRunTime + max(0, ran)}
	})
	if at == j.cfg.ID {
		j.logEvent(logEntry{Kind: logEnded, Span: p.Span, Attempt: p.Attempt, Peer: at, Why: why.String()})
	}
}

// minRunBeforePreempt returns how long task i may run before it can be stopped and requeued again.
func (j *job) minRunBeforePreempt(i uint64) time.Duration {
	l, _ := j.preemptions.Get(i)
	if l.count < maxUnprotectedPreemptions {
		return 0
	}
	return l.lostRunTime
}

// samePreemptionsPrefix returns the longest prefix of s in which all tasks have lost the same run time to preemptions,
// or none.
func (j *job) samePreemptionsPrefix(s Span) Span {
	if all := j.preemptions.In(s); len(all) > 0 && all[0].Lo > s.Lo {
		s.Hi = all[0].Lo
	} else if len(all) > 0 {
		s.Hi = all[0].Hi
	}
	return s
}

// reasonFrozen returns the explanation for a command that is frozen in favour of a tenant or job.
func reasonFrozen(by string) string {
	return "frozen: " + by + " is below its fair share and is using the core until this task's next turn"
}

// frozenWaitReason returns the reason if all outstanding tasks of a local job are frozen, and "" otherwise. j may be
// nil.
func (c *Core) frozenWaitReason(j *job) string {
	n, by := uint64(0), ""
	for _, f := range c.Frozen() {
		if j != nil && f.Job == j.id {
			n, by = n+f.Len(), f.For
		}
	}
	if n == 0 || n < j.outstanding {
		return ""
	}
	return reasonFrozen(by)
}
