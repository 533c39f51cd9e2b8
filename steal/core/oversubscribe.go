package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file shares cores that are held by long-running tasks. Commands are not normally preempted, so even the next job
// in line could wait hours for a core. A tenant that is entitled to a core and has had none for oversubscribeDelay
// therefore starts its share of tasks "beside" the running tasks: it oversubscribes the cores, and the kernel divides
// the CPU time.
//
// A tenant's entitlement follows from the weights at each level of the tenant tree (tenants.go): local work against
// peers' work, peers' home nodes against each other, and the jobs of one home node. It is rounded, so that a hundred
// small jobs do not all start at once. Tenants that are entitled to less than half a run take turns, with one
// oversubscribing task at a time. Memory limits and reservations still apply: while cores are reserved for a task, only
// that task may oversubscribe them.
//
// Functions share the engine's workers. A function oversubscribes only while commands hold cores, so that a worker is
// idle, or while the calls of another job spawn children, so that the engine can switch between the jobs at each join.
//
// These rules apply to tasks that are already on this node. A job may also be waiting elsewhere for this particular
// node, for example because of Where.On. Its grantor then invites this node (invite.go), which responds with a standing
// offer marked allCoresBusy. The grantor answers with a few tasks of each job that has no tasks out on other nodes. A
// job that is far below its share of the cluster reaches this node in the same way (reclaim.go).

const (
	// oversubscribeDelay is how long a tenant waits for a core before its tasks start beside the running tasks
	// (oversubscribe the cores).
	oversubscribeDelay = time.Second
	// oversubscribeInterval is the interval between checks for tenants that are owed a core while all cores are in use.
	oversubscribeInterval = 100 * time.Millisecond
	// maxOversubscription limits the cores used by oversubscribing tasks, as a multiple of the machine's cores.
	maxOversubscription = 3
	// busyOfferDelay is how long all cores must have been busy before peers get an offer that says so (allCoresBusy).
	// Short tasks end sooner.
	busyOfferDelay = 250 * time.Millisecond
	// busyOfferTTL is how long the offer of a node without free cores (allCoresBusy) stays at a peer that grants no
	// tasks.
	busyOfferTTL = 10 * time.Second
	// allCoresBusy is the value of Offer.Cores when long-running tasks hold all of the thief's cores.
	allCoresBusy = -1
)

// oversubscription holds the state for starting tasks beside the running ones when no core is free.
type oversubscription struct {
	nextCheckAt            time.Duration // the earliest time of the next check for tenants that are owed a core
	allowedForCurrentStart bool          // the task now being started may oversubscribe the cores
	raisedCoreLimit        task.Amount   // during startUntilCoresInUse, the cores that may be in use, if more than the machine has
	lastFreeCoreStartAt    time.Duration // when a task last started on a free core
	// instantReplacementUntil is the time until which the next task may at once replace a finished task that oversubscribed the
	// cores.
	instantReplacementUntil time.Duration
	// coresByMode is the cores that started tasks use, by the reason why they were allowed to start.
	coresByMode [numStartModes]task.Amount
}

// A startMode is the reason why a task was allowed to start.
type startMode uint8

const (
	startOnFreeCore     startMode = iota // a core was free
	startOversubscribed                  // no core was free, but the task's tenant was entitled to one
	startOverLimit                       // the task's job may use more cores than the machine has; see startBeyondCores
	numStartModes
)

// startModeFor returns the start mode of a task that starts now and needs n cores.
func (c *machine) startModeFor(n task.Amount) startMode {
	switch e := &c.oversub; {
	case c.coresInUse()+n <= c.resources[resCores].capacity:
		e.lastFreeCoreStartAt = c.now
		return startOnFreeCore
	case e.allowedForCurrentStart:
		return startOversubscribed
	case e.raisedCoreLimit > 0:
		return startOverLimit
	}
	return startOnFreeCore
}

// coreLimit returns how many cores may be in use once the current task has started.
func (c *machine) coreLimit() task.Amount {
	if c.oversub.allowedForCurrentStart {
		return task.Count(c.cores*(1+maxOversubscription)) + c.oversub.coresByMode[startOverLimit]
	}
	return max(c.resources[resCores].capacity, c.oversub.raisedCoreLimit)
}

