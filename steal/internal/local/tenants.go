package local

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
)

// This file decides which job's task starts next on a free core, using a tree of tenants (package fair). The top level
// consists of this node's own jobs, all work for peers, and the tenants that Config.Shares declares. A job that names
// an undeclared tenant (Terms.As) is placed under that name within the first or second group. Among the remaining work
// for peers, all home nodes have equal weight. Nice values apply only within a tenant.
//
// A run costs its run time multiplied by its largest share of any resource (resources.go). The estimated cost is
// charged when the run starts, and corrected when it ends. One home node's single task therefore does not wait behind a
// thousand tasks of another.

// A Tenant is a leaf of the fair-share tree: a local job, or the tasks of a job that are held from one grantor.
type Tenant struct {
	TenantWork
	scheduledStart
	leaf     *fair.Job
	jobID    proto.JobID
	terms    *proto.Terms
	isLocal  bool    // this node is the job's home node
	needs    []int64 // the needs of one task, by resource
	cohort   *Cohort // nil unless the job is one of several interchangeable ones
	isAsleep bool    // the tenant is in cohort.asleep

	submittedAt      time.Duration   // when the job was submitted, as far as this node knows
	accounts         []*fair.Account // the job's account in each of Machine.lines that it must pass; nil if there is none
	dominantShare    int64           // the charge to these accounts for one task
	hasCoreTurn      bool            // the tree has chosen the tenant for a core since its last start
	isBehindWideTask bool            // a task that is ahead in a line is still collecting its room
	hasPreempted     bool            // commands were stopped for the tenant's next task

	// inJobGroup is set if the tenant's leaf in the fair-share tree stands in a group for its job. Commands of another
	// home node's job may come from several grantors, and each part has a tenant. The group keeps the job from getting
	// a share for each of them.
	inJobGroup bool

	waitingSince time.Duration // the time since which the tenant has waited for any core; 0 if unknown
	// entitledSince is the time since which the tenant has waited for a core to which it is entitled; 0 if it is not
	// waiting.
	entitledSince time.Duration
	// lackingSince is the time since which the tenant has lacked memory or a device that it may reclaim; otherwise 0.
	lackingSince time.Duration
	frozenRuns   []proto.Piece // the tenant's frozen commands, in the order in which they were frozen
	// oversubscribeUntil is the time until which the tenant may start tasks on busy cores without waiting; it has the
	// value never while such tasks run.
	oversubscribeUntil time.Duration

	lastRunStart time.Duration // when the tenant's most recently ended task had started; 0 if none has ended
	lastRunTime  time.Duration // how long the tenant's most recently ended task took
}

// tenantTree is the fair-share tree. A tenant that wants a core but cannot use one now, because its lease has expired
// or its task needs too many cores, is set aside until the next step.
type tenantTree struct {
	queue      *fair.Queue
	localGroup *fair.Group
	peersGroup *fair.Group
	setAside   []*Tenant
	cohorts    []*Cohort // the cohorts that may have members asleep (setaside.go)
	scouted    []*Cohort // the cohorts in which the current walk may have to wake more members
}

// MinTurnCharge is the least run time charged to a tenant for a start, so that very short calls also use up a turn.
const MinTurnCharge = batchRunTime

func (m *Machine) initTenants() {
	t := &m.tenants
	t.queue = fair.NewQueue(MinTurnCharge)
	t.localGroup, t.peersGroup = t.queue.Root().Child(task.OwnTenant), t.queue.Root().Child(task.PeersTenant)
	t.localGroup.SetShare(fair.Share{Weight: proto.WeightOfNice(0)})
	t.peersGroup.SetShare(fair.Share{Weight: proto.WeightOfNice(m.Config.PeersNice)})
	for _, s := range m.Config.Shares {
		t.queue.Root().At(s.Tenant).SetShare(fair.Share{Weight: int64(s.Weight * float64(proto.WeightOfNice(0))), Min: m.amountsByResource(s.Min, 0), Max: m.amountsByResource(s.Max, -1)})
	}
	m.updateTreeCapacity()
}

