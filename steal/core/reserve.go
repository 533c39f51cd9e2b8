package core

import (
	"slices"

	"github.com/filchsched/filch/exec/task"
)

// This file reserves resources for tasks that need more than is free. Without reservations, a steady stream of one-core
// tasks would starve a two-core task.
//
// Each resource has at most one reservation, held by the tenant that found too little of the resource free on its turn.
// While memory or a named resource is short, its line decides which tenant that is (lines.go).
// A tenant acquires reservations in a fixed order, from the last resource in the list to the first (resources.go):
// named resources, memory, cores. It reserves the free amount of each, and moves on to the next only when it has
// enough. Two tasks therefore cannot deadlock, and a task that waits for a device or memory, perhaps for hours, keeps
// no core idle. A reservation of cores lasts no longer than the tasks that are already running, because tasks that
// start meanwhile cannot use reserved cores. There is no backfilling based on run time estimates.
//
// A task that may have crashed a node (a suspect) and has found room must wait for its home node to record the start.
// Its resources are reserved meanwhile, and other tasks may use the rest.
//
// A task that needs more cores than the machine has reserves all of them. Children of local jobs (blocked.go) start
// before all other local work, even work with a reservation. A reservation ends when its tenant has no task that could
// start, because the task was stolen, cancelled or paused, or its lease has expired.
//
// Package exec reserves its workers in the same way for tasks that are passed to it directly.

// reserve reserves the resources for a tenant's next task, in order. It stops after the first resource of which too
// little is free, or at a resource that another tenant has reserved. If first is not empty, only the reservations of
// the tenants in first are respected, and any other reservation is taken over.
func (c *machine) reserve(x *tenant, first ...*tenant) {
	if !c.hasStartableTask(x) {
		return
	}
	x.hasCoreTurn = true
	if !x.mayReserve() || x.isBehindWideTask {
		return
	}
	c.releaseReservations(x)
	x.beforeReserve()
	t := x.terms
	for k := c.lastResourceIndex(t); k >= resCores; k-- {
		if c.resourceNeed(t, k) == 0 {
			continue
		}
		if kept := c.resources[k].reservedFor; kept != nil && (first == nil || slices.Contains(first, kept)) {
			return
		}
		c.resources[k].reservedFor = x
		if c.lackingResource(t, max(1, x.pendingStartAsks()), k) == k && !t.Child {
			return
		}
	}
}

// reserveForOwedTask moves the reservation of cores from a job that is running to a wide task that is owed its first
// run. A stream of tasks that always leaves a core over would otherwise keep the reservation for as long as the tree
// favours it, and nothing oversubscribes a machine with a free core.
func (c *machine) reserveForOwedTask() {
	keeper := c.resources[resCores].reservedFor
	if keeper == nil || c.now < c.owedCheckAt || keeper.isStartPromised() || keeper.terms.Gang > 0 || c.runCountOfJob(keeper.jobID) == 0 {
		return
	}
	c.owedCheckAt = c.now + oversubscribeInterval
	c.provider.visitWaitingTenants(func(x *tenant) (tried bool) {
		isCandidate := c.hasReservedCores(keeper) && c.coresOf(x.terms) > task.One && c.runCountOfJob(x.jobID) == 0
		if !isCandidate || x.isBehindWideTask || c.lackingResource(x.terms, 1, resMemory) != noShortage || !c.isOwedRun(x) {
			return false
		}
		c.releaseReservations(keeper)
		c.reserve(x)
		return true
	})
}

// isStartPromised reports whether the tenant's reservations must not go to a tenant that is further below its share.
func (x *tenant) isStartPromised() bool {
	return x.hasPreempted || x.pendingStartAsks() > 0 || x.terms.Child || x.priorityTaskCount > 0
}

// tryReserveAll gives a tenant either all the reservations that its task needs or none, and reports whether it has
// them.
func (c *machine) tryReserveAll(x *tenant) bool {
	t := x.terms
	for k := c.lastResourceIndex(t); k >= resCores; k-- {
		if kept := c.resources[k].reservedFor; kept != nil && kept != x && c.resourceNeed(t, k) > 0 {
			return false
		}
	}
	for k := c.lastResourceIndex(t); k >= resCores; k-- {
		if c.resourceNeed(t, k) > 0 {
			c.resources[k].reservedFor = x
		}
	}
	return true
}

// releaseReservations ends the reservations of a tenant.
func (c *machine) releaseReservations(x *tenant) {
	for k := range c.resources {
		if c.resources[k].reservedFor == x {
			c.resources[k].reservedFor = nil
		}
	}
}

// hasReservation reports whether a tenant has a reservation.
func (c *machine) hasReservation(x *tenant) bool {
	return slices.ContainsFunc(c.resources, func(r resource) bool { return r.reservedFor == x })
}

