package local

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/steal/internal/proto"
)

// This file preempts the commands of tenants that hold more than their share, in favour of a tenant that has been below
// its share for PreemptDelay. Package fair decides which tenants give up how much; none falls below its share. A
// tenant's youngest command goes first.
//
// A command is preempted only in the ways that its job allows (Terms.Yield). To free a core, a command is frozen. It
// keeps its memory and devices, counts as using no core, and is thawed on its tenant's next turn, before any other task
// of that tenant. If no command may be frozen, the waiting task oversubscribes the cores (oversubscribe.go). To free
// memory or devices, a command is stopped. Its task is requeued without being charged, and any later result of that run
// is discarded.
//
// A filler (Terms.IsFiller) has no share to protect it. It gives way to every job with a lower nice value.
//
// A task that has been stopped twice is protected until it has run for as long as it has lost. Otherwise a long task
// might never finish.
//
// The driver resolves races: a command that exits before it can be frozen or stopped keeps its outcome.

const (
	// PreemptDelay is how long a tenant must be below its share before commands are preempted for it, so that short commands
	// can end by themselves. PreemptInterval is the interval between checks.
	PreemptDelay    = proto.OversubscribeDelay
	PreemptInterval = OversubscribeInterval
)

// preemptionState holds the state for freezing or stopping commands in favour of tenants below their share.
type preemptionState struct {
	preemptibleRuns int           // the number of running commands that may be frozen or stopped
	nextCheckAt     time.Duration // earliest time of the next check for tenants that lack resources
	lowMemoryUntil  time.Duration // the time until which memory counts as short (pressure.go)
}

// isPreemptible reports whether the running task may be preempted now to free resource k.
func (r *ActiveRun) isPreemptible(now time.Duration, k int) bool {
	switch {
	case r.isFunction || r.halted || r.preempted || r.tenant == nil || r.runAwaitingGang != nil:
		return false
	case k == ResCores:
		return r.yieldPolicy >= task.YieldFreeze && !r.coresLent && !r.isGangMember
	}
	return r.yieldPolicy == task.YieldRequeue && now-r.startedAt >= r.minRunBeforePreempt
}

// givesWayTo reports whether x is a filler and the other tenant is more urgent. Shares then do not protect x.
func (x *Tenant) givesWayTo(other *Tenant) bool {
	return x.terms.IsFiller() && other.terms.Nice < x.terms.Nice
}

// mayPreemptFor reports whether a running task is a candidate for freeing resource k for a tenant.
func (m *Machine) mayPreemptFor(x *Tenant, r *ActiveRun, k int) bool {
	switch {
	case r.tenant == nil || x.givesWayTo(r.tenant):
		return false
	case r.tenant.givesWayTo(x):
		return r.isPreemptible(proto.Never, k) // earlier losses do not protect a filler
	case !r.isPreemptible(m.Now, k), slices.ContainsFunc(m.keptRooms, r.hasSameTopTenant):
		// Kept room counts for its tenant, but the task may never come.
		return false
	case k == ResCores || r.startedAt <= x.submittedAt || x.accounts == nil || r.tenant.accounts == nil:
		return true
	}
	// The line has put this task before x. Stopping it must not merely reverse that decision.
	mine, theirs := x.accounts[m.lineIndex(k)], r.tenant.accounts[m.lineIndex(k)]
	return x.terms.As != "" || r.tenant.terms.As != "" || theirs != nil && mine.StaysBelow(theirs, x.dominantShare)
}

func (r *ActiveRun) hasSameTopTenant(other *ActiveRun) bool {
	top, _, _ := strings.Cut(r.tenant.terms.As, "/")
	return IsWithinTenant(other.tenant.terms.As, top)
}