// oversubscribeForEntitled oversubscribes the cores with tasks of tenants that have waited long enough for their share.
func (c *machine) oversubscribeForEntitled() {
	e := &c.oversub
	if !c.hasNoFreeCore() || c.cores == 0 || c.noEntitledTenantWaits {
		return
	}
	if c.now < e.nextCheckAt {
		c.wakeAt(e.nextCheckAt)
		return
	}
	e.nextCheckAt, c.noEntitledTenantWaits = c.now+oversubscribeInterval, true
	c.visitWaiting(func(x *tenant) (tried bool) {
		x.waitingSince = cmp.Or(x.waitingSince, c.now)
		may := c.mayOversubscribeOnce
		if c.isOwedRun(x) {
			may = c.isOwedRun
			x.entitledSince = cmp.Or(x.entitledSince, c.now)
		} else {
			x.entitledSince = 0
		}
		if !may(x) {
			return false
		}
		c.recheckEntitlement()
		c.wakeAt(e.nextCheckAt)
		held := c.now-e.lastFreeCoreStartAt >= oversubscribeDelay && (c.now < e.instantReplacementUntil || c.now-x.waitingSince >= oversubscribeDelay)
		if held || x.entitledSince > 0 && (c.provider.sharesWorkers(x.jobID, x.terms) || c.now < x.oversubscribeUntil || c.now-x.entitledSince >= oversubscribeDelay) {
			c.oversubscribe(x, may)
			return true
		}
		return false
	})
}

// mayOversubscribeOnce reports whether a tenant that is entitled to less than one running task may start a task anyway.
// It may if its job has nothing running and no other task is oversubscribing the cores.
func (c *machine) mayOversubscribeOnce(x *tenant) bool {
	return c.oversub.coresByMode[startOversubscribed] == 0 && x.leaf.TurnsOut() == 0 && c.runCountOfJob(x.jobID) == 0
}

// oversubscribe oversubscribes the cores with tasks of x for as long as may(x) holds.
func (c *machine) oversubscribe(x *tenant, may func(*tenant) bool) {
	x.oversubscribeUntil = never
	c.oversub.allowedForCurrentStart = true
	defer func() { c.oversub.allowedForCurrentStart = false }()
	for first := true; may(x) && c.hasWorkerFor(x) && (first || x.hasTasks()); first = false {
		c.freezeCommandsFor(x)
		if started, _ := c.startNextTask(x); !started {
			if first { // x may need a resource of a command that was just frozen for it
				c.thawBlockerOf(x)
			}
			return
		}
		if x.pendingStartAsks() == 0 {
			c.releaseReservations(x)
		}
	}
}

// visitWaiting calls visit for the tenants that wait for room, as workProvider.visitWaitingTenants does. While cores
// are reserved for a tenant, it visits only that tenant.
func (c *machine) visitWaiting(visit func(*tenant) (tried bool)) {
	if x := c.resources[resCores].reservedFor; x == nil || c.reservedAmount(resCores) <= 0 {
		c.provider.visitWaitingTenants(visit)
	} else if c.waitsForRoom(x) {
		visit(x)
	}
}

// waitsForRoom reports whether a tenant has a task that could start if there were room.
func (c *machine) waitsForRoom(x *tenant) bool {
	return x.mayReserve() && c.hasWorkerFor(x) && c.hasStartableTask(x)
}

// hasWorkerFor reports whether the engine has a worker for a task of the tenant. Commands need no worker.
func (c *machine) hasWorkerFor(x *tenant) bool {
	return x.terms.Kind != task.KindFunc || c.functionCores < c.resources[resCores].capacity || c.provider.sharesWorkers(x.jobID, x.terms)
}

// isOversubscribing reports whether the task that is starting now is entitled to its core and has not found a free one.
func (c *machine) isOversubscribing() bool { return c.oversub.allowedForCurrentStart }

// skipOversubscribeDelay lets a tenant oversubscribe the cores at once, because its job has already waited on another
// node.
func (c *machine) skipOversubscribeDelay(x *tenant) {
	x.entitledSince, c.oversub.nextCheckAt = max(1, c.now-oversubscribeDelay), 0
	c.recheckEntitlement()
}

// coresOfJob returns the cores that a job's started tasks hold on this machine.
func (c *machine) coresOfJob(id JobID) (n task.Amount) {
	for p, r := range c.runs {
		if p.Job == id {
			n += r.cores
		}
	}
	return n
}