// amountsByResource converts needs to a list indexed by resource, using other for resources that needs does not
// mention. It ignores needs for resources that this node does not have.
func (m *Machine) amountsByResource(needs []task.Need, other int64) (all []int64) {
	for k := range m.resources {
		n := other
		for _, need := range needs {
			if need.Name == m.resources[k].name {
				n = int64(need.Amount)
			}
		}
		all = append(all, n)
	}
	return all
}

// updateTreeCapacity passes the machine's capacity to the tenant tree, and warns once if the tenants' minimums exceed
// it.
func (m *Machine) updateTreeCapacity() {
	var has []int64
	for k := range m.resources {
		has = append(has, int64(m.resources[k].capacity))
	}
	if m.Config.Memory <= 0 {
		has[ResMemory] = 0 // the amount of memory is unknown
	}
	for _, over := range m.tenants.queue.SetCapacity(has) {
		r := &m.resources[over.Resource]
		if m.Config.Warn != nil && !r.warnedOverCommit {
			m.Config.Warn(fmt.Sprintf("shares: %s: the tenants' minimums add up to %s, but this node has only %s, so all minimums are scaled down proportionally (see --share)", r.name,
				FormatAmount(r.name, task.Amount(over.Guaranteed)), FormatAmount(r.name, task.Amount(over.Has))))
		}
		r.warnedOverCommit = true
	}
}

// NewTenant initializes x as the tenant of a job and returns it. x is a field of its TenantWork, so that both take one
// allocation.
func (m *Machine) NewTenant(x *Tenant, by TenantWork, id proto.JobID, t *proto.Terms) *Tenant {
	*x = Tenant{TenantWork: by, jobID: id, terms: t, isLocal: id.Home == m.Config.ID, submittedAt: m.Now}
	group, w := m.tenantGroup(id.Home, t), proto.WeightOfNice(int(t.Nice))
	if x.inJobGroup = !x.isLocal && t.Kind == task.KindProc && t.Gang == 0; x.inJobGroup {
		group = group.Child(id.String())
		group.SetWeight(w)
	}
	x.leaf = group.NewJob(w, 0)
	x.leaf.Owner = x
	for k := range m.lastResourceIndex(t) + 1 {
		x.needs = append(x.needs, int64(m.resourceNeed(t, k)))
	}
	if !t.Child { // a spawned task may use its waiting parent's resources, which are counted already
		x.leaf.SetNeeds(x.needs)
		m.joinLines(x)
	}
	return x
}

// tenantGroup returns the group of a job in the tenant tree. In a peer's job, task.OwnTenant is an ordinary tenant name
// and does not mean this node's own work.
func (m *Machine) tenantGroup(home proto.PeerID, t *proto.Terms) *fair.Group {
	all := &m.tenants
	top, _, _ := strings.Cut(t.As, "/")
	switch own := home == m.Config.ID; {
	case t.As == "" && own:
		return all.localGroup
	case t.As == "":
		return all.peersGroup.Child(string(home))
	case own:
		return all.queue.Tenant(t.As, all.localGroup)
	case top == task.OwnTenant:
		return all.peersGroup.At(t.As)
	}
	return all.queue.Tenant(t.As, all.peersGroup)
}

// Dispatch starts every task that may start: on free cores in the order of the tenant tree, and by oversubscription or
// preemption if long tasks hold the resources.
func (m *Machine) Dispatch() {
	m.reserveForOwedTask()
	for again := true; again; again = m.linesChanged {
		m.updateLines()
		m.startOnFreeCores()
	}
	m.thawOnIdleCores()
	m.provider.StartBeyondCores()
	m.oversubscribeForEntitled()
	m.lendIdleCores()
	if m.linesChanged {
		m.updateLines()
		m.WakeAt(m.Now)
	}
	m.preemptForResources()
	m.dismissRestingRuns()
}