// selectRunsToPreempt selects the running commands to preempt so that a tenant's next task gets the lacking amount of
// resource k. It returns none if they could not free enough.
func (m *Machine) selectRunsToPreempt(x *Tenant, k int, lacks task.Amount) []proto.Piece {
	var pieces []proto.Piece
	var others []*Tenant
	if k == ResCores {
		others = m.resourceBlockedTenants()
	}
	for p, r := range m.runs {
		waits := func(o *Tenant) bool { return m.isBlockedByRun(o, r) }
		// Compare jobs, not tenants: a job that came from several grantors has several tenants.
		if p.Job != x.jobID && m.mayPreemptFor(x, r, k) && !slices.ContainsFunc(others, waits) {
			pieces = append(pieces, p)
		}
	}
	slices.SortFunc(pieces, m.compareYoungestFirst)
	var taken []proto.Piece
	pieces = slices.DeleteFunc(pieces, func(p proto.Piece) bool {
		victim := m.runs[p].tenant
		if need := m.resourceNeed(victim.terms, k); victim.givesWayTo(x) && need > 0 && lacks > 0 {
			taken, lacks = append(taken, p), lacks-need
		}
		return victim.givesWayTo(x)
	})
	if lacks <= 0 {
		return taken
	}
	turns := make([]*fair.Job, len(pieces))
	for i, p := range pieces {
		turns[i] = m.runs[p].tenant.leaf
	}
	first := func(o *fair.Job) bool { return x.isLocal && !o.Owner.(*Tenant).isLocal } // at equal shares, local work wins
	chosen := x.leaf.TakeBack(k, int64(lacks), turns, first)
	if len(chosen) == 0 && k != ResCores {
		return nil
	}
	for _, i := range chosen {
		taken = append(taken, pieces[i])
	}
	return taken
}

// compareYoungestFirst orders running pieces from youngest to oldest: it returns a negative number if a started after
// b.
func (m *Machine) compareYoungestFirst(a, b proto.Piece) int {
	return cmp.Or(cmp.Compare(m.runs[b].startedAt, m.runs[a].startedAt), cmp.Compare(b.Job.Home, a.Job.Home), cmp.Compare(b.Job.Seq, a.Job.Seq), cmp.Compare(b.Lo, a.Lo))
}

// freezeCommandsFor freezes running commands to free cores for a tenant's next task, if any may be frozen.
func (m *Machine) freezeCommandsFor(x *Tenant) {
	if m.preemption.preemptibleRuns == 0 || m.lackingResource(x.terms, 1, ResCores+1) != noShortage {
		return
	}
	lacks := m.coresInUse() + m.CoresOf(x.terms) - m.resources[ResCores].capacity
	for _, p := range m.selectRunsToPreempt(x, ResCores, lacks) {
		m.freezeUntilNextTurn(p, x)
	}
}

// freezeUntilNextTurn freezes a running command for the tenant x. It is thawed when its own tenant gets a core again.
func (m *Machine) freezeUntilNextTurn(p proto.Piece, x *Tenant) {
	m.freezeRun(p, m.runs[p], x)
	m.thawAtNextTurn(p, x)
}

// thawAtNextTurn queues a frozen command at its tenant. x is the tenant for which it stays frozen meanwhile.
func (m *Machine) thawAtNextTurn(p proto.Piece, x *Tenant) {
	r := m.runs[p]
	r.frozenFor = x
	r.tenant.frozenRuns = append(r.tenant.frozenRuns, p)
	r.tenant.leaf.SetWant(true)
}

// freezeRun freezes a running command and frees its cores for the tenant x, or for the machine's owner if x is nil.
func (m *Machine) freezeRun(p proto.Piece, r *ActiveRun, x *Tenant) {
	ran := m.Now - r.startedAt - r.frozenTime - r.rest.total
	m.tenants.queue.Pause(r.advanceCharge, r.chargeSinceStartOrThaw(ran))
	r.advanceCharge, r.chargedTime = fair.Turn{}, ran
	m.setBorrower(r, false)
	m.lendRunCores(r, true)
	r.frozenAt, r.frozenFor = m.Now, x
	m.Emit(proto.Freeze{Piece: p})
}