// isOwedRun reports whether a tenant is entitled to another running task (a run). It is if the tenant, or a group that
// contains it, is at least half a run below its weighted share relative to its siblings, or holds less than its
// guaranteed minimum. A gang may need more than its share in order to start at all, so one gang at a time is owed all
// that it needs, and the kernel divides the CPU time. No job is entitled to more cores than the machine has.
func (c *machine) isOwedRun(x *tenant) bool {
	x.leaf.SetWant(true) // the tenant may be marked as unable to start now, but must count when shares are computed
	wide, same := float64(c.coresOf(x.terms))/float64(task.One), c.runCountOfJob(x.jobID)
	if c.provider.sharesWorkers(x.jobID, x.terms) {
		return float64(same+1)*wide <= float64(callsPerWorker*c.cores)
	}
	if float64(same+1)*wide > float64(c.cores) {
		return false
	}
	if x.terms.isFiller() && c.hasRun(func(r *activeRun) bool { return x.givesWayTo(r.tenant) }) {
		return false
	}
	if c.preemption.preemptibleRuns > 0 && c.hasRun(func(r *activeRun) bool { return r.tenant.givesWayTo(x) && r.isPreemptible(c.now, resCores) }) {
		return true
	}
	gang := x.terms.Gang > 0
	if x.leaf.Lacks() != nil || gang && !c.otherGangOversubscribes(x.jobID) {
		return true
	}
	inner := x.inJobGroup
	// A tenant may match other tenants' running tasks beyond its share of the real cores only if one of those tasks has
	// outlasted its own last finished task. Otherwise two jobs that once ran beside each other would keep the machine
	// oversubscribed forever.
	outlasted := x.lastRunStart == 0
	for p, r := range c.runs {
		outlasted = outlasted || p.Job != x.jobID && r.startedAt < x.lastRunStart
	}
	for share, out := range x.leaf.Levels() {
		if inner {
			inner = false
			continue // the tasks that one job has from different grantors do not compete with each other
		}
		has, others := out[0], out[1]
		if same >= 0 { // at the job's level, count all its running pieces, since each grantor's part has its own tenant
			has, others, same = same, has+others-same, -1
			if gang {
				continue // gangs arrive one by one, and each would get only a fraction of its predecessors' runs
			}
		}
		if others > 0 && share < 1 && float64(has)*wide+0.5 <= share/(1-share)*float64(others) && (outlasted || float64(has)*wide+0.5 <= float64(c.cores)*share) {
			return true
		}
	}
	return false
}

// hasRun reports whether any tenant has a running piece that satisfies a condition.
func (c *machine) hasRun(condition func(*activeRun) bool) bool {
	for _, r := range c.runs {
		if r.tenant != nil && condition(r) {
			return true
		}
	}
	return false
}

// otherGangOversubscribes reports whether gang members of a job other than id are oversubscribing the cores.
func (c *machine) otherGangOversubscribes(id JobID) bool {
	for p, r := range c.runs {
		if r.isGangMember && r.mode == startOversubscribed && p.Job != id {
			return true
		}
	}
	return false
}

// runCountOfJob returns the number of a job's running pieces on this machine.
func (c *machine) runCountOfJob(id JobID) (n int) {
	for p := range c.runs {
		if p.Job == id {
			n++
		}
	}
	for _, r := range c.keptRooms {
		if r.tenant.jobID == id {
			n++
		}
	}
	return n
}

// allowReplacementRun lets the next task of a tenant replace a finished task at once, if the tenant has already waited
// for its share.
func (c *machine) allowReplacementRun(x *tenant) {
	if x.oversubscribeUntil == 0 {
		return
	}
	if x.leaf.TurnsOut() == 0 {
		x.oversubscribeUntil = c.now + oversubscribeInterval
	}
	c.oversub.nextCheckAt, c.oversub.instantReplacementUntil = 0, c.now+oversubscribeInterval
	c.recheckEntitlement()
}

// updateBusyOffer leaves an offer without free cores (allCoresBusy) at a peer that has invited this node, once all
// cores have been busy for busyOfferDelay. It withdraws the offer when a core is free, or when the invitation has
// expired and no tasks are held from the peer.
func (c *Core) updateBusyOffer(u *uplink) {
	if u.updateReclaimOffer(); u.invitedAt == 0 {
		return
	}
	full, at := c.cores > 0 && c.hasNoFreeCore(), c.lastFreeCoreStartAt()+busyOfferDelay
	over := c.now-u.invitedAt >= busyOfferTTL && u.holdsNothing()
	switch {
	case !full || over:
		if u.offer.busyTaskLimit > 0 {
			u.withdrawBusyOffer()
		}
		if over {
			u.invitedAt = 0
		}
	case u.offer.number != 0 || u.unstartedTasks() >= maxUnsolicitedTasks: // peers of the first release grant more than requested
	case c.now < at:
		c.wakeAt(at)
	case len(c.oversubscribableKinds()) > 0:
		c.placeBusyOffer(u, uint32(2*c.cores)) // one task to run on each core, and one to wait
	}
}

