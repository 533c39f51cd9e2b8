package local

import (
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/steal/internal/report"
)

// A Machine is the local scheduler. It tracks this node's resources and started tasks, decides which tenant is next,
// and reserves or reclaims resources for it. It knows nothing about jobs, leases or peers: it sees waiting work through
// TenantWork, and the rest of the scheduler through WorkProvider.
type Machine struct {
	*proto.Step
	provider WorkProvider // the rest of the scheduler

	runs        map[proto.Piece]*ActiveRun // pieces that have started and not ended
	abortedRuns []proto.Piece              // gang members that were stopped before they reached the engine
	restingRuns []proto.Piece              // the commands that rest, in the order in which they began to (rest.go)
	timesByKind map[task.Kind]*report.KindTimes
	autoJobs    map[proto.JobID]*autoJob // the jobs whose cores are measured (autocores.go)

	functionHashes []uint32 // FunctionHash of each registered function; empty means any
	draining       bool
	outputBacklog  bool   // too many outputs wait for delivery, so no work from peers is accepted
	cordoned       bool   // the node is cordoned, and starts no tasks
	lendingRefusal string // why the node does no work for peers; "" while it is lending (lending.go)

	resources          []resource // capacity and usage of each resource
	cores              int
	namedResourceFreed bool          // a task has released memory or a named resource since the last call of TakeNamedResourceFreed
	batchCheckAt       time.Duration // when to check for batches of calls that take longer than expected, or never
	blockedCores       task.Amount   // cores that functions hold but leave idle
	waitingParentCores task.Amount   // the part of functionCores that belongs to parents which wait for children
	functionCores      task.Amount   // cores that functions hold

	lines        []machineLine
	usesLines    bool          // some tenant has had an account in a line
	linesChanged bool          // a task that passes a line has started or ended since updateLines
	owedCheckAt  time.Duration // reserveForOwedTask does nothing before this time
	keptRooms    []*ActiveRun  // the resources that are kept for tasks which have yet to arrive (core/turns.go)

	tenants          tenantTree
	chargedTenant    *Tenant // the tenant to charge for the task that is being started
	oversub          oversubscription
	preemption       preemptionState
	borrowing        borrowing
	scheduledTenants []*Tenant // tenants of jobs with a scheduled start (scheduled.go), earliest first
	dueTenants       []*Tenant // tenants that have reached their scheduled start
}

// A TenantWork is the waiting work behind a tenant: a local job, or the held tasks of another home node's job.
type TenantWork interface {
	HasPendingTasks() bool   // reports whether the tenant has waiting tasks
	IsReadyToStart() bool    // reports whether a task could start if there were room
	MaxConcurrent() uint64   // returns how many tasks may run locally at once, ignoring room; 0 unless the job is local
	StartNext() bool         // starts the next task if there is room
	IsBlockedOnRoom() bool   // reports, after StartNext has failed, whether the task is waiting for room
	PendingStartAsks() int   // returns how many tasks that may have crashed a node have asked to start
	HasAllowedSuspect() bool // reports whether a task that may have crashed a node is allowed to start
	MayReserve() bool        // reports whether resources may be kept idle, or be reclaimed, for the tenant
	BeforeReserve()          // is called just before resources are reserved for the tenant
}

// A WorkProvider gives the machine access to the waiting work in the rest of the scheduler.
type WorkProvider interface {
	WaitingTenants() []*Tenant  // returns the tenants that wait for room, least served first
	Representatives() []*Tenant // returns the tenants with waiting tasks, but only the first of each Cohort
	StartChild() bool           // starts a task that a function on this node has spawned
	StartHeldChild() bool       // starts a spawned task that is held for a peer
	StartOwedCall() bool        // starts a held call that has waited for its share of the cores
	MayStartOutOfTurn() bool    // reports whether StartChild or StartOwedCall may find a task
	StartBeyondCores()          // starts local tasks that may exceed the number of cores

	VisitWaitingTenants(visit func(*Tenant) (tried bool)) // visits WaitingTenants, skipping visits that would do nothing
	// Reports whether a job's calls share workers with tasks that another job has spawned.
	SharesWorkers(proto.JobID, *proto.Terms) bool
	// Reports whether job b runs mostly on other machines, and job a is served as well as b in the whole cluster.
	HasCaughtUpWith(a, b proto.JobID) bool
}