// thawRun resumes a frozen command if there are cores for it or force is set, and reports whether it did.
func (m *Machine) thawRun(p proto.Piece, force bool) bool {
	r := m.runs[p]
	if !force && m.coresInUse() > 0 && m.coresInUse()+r.cores > m.coreLimit() {
		return false
	}
	x := r.tenant
	x.frozenRuns = slices.DeleteFunc(x.frozenRuns, func(o proto.Piece) bool { return o == p })
	r.frozenTime += m.Now - r.frozenAt
	r.frozenAt = 0
	r.mode = m.startModeFor(r.cores)
	m.lendRunCores(r, false)
	m.setBorrower(r, m.oversub.isBorrowing)
	x.resetWaitTimes(m)
	r.advanceCharge = m.tenants.queue.Resume(x.leaf)
	m.Emit(proto.Thaw{Piece: p})
	return true
}

// thawOnIdleCores resumes frozen commands on free cores that no other task can use.
func (m *Machine) thawOnIdleCores() {
	if m.preemption.preemptibleRuns == 0 {
		return
	}
	for _, x := range append(m.reservingTenants(), m.tenants.setAside...) {
		// A tenant that has reserved cores need not be in setAside.
		if len(x.frozenRuns) > 0 && x.PendingStartAsks() == 0 {
			m.ReleaseReservations(x) // the tenant's frozen commands resume before its next task starts
		}
		for len(x.frozenRuns) > 0 && m.FreeCores() > 0 && m.thawRun(x.frozenRuns[0], false) {
		}
	}
}

// TotalFrozenTime returns the total time that the command has been frozen.
func (r *ActiveRun) TotalFrozenTime(now time.Duration) time.Duration {
	if r.frozenAt > 0 {
		return r.frozenTime + now - r.frozenAt
	}
	return r.frozenTime
}

// forgetFrozenRun removes a frozen command that is ending from its tenant's list of frozen runs.
func (m *Machine) forgetFrozenRun(p proto.Piece, r *ActiveRun) {
	if r.frozenAt > 0 && !r.preempted {
		r.tenant.frozenRuns = slices.DeleteFunc(r.tenant.frozenRuns, func(o proto.Piece) bool { return o == p })
		m.tenants.queue.Quit(r.tenant.leaf)
	}
}

// preemptForResources reclaims memory and devices for tenants that are entitled to them and have lacked them for
// PreemptDelay.
func (m *Machine) preemptForResources() {
	y := &m.preemption
	if y.preemptibleRuns == 0 {
		return
	}
	if m.Now < y.nextCheckAt {
		m.WakeAt(y.nextCheckAt)
		return
	}
	y.nextCheckAt = m.Now + PreemptInterval
	m.preemptFillersUnderCeilings()
	waiting := m.provider.WaitingTenants()
	for _, x := range waiting {
		x.leaf.SetWant(true) // the tenant may be marked as unable to start now, but must count when shares are computed
	}
	for _, x := range waiting {
		k := m.lackingResource(x.terms, 1, ResCores+1)
		if k == noShortage {
			x.lackingSince = 0
			continue
		}
		keeper := m.resources[k].reservedFor
		lacks := m.resourceNeed(x.terms, k) - (m.resources[k].capacity - m.resources[k].used) - m.amountBeingFreed(k)
		if lacks <= 0 || keeper != nil && keeper != x && keeper.hasPreempted {
			continue // enough of the resource is being freed, or it is being freed for another task
		}
		back := m.selectRunsToPreempt(x, k, lacks)
		if len(back) == 0 {
			x.lackingSince = 0
			continue
		}
		m.WakeAt(y.nextCheckAt)
		if x.lackingSince = cmp.Or(x.lackingSince, m.Now); m.Now-x.lackingSince < PreemptDelay {
			continue
		}
		if keeper != nil {
			m.ReleaseReservations(keeper)
		}
		x.BeforeReserve()
		x.hasPreempted, x.isBehindWideTask = true, false
		m.reserve(x) // the freed resources go to this tenant
		for _, p := range back {
			m.preemptRun(p, cause.Preempted)
		}
	}
}