// reservingTenants returns the tenants that have reservations, beginning with the tenant that has reserved cores.
func (c *machine) reservingTenants() (all []*tenant) {
	for k := range c.resources {
		if x := c.resources[k].reservedFor; x != nil && !slices.Contains(all, x) {
			all = append(all, x)
		}
	}
	return all
}

// startReserved starts the tasks that have reservations, if enough resources are free now.
func (c *machine) startReserved() {
	for _, x := range c.reservingTenants() {
		hasTurn := x.hasCoreTurn || x.pendingStartAsks() > 0 || c.hasReservedCores(x)
		if !hasTurn || !c.hasReservation(x) {
			continue // being first in a line does not put a task ahead of those that only need cores
		}
		for c.coresInUse() < c.resources[resCores].capacity && c.startChildFirst(x) {
		}
		x.leaf.SetWant(true)
		if x.pendingStartAsks() > 0 && !x.hasAllowedSuspect() {
			// The reservation is for tasks that await permission to start; the job's other tasks wait for their turn.
			continue
		}
		if started, _ := c.startNextTask(x); !started {
			c.reserve(x) // the tenant may have enough of one resource now, and can move on to the next
		} else if x.pendingStartAsks() == 0 {
			c.releaseReservations(x)
		}
		if c.linesChanged {
			return
		}
	}
}

// releaseStaleReservations releases the reservations of tenants that have no task to start any more, and the cores that
// are reserved for a task which lacks another resource again. It reports whether it released anything.
func (c *machine) releaseStaleReservations() (ended bool) {
	for _, x := range c.reservingTenants() {
		if !c.hasStartableTask(x) || !x.mayReserve() && c.hasReservedCores(x) {
			c.releaseReservations(x)
			x.hasPreempted = false
			ended = true
		}
	}
	// Spawned tasks (children) may take resources that are reserved for other tenants, so a task can lack memory or a
	// device again after its reservation has reached the cores. A child itself keeps the cores while it waits for a
	// resource that its parent holds.
	if x := c.resources[resCores].reservedFor; x != nil && !x.terms.Child && c.lackingResource(x.terms, max(1, x.pendingStartAsks()), resCores+1) != noShortage {
		c.reserve(x) // this stops at the lacking resource, before it reserves cores
		ended = true
	}
	return ended
}

// reservedAmount returns how much of resource k is reserved, whether or not that amount is free yet.
func (c *machine) reservedAmount(k int) task.Amount {
	x := c.resources[k].reservedFor
	if x == nil {
		return 0
	}
	t, n := x.terms, max(1, x.pendingStartAsks())
	if k == resCores && t.Child && c.lackingResource(t, n, resCores+1) != noShortage {
		return c.resources[k].capacity // the parent of the spawned task may hold the resource that the task lacks
	}
	return c.resourceNeed(t, k) * task.Amount(n)
}

// reserveForSuspect reserves the resources for one more of a job's tasks that may have crashed a node (suspects), and
// reports whether they are available. The suspect must be able to start as soon as its home node has recorded the
// start, because the home node charges every recorded suspect if this node is lost.
func (c *machine) reserveForSuspect(x *tenant) bool {
	if !c.hasRoomBesideSuspects(x) {
		return false
	}
	if x.pendingStartAsks() > 0 && slices.ContainsFunc(c.tenants.setAside, func(o *tenant) bool { return !c.fits(o.terms) && c.hasStartableTask(o) }) {
		return false // an earlier tenant needs more, and reserves it once the tasks that await permission have started
	}
	return c.tryReserveAll(x)
}

// hasRoomBesideSuspects reports whether there is room for one more task of a job in addition to its tasks that await
// the home node's permission to start (StartOK).
func (c *machine) hasRoomBesideSuspects(x *tenant) bool {
	return x.pendingStartAsks() == 0 || c.lackingResource(x.terms, x.pendingStartAsks()+1, resCores) == noShortage
}

// allFreeCoresReserved reports whether every core that is or becomes free is reserved.
func (c *machine) allFreeCoresReserved() bool {
	n := c.reservedAmount(resCores)
	return n > 0 && c.coresInUse()+n >= c.resources[resCores].capacity
}

// blockingReserver returns the tenant that has reserved a resource that the task lacks. It returns nil if there is
// none, or if the task would not fit even without the reservation.
func (c *machine) blockingReserver(t *Terms) *tenant {
	k := c.lackingResource(t, 1, resCores)
	if k == noShortage {
		return nil
	}
	x := c.resources[k].reservedFor
	if x == nil || x.terms == t || c.resourceNeed(t, k) > c.availableAmount(t, k)+c.reservedAmount(k) {
		return nil
	}
	return x
}

// hasStartableTask reports whether a tenant has a task that could start if there were room. For tasks that need the
// home node's permission, see heldWork.isReadyToStart.
func (c *machine) hasStartableTask(x *tenant) bool {
	if x.leaf.Capped() != nil || c.waitsForMemory(x.terms) || !x.isReadyToStart() || c.blockingScheduledTenant(x.terms) != nil {
		return false
	}
	return true
}
