package core

import (
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// A machine is the local scheduler. It tracks this node's resources and started tasks, decides which tenant is next,
// and reserves or reclaims resources for it. It knows nothing about jobs, leases or peers: it sees waiting work through
// tenantWork, and the rest of the Core through workProvider.
type machine struct {
	*stepContext
	provider workProvider // the rest of Core

	runs        map[Piece]*activeRun // pieces that have started and not ended
	abortedRuns []Piece              // gang members that were stopped before they reached the engine
	timesByKind map[task.Kind]*KindTimes

	functionHashes []uint32 // FunctionHash of each registered function; empty means any
	draining       bool
	outputBacklog  bool   // too many outputs wait for delivery, so no work from peers is accepted
	cordoned       bool   // the node is cordoned, and starts no tasks
	lendingRefusal string // why the node does no work for peers; "" while it is lending (lending.go)

	resources          []resource // capacity and usage of each resource
	cores              int
	namedResourceFreed bool          // a task has released memory or a named resource since the last call of takeNamedResourceFreed
	batchCheckAt       time.Duration // when to check for batches of calls that take longer than expected, or never
	blockedCores       task.Amount   // cores that functions hold but leave idle
	functionCores      task.Amount   // cores that functions hold

	lines        []machineLine
	usesLines    bool          // some tenant has had an account in a line
	linesChanged bool          // a task that passes a line has started or ended since updateLines
	owedCheckAt  time.Duration // reserveForOwedTask does nothing before this time
	keptRooms    []*activeRun  // the resources that are kept for tasks which have yet to arrive (turns.go)

	tenants          tenantTree
	chargedTenant    *tenant // the tenant to charge for the task that is being started
	oversub          oversubscription
	preemption       preemptionState
	scheduledTenants []*tenant // tenants of jobs with a scheduled start (scheduled.go), earliest first
	dueTenants       []*tenant // tenants that have reached their scheduled start
}

// A tenantWork is the waiting work behind a tenant: a local job, or the held tasks of another home node's job.
type tenantWork interface {
	hasPendingTasks() bool   // reports whether the tenant has waiting tasks
	isReadyToStart() bool    // reports whether a task could start if there were room
	maxConcurrent() uint64   // returns how many tasks may run locally at once, ignoring room; 0 unless the job is local
	startNext() bool         // starts the next task if there is room
	isBlockedOnRoom() bool   // reports, after startNext has failed, whether the task is waiting for room
	pendingStartAsks() int   // returns how many tasks that may have crashed a node have asked to start
	hasAllowedSuspect() bool // reports whether a task that may have crashed a node is allowed to start
	mayReserve() bool        // reports whether resources may be kept idle, or be reclaimed, for the tenant
	beforeReserve()          // is called just before resources are reserved for the tenant
}

// A workProvider gives the machine access to the waiting work in the rest of the Core.
type workProvider interface {
	waitingTenants() []*tenant // returns the tenants that wait for room, least served first
	tenantsInLines() []*tenant // returns the waiting tenants that have accounts in lines
	nameOf(PeerID) string      // returns the name of a node, for messages
	startChild() bool          // starts a task that a function on this node has spawned
	startHeldChild() bool      // starts a spawned task that is held for a peer
	startOwedCall() bool       // starts a held call that has waited for its share of the cores
	startBeyondCores()         // starts local tasks that may exceed the number of cores

	visitWaitingTenants(visit func(*tenant) (tried bool)) // visits waitingTenants, skipping visits that would do nothing
	// Reports whether a job's calls share workers with tasks that another job has spawned.
	sharesWorkers(JobID, *Terms) bool
}

// allocateRun records a piece that is starting, and allocates its resources. It reports whether the piece must wait for
// its gang.
func (c *machine) allocateRun(e Run, came time.Duration) (gated bool) {
	n := c.coresOf(&e.Terms)
	r := &activeRun{cores: n, isFunction: e.Terms.Kind == task.KindFunc, yieldPolicy: e.Terms.Yield, memClass: memoryClassOf(&e.Terms.Needs), minRunBeforePreempt: e.Safe, startedAt: c.now, expectedRunTime: c.pessimisticRunTime(&e.Terms) * time.Duration(e.Piece.Len()), histograms: c.timesOf(e.Terms.Kind)}
	r.histograms.Waits.observe(c.now-came, e.Piece.Len())
	c.chargeRun(r, e.Piece, &e.Terms)
	c.runs[e.Piece] = r
	r.mode = c.startModeFor(n)
	c.addCoreUse(r, n)
	c.recheckEntitlement()
	if r.isFunction {
		c.functionCores += n
	}
	c.allocateResources(r, &e.Terms)
	if r.yieldPolicy > task.YieldBeside {
		c.preemption.preemptibleRuns++
	}
	c.scheduleBatchSplit(e.Piece, r)
	if r.isGangMember = e.Terms.Gang > 0; r.isGangMember {
		gate := e // copy, so that e does not escape to the heap on every start
		r.runAwaitingGang = &gate
	}
	return r.isGangMember
}

func newMachine(m *stepContext, b workProvider) machine {
	c := machine{stepContext: m, provider: b, runs: make(map[Piece]*activeRun), timesByKind: make(map[task.Kind]*KindTimes), batchCheckAt: never}
	c.initResources()
	c.initTenants()
	c.initLines()
	return c
}

// runOf returns the record of a piece that has started on this machine, or nil.
func (c *machine) runOf(p Piece) *activeRun { return c.runs[p] }

// isRunning reports whether a piece is running on this machine.
func (c *machine) isRunning(p Piece) bool { return c.runs[p] != nil }

// isHalted reports whether a running piece has been told to stop.
func (c *machine) isHalted(p Piece) bool { r := c.runs[p]; return r != nil && r.halted }

// startedAt returns when a running piece started.
func (c *machine) startedAt(p Piece) time.Duration { return c.runs[p].startedAt }

// shrinkRun reduces the running piece p to part, and returns when it started.
func (c *machine) shrinkRun(p, part Piece) (since time.Duration) {
	r := c.runs[p]
	delete(c.runs, p)
	c.runs[part] = r
	return r.startedAt
}

// preemptionReason returns the reason why the running piece was stopped in order to requeue its task, or cause.None if
// it was not.
func (r *activeRun) preemptionReason() cause.Cause { return r.preemptReason }

// jobsWaitingForGang returns the jobs of the gang members that hold resources on this machine while they wait, perhaps
// for a long time, for the rest of their gang.
func (c *machine) jobsWaitingForGang() (jobs []JobID) {
	for p, r := range c.runs {
		if r.runAwaitingGang != nil {
			jobs = append(jobs, p.Job)
		}
	}
	return jobs
}

// popAbortedRun removes and returns the next gang member that was stopped before it reached the engine.
func (c *machine) popAbortedRun() (p Piece, ok bool) {
	if len(c.abortedRuns) == 0 {
		return p, false
	}
	p, c.abortedRuns = c.abortedRuns[0], c.abortedRuns[1:]
	return p, true
}

// lendPieceCores makes the cores of a running piece count as free if on is set, and as used otherwise.
func (c *machine) lendPieceCores(p Piece, on bool) {
	if r := c.runs[p]; r != nil {
		c.lendRunCores(r, on)
	}
}

// startUntilCoresInUse starts tasks of a tenant until over cores are in use, even if the machine has fewer.
func (c *machine) startUntilCoresInUse(x *tenant, over task.Amount) {
	c.oversub.raisedCoreLimit = over
	for started := true; started; {
		started, _ = c.startNextTask(x)
	}
	c.oversub.raisedCoreLimit = 0
}

// idleCores returns the cores that no task is using. unallocatedCores returns the cores that no task holds, which
// excludes the idle cores of blocked functions.
func (c *machine) idleCores() task.Amount { return c.resources[resCores].capacity - c.coresInUse() }
func (c *machine) unallocatedCores() task.Amount {
	return c.resources[resCores].capacity - c.allocatedCores()
}

// lastFreeCoreStartAt returns when a task last started on a free core.
func (c *machine) lastFreeCoreStartAt() time.Duration { return c.oversub.lastFreeCoreStartAt }

// hasReservedCores reports whether cores are reserved for a tenant.
func (c *machine) hasReservedCores(x *tenant) bool { return c.resources[resCores].reservedFor == x }

// wakeAtMemoryPressureEnd requests a Tick for the end of the current memory shortage.
func (c *machine) wakeAtMemoryPressureEnd() {
	if c.isMemoryLow() {
		c.wakeAt(c.preemption.lowMemoryUntil)
	}
}

func (x *tenant) markWantsCore()            { x.leaf.SetWant(true) }
func (x *tenant) cappingGroup() *fair.Group { return x.leaf.Capped() }

// takeNamedResourceFreed reports whether a task has released memory or a named resource since the previous call.
func (c *machine) takeNamedResourceFreed() (yes bool) {
	yes, c.namedResourceFreed = c.namedResourceFreed, false
	return yes
}