// placeBusyOffer leaves a standing allCoresBusy offer for the given number of tasks at one peer.
func (c *Core) placeBusyOffer(u *uplink, tasks uint32) {
	c.thief.lastOfferNumber++
	u.offer = ownOffer{number: c.thief.lastOfferNumber, standing: true, busyTaskLimit: tasks}
	if u.state == linkOpen {
		c.sendOffer(u)
	} else {
		c.wakeAt(max(c.now, u.redialAt))
	}
}

// buildBusyOffer returns the Offer message for an offer made by placeBusyOffer.
func (c *Core) buildBusyOffer(u *uplink) Offer {
	kinds := c.oversubscribableKinds()
	if len(u.reclaim.occupants) > 0 && u.reclaim.job.Spawns {
		kinds = c.cfg.Kinds // a spawned task may also wait for a brief call to end
	}
	return Offer{N: u.offer.number, Standing: true, Cores: allCoresBusy, Tasks: u.offer.busyTaskLimit, Time: unlimitedOfferTime, Occupants: u.reclaim.occupants,
		Memory: c.cfg.Memory, Kinds: kinds, Labels: c.cfg.Labels, Functions: c.functionHashes, Free: c.resourcesForOffer(u)}
}

// unlimitedOfferTime is an Offer.Time that means no limit, but is small enough not to overflow in sums.
const unlimitedOfferTime = 1 << 60 * time.Nanosecond

// oversubscribableKinds returns the kinds of tasks that could start by oversubscribing the cores.
func (c *machine) oversubscribableKinds() []task.Kind {
	if c.functionCores < c.resources[resCores].capacity || c.provider.sharesWorkers(JobID{}, &Terms{Kind: task.KindFunc}) {
		return c.cfg.Kinds
	}
	return slices.DeleteFunc(slices.Clone(c.cfg.Kinds), func(k task.Kind) bool { return k == task.KindFunc })
}

// withdrawBusyOffer withdraws the offer that placeBusyOffer has left. If that offer had replaced the standing offer at
// a lifeline, withdrawBusyOffer restores the standing offer.
func (u *uplink) withdrawBusyOffer() {
	if u.offer.sent {
		u.send(Withdraw{u.offer.number})
	}
	u.offer = ownOffer{}
	u.core.thief.restoreLifelineOffer(u.core, u)
}

// hasBusyOffer reports whether the peer's pending offer says that long tasks hold all its cores (allCoresBusy).
func (d *downlink) hasBusyOffer() bool { return len(d.offers) > 0 && d.offers[0].Cores == allCoresBusy }

// tasksForBusyPeer returns how many of the waiting tasks in src to grant to a peer that has no free core. Tasks qualify
// if their job is far below its share, or if they wait for this peer alone. Peers with free cores first get a little
// over two round trips to take them.
func (s *grantBuilder) tasksForBusyPeer(src *taskSource) uint64 {
	c, id, out, has := s.core, src.jobID(), uint64(0), uint64(0)
	for _, h := range s.link.holdsOf(id) {
		has += h.Len()
	}
	for k := range s.parts {
		if s.parts[k].Job == id {
			has += s.parts[k].Len()
		}
	}
	if n := s.reclaimGrantSize(src, has); n > 0 || src.canRunLocally && c.cores > 0 {
		return n
	}
	since := src.waitingSince
	if src.job != nil {
		out, since = src.job.outstanding, src.job.tasksLastAddedAt
	} else {
		for k := range src.held.slots {
			if q := &src.held.slots[k]; q.state == ClaimRunning || q.state == ClaimSub {
				out += q.Len()
			}
		}
	}
	if src.terms.Gang > 0 {
		out, has = 0, 0 // the offer already excludes the cores of the gang's members at the peer
	}
	// A task that failed to start somewhere may move even if other tasks of its job are running elsewhere.
	elsewhere := out > has && src.tried == nil
	if elsewhere || has >= uint64(s.offer.Tasks) {
		return 0
	}
	if at := since + 2*c.rttTo(s.link.peer) + toleratedLocalWait; c.now < at {
		c.serveOffersAt(at)
		return 0
	}
	return uint64(s.offer.Tasks) - has
}