// AllocateRun records a piece that is starting, and allocates its resources. It reports whether the piece must wait for
// its gang.
func (m *Machine) AllocateRun(e proto.Run, came time.Duration) (gated bool) {
	n := m.CoresOf(&e.Terms)
	r := &ActiveRun{cores: n, isFunction: e.Terms.Kind == task.KindFunc, yieldPolicy: e.Terms.Yield, memClass: memoryClassOf(&e.Terms.Needs), minRunBeforePreempt: e.Safe, startedAt: m.Now, expectedRunTime: m.pessimisticRunTime(&e.Terms) * time.Duration(e.Piece.Len()), histograms: m.timesOf(e.Terms.Kind)}
	// EndRun counts the other tasks of a batch, because ShrinkRun may take them out before they begin.
	r.queueWait = m.Now - came
	r.histograms.Waits.Observe(r.queueWait, 1)
	m.chargeRun(r, e.Piece, &e.Terms)
	m.runs[e.Piece] = r
	m.beginAutoRun(r, e.Piece.Job, &e.Terms)
	r.mode = m.startModeFor(n)
	m.addCoreUse(r, n)
	m.setBorrower(r, m.oversub.isBorrowing)
	m.RecheckEntitlement()
	if r.isFunction {
		m.functionCores += n
	}
	m.allocateResources(r, &e.Terms)
	if r.yieldPolicy > task.YieldBeside {
		m.preemption.preemptibleRuns++
	}
	m.scheduleBatchSplit(e.Piece, r)
	if r.isGangMember = e.Terms.Gang > 0; r.isGangMember {
		gate := e // copy, so that e does not escape to the heap on every start
		r.runAwaitingGang = &gate
	}
	return r.isGangMember
}

// New returns an idle Machine with the configured resources and tenants.
func New(m *proto.Step, b WorkProvider) Machine {
	c := Machine{Step: m, provider: b, runs: make(map[proto.Piece]*ActiveRun), timesByKind: make(map[task.Kind]*report.KindTimes), batchCheckAt: proto.Never, cordoned: m.Config.Cordoned}
	c.autoJobs = make(map[proto.JobID]*autoJob)
	c.initResources()
	c.initTenants()
	c.initLines()
	return c
}

// RunOf returns the record of a piece that has started on this machine, or nil.
func (m *Machine) RunOf(p proto.Piece) *ActiveRun { return m.runs[p] }

// IsRunning reports whether a piece is running on this machine.
func (m *Machine) IsRunning(p proto.Piece) bool { return m.runs[p] != nil }

// IsHalted reports whether a running piece has been told to stop.
func (m *Machine) IsHalted(p proto.Piece) bool { r := m.runs[p]; return r != nil && r.halted }

// StartedAt returns when a running piece started.
func (m *Machine) StartedAt(p proto.Piece) time.Duration { return m.runs[p].startedAt }

// ShrinkRun reduces the running piece p to part, and returns when it started.
func (m *Machine) ShrinkRun(p, part proto.Piece) (since time.Duration) {
	r := m.runs[p]
	delete(m.runs, p)
	m.runs[part] = r
	return r.startedAt
}

// LendPieceCores makes the cores of a running piece count as free if on is set, and as used otherwise.
func (m *Machine) LendPieceCores(p proto.Piece, on bool) {
	if r := m.runs[p]; r != nil {
		m.lendRunCores(r, on)
	}
}

// StartUntilCoresInUse starts tasks of a tenant until over cores are in use, even if the machine has fewer.
func (m *Machine) StartUntilCoresInUse(x *Tenant, over task.Amount) {
	m.oversub.raisedCoreLimit = over
	for started := true; started; {
		started, _ = m.StartNextTask(x)
	}
	m.oversub.raisedCoreLimit = 0
}

// IdleCores returns the cores that no task is using. unallocatedCores returns the cores that no task holds, which
// excludes the idle cores of blocked functions.
func (m *Machine) IdleCores() task.Amount { return m.resources[ResCores].capacity - m.coresInUse() }

func (m *Machine) unallocatedCores() task.Amount {
	return m.resources[ResCores].capacity - m.AllocatedCores()
}

// LastFreeCoreStartAt returns when a task last started on a free core.
func (m *Machine) LastFreeCoreStartAt() time.Duration { return m.oversub.lastFreeCoreStartAt }

// HasReservedCores reports whether cores are reserved for a tenant.
func (m *Machine) HasReservedCores(x *Tenant) bool { return m.resources[ResCores].reservedFor == x }

// WakeAtMemoryPressureEnd requests a Tick for the end of the current memory shortage.
func (m *Machine) WakeAtMemoryPressureEnd() {
	if m.isMemoryLow() {
		m.WakeAt(m.preemption.lowMemoryUntil)
	}
}

// TakeNamedResourceFreed reports whether a task has released memory or a named resource since the previous call.
func (m *Machine) TakeNamedResourceFreed() (yes bool) {
	yes, m.namedResourceFreed = m.namedResourceFreed, false
	return yes
}

// maxKindTimes limits the kinds that are counted separately, because jobs can name arbitrary kinds.
const maxKindTimes = 16

func (m *Machine) timesOf(k task.Kind) *report.KindTimes {
	if t := m.timesByKind[k]; t != nil {
		return t
	}
	if len(m.timesByKind) >= maxKindTimes {
		k = "other"
	}
	t := m.timesByKind[k]
	if t == nil {
		t = new(report.KindTimes)
		m.timesByKind[k] = t
	}
	return t
}

// Times returns how long tasks waited and ran, by kind. The result is a copy.
func (m *Machine) Times() map[task.Kind]report.KindTimes {
	all := make(map[task.Kind]report.KindTimes, len(m.timesByKind))
	for k, t := range m.timesByKind {
		all[k] = *t
	}
	return all
}