// startOnFreeCores starts tasks on free cores. It returns early after a start that may have changed the order of a line.
func (m *Machine) startOnFreeCores() {
	t := &m.tenants
	for m.TooManyBlockedRuns() && m.coresInUse() < m.resources[ResCores].capacity {
		if !m.provider.StartChild() && !m.provider.StartHeldChild() {
			return
		}
	}
	m.ReleaseStaleReservations()
	if m.coresInUse() >= m.resources[ResCores].capacity {
		return
	}
	m.startScheduled()
	m.startReserved()
	if m.AllFreeCoresReserved() || m.linesChanged {
		return
	}
	m.wakeSetAside()
	if hasPassedOver := m.startInTreeOrder(m.mustLetOthersStart); hasPassedOver && !m.linesChanged {
		for _, x := range t.setAside {
			x.leaf.SetWant(x.terms.IsFiller() && x.hasTasks())
		}
		m.startInTreeOrder(func(*Tenant) bool { return false })
	}
}

// mustLetOthersStart reports whether x is a filler, and a more urgent job waits. A filler that took a free core on its turn
// would delay that job until it was frozen.
func (m *Machine) mustLetOthersStart(x *Tenant) bool {
	return x.terms.IsFiller() && slices.ContainsFunc(m.provider.Representatives(), func(o *Tenant) bool { return x.givesWayTo(o) && m.WaitsForRoom(o) })
}

// startInTreeOrder gives the free cores to the least served tenants. It sets aside those for which passOver holds, and reports
// whether there were any.
func (m *Machine) startInTreeOrder(passOver func(*Tenant) bool) (hasPassedOver bool) {
	t := &m.tenants
	for owedCalls := true; m.coresInUse() < m.resources[ResCores].capacity && !m.AllFreeCoresReserved(); {
		leaf := t.queue.Least()
		if leaf == nil || m.linesChanged {
			break
		}
		x := leaf.Owner.(*Tenant)
		if passOver(x) {
			leaf.SetWant(false)
			t.setAside, hasPassedOver, owedCalls = append(t.setAside, x), true, false
			continue
		}
		if len(t.scouted) > 0 && !m.isStuck(x) && t.wakeScouts() {
			continue
		}
		if m.startChildFirst(x) {
			continue
		}
		// StartOwedCall marks the tenants that it examines as wanting a core again, so it must not be called after any
		// tenant has been set aside.
		if owedCalls = owedCalls && !x.terms.Child && leaf.Lacks() == nil && m.provider.StartOwedCall(); owedCalls {
			continue
		}
		started, waiting := m.StartNextTask(x)
		if started || waiting && m.thawBlockerOf(x) {
			continue
		}
		leaf.SetWant(false)
		if waiting {
			m.reserve(x)
			m.setAside(x)
		}
	}
	return hasPassedOver
}

// StartNextTask starts, thaws or promotes the next task of a tenant. waiting reports that it has a task which cannot start now.
func (m *Machine) StartNextTask(x *Tenant) (started, waiting bool) {
	if m.promoteBorrower(x) {
		return true, false
	}
	if len(x.frozenRuns) > 0 {
		// The tenant must be below its share, or the command would be frozen again a second later.
		started = x.leaf.Below(ResCores) && m.thawRun(x.frozenRuns[0], false)
		return started, !started
	}
	m.applyReservation(x)
	if x.leaf.Capped() != nil {
		return false, false
	}
	if m.IsHeldBack(x) || m.awaitsPace(x) {
		return false, x.IsBlockedOnRoom()
	}
	if x.isBehindWideTask {
		return false, x.IsBlockedOnRoom()
	}
	if x.cohort == nil || !m.isStuck(x) { // StartNext takes a job out of its cohort
		m.ChargeTo(x, func() { started = x.StartNext() })
	}
	return started, !started && x.IsBlockedOnRoom()
}

// ChargeTo calls start, and charges the tasks that it starts to a tenant.
func (m *Machine) ChargeTo(x *Tenant, start func()) {
	m.chargedTenant = x
	start()
	m.chargedTenant = nil
}