// amountBeingFreed returns how much of resource k is held by preempted commands that have not ended yet.
func (m *Machine) amountBeingFreed(k int) (n task.Amount) {
	for _, r := range m.runs {
		for _, h := range r.resources {
			if r.preempted && h.resourceIndex == k {
				n += h.amount
			}
		}
	}
	return n
}

// preemptRun stops a running command so that its task can be requeued.
func (m *Machine) preemptRun(p proto.Piece, why cause.Cause) {
	r := m.runs[p]
	m.forgetFrozenRun(p, r)
	r.preempted, r.preemptReason = true, why
	m.settleCharge(r, 0) // the tenant is not charged for the lost run time
	m.Logf("%v ends after %v, and starts anew: %s", p, (m.Now - r.startedAt).Round(time.Second), why)
	if r.runAwaitingGang != nil {
		m.abortRunAwaitingGang(p)
		return
	}
	m.Emit(proto.TakeBack{Piece: p})
}

// PreemptFiller stops a piece, unless it is not running or is ending already.
func (m *Machine) PreemptFiller(p proto.Piece) {
	if r := m.runs[p]; r != nil && r.isPreemptible(proto.Never, ResMemory) {
		m.preemptRun(p, cause.Preempted)
	}
}

// fillersInTheWay returns the youngest fillers whose end would give a tenant's next task room under a ceiling of this
// machine. It returns none if they could not free enough.
func (m *Machine) fillersInTheWay(l *machineLine, x *Tenant) (pieces []proto.Piece) {
	lacks := m.resourceNeed(x.terms, l.resource) - m.roomInLine(l)
	for p, r := range m.runs {
		if o := r.tenant; lacks > 0 && o != nil && o.givesWayTo(x) && o.leaf.IsIn(l.ceiling) && m.resourceNeed(o.terms, l.resource) > 0 {
			if r.preempted {
				lacks -= m.resourceNeed(o.terms, l.resource)
			} else if l.resource != ResCores || r.frozenAt == 0 {
				pieces = append(pieces, p)
			}
		}
	}
	slices.SortFunc(pieces, m.compareYoungestFirst)
	for k := 0; k < len(pieces) && lacks > 0; k++ {
		if lacks -= m.resourceNeed(m.runs[pieces[k]].tenant.terms, l.resource); lacks <= 0 {
			return pieces[:k+1]
		}
	}
	return nil
}

// preemptFillersUnderCeilings makes room for the tenants that are first in line under this machine's ceilings.
func (m *Machine) preemptFillersUnderCeilings() {
	for i := range m.lines {
		if l := &m.lines[i]; l.first != nil && l.first.MayReserve() && l.first.IsReadyToStart() {
			for _, p := range m.fillersInTheWay(l, l.first) {
				m.PreemptFiller(p)
			}
		}
	}
}

// EvictCommands stops all running commands. Their tasks restart elsewhere without being charged. Functions keep
// running.
func (m *Machine) EvictCommands() {
	for _, p := range m.RunningPieces() {
		if r := m.runs[p]; !r.isFunction && !r.halted && !r.preempted {
			m.preemptRun(p, cause.Evicted)
		}
	}
}

// A FrozenPiece is a piece that is frozen on this node. For names the tenant or job that is using its cores.
type FrozenPiece struct {
	proto.Piece
	For string
}

// Frozen returns the pieces that are frozen on this node, in no particular order.
func (m *Machine) Frozen() (all []FrozenPiece) {
	for p, r := range m.runs {
		if r.IsFrozenForOwner() {
			all = append(all, FrozenPiece{p, machineOwner})
		} else if r.frozenAt > 0 {
			all = append(all, FrozenPiece{p, cmp.Or(r.frozenFor.terms.As, r.frozenFor.jobID.String())})
		}
	}
	return all
}