// chargeRun charges a starting piece's estimated cost to the tenant that dispatch is starting. Each second costs the
// machine's cores multiplied by the task's largest share of any resource. Tenants with different needs thus get equal
// shares of the resource that each needs most (dominant resource fairness: Ghodsi et al., NSDI 2011).
func (m *Machine) chargeRun(r *ActiveRun, p proto.Piece, t *proto.Terms) {
	if m.chargedTenant == nil {
		return
	}
	r.costPerSecond = float64(m.cores) * m.tenants.queue.Part(m.chargedTenant.needs)
	expected := m.Estimator.MeanRunTime(t) * time.Duration(p.Len())
	if t.Kind == task.KindProc && p.Len() == 1 {
		// Estimates are stored by program, and other jobs may run the same program.
		expected = max(expected, m.chargedTenant.lastRunTime)
	}
	cost := time.Duration(float64(expected) * r.costPerSecond)
	m.chargedTenant.leaf.SetUsual(cost)
	m.chargedTenant.resetWaitTimes(m)
	m.chargedTenant.priorityTaskCount -= min(m.chargedTenant.priorityTaskCount, p.Len())
	r.tenant = m.chargedTenant
	r.tenant.hasCoreTurn, r.tenant.hasPreempted = false, false
	r.tenant.leaf.RaiseFloors()
	// Usually the least served tenant, but a spawned task may go early.
	r.advanceCharge = m.tenants.queue.TakeFor(m.chargedTenant.leaf)
}

// resetWaitTimes resets the tenant's waiting times when one of its tasks starts.
func (x *Tenant) resetWaitTimes(c *Machine) {
	if x.waitingSince, x.entitledSince = 0, 0; !c.oversub.allowedForCurrentStart {
		x.oversubscribeUntil = 0
	}
}

// settleCharge replaces the estimate that a tenant was charged for a piece with the actual cost. ran is the piece's
// total run time, including the time before any freeze.
func (m *Machine) settleCharge(r *ActiveRun, ran time.Duration) {
	if r.advanceCharge.Job != nil {
		m.tenants.queue.Settle(r.advanceCharge, r.chargeSinceStartOrThaw(ran))
		r.advanceCharge, r.chargedTime = fair.Turn{}, ran
		r.tenant.lastRunStart, r.tenant.lastRunTime = r.startedAt, ran
		m.allowReplacementRun(r.tenant)
	}
}

// chargeSinceStartOrThaw returns the tenant's charge for the time since the piece started or was last thawed, given its total run
// time.
func (r *ActiveRun) chargeSinceStartOrThaw(ran time.Duration) time.Duration {
	return time.Duration(float64(max(0, ran-r.chargedTime)) * r.costPerSecond)
}

// ClearDemandIfNoTasks stops a tenant from competing for a share once it has no waiting tasks, because it would otherwise
// reduce the shares of other tenants. x may be nil.
func (x *Tenant) ClearDemandIfNoTasks() {
	if x != nil && x.leaf.Want() && !x.hasTasks() {
		x.leaf.SetWant(false)
	}
}

// hasTasks reports whether the tenant has waiting or frozen tasks.
func (x *Tenant) hasTasks() bool {
	return len(x.frozenRuns) > 0 || x.HasPendingTasks()
}

// WantsCore reports whether the tenant competes for the next free core.
func (x *Tenant) WantsCore() bool { return x.leaf.Want() }

// RunCount returns the number of the tenant's running pieces.
func (x *Tenant) RunCount() int { return x.leaf.TurnsOut() }

// MustPassLines reports whether the tenant's next task has to stand in a line.
func (x *Tenant) MustPassLines() bool { return x.accounts != nil && len(x.frozenRuns) == 0 }

// Backdate records that the tenant's job had waited for age before this node learnt of it.
func (x *Tenant) Backdate(age time.Duration) { x.submittedAt -= age }

// JobID returns the tenant's job.
func (x *Tenant) JobID() proto.JobID { return x.jobID }

// WaitingSince returns since when the tenant has waited for any core, or 0.
func (x *Tenant) WaitingSince() time.Duration { return x.waitingSince }

// EntitledSince returns since when the tenant has waited for a core to which it is entitled, or 0.
func (x *Tenant) EntitledSince() time.Duration { return x.entitledSince }

// MarkWantsCore records that the tenant has a task waiting for a core.
func (x *Tenant) MarkWantsCore() { x.leaf.SetWant(true) }

// CappingGroup returns the group whose ceiling keeps the tenant's next task from starting, or nil.
func (x *Tenant) CappingGroup() *fair.Group { return x.leaf.Capped() }
