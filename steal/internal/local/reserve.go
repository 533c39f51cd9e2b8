package local

import (
	"slices"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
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
func (m *Machine) reserve(x *Tenant, first ...*Tenant) {
	if !m.hasStartableTask(x) {
		return
	}
	x.hasCoreTurn = true
	if !x.MayReserve() || x.isBehindWideTask {
		return
	}
	m.ReleaseReservations(x)
	if first != nil || !m.isStuck(x) {
		x.BeforeReserve()
	}
	t := x.terms
	for k := m.lastResourceIndex(t); k >= ResCores; k-- {
		if m.resourceNeed(t, k) == 0 {
			continue
		}
		if kept := m.resources[k].reservedFor; kept != nil && (first == nil || slices.Contains(first, kept)) {
			return
		}
		m.resources[k].reservedFor = x
		if m.lackingResource(t, max(1, x.PendingStartAsks()), k) == k && !t.Child {
			return
		}
	}
}

// reserveForOwedTask moves the reservation of cores from a job that is running to a wide task that is owed its first
// run. A stream of tasks that always leaves a core over would otherwise keep the reservation for as long as the tree
// favours it, and nothing oversubscribes a machine with a free core.
func (m *Machine) reserveForOwedTask() {
	keeper := m.resources[ResCores].reservedFor
	if keeper == nil || m.Now < m.owedCheckAt || keeper.isStartPromised() || keeper.terms.Gang > 0 || m.runCountOfJob(keeper.jobID) == 0 {
		return
	}
	m.owedCheckAt = m.Now + OversubscribeInterval
	m.provider.VisitWaitingTenants(func(x *Tenant) (tried bool) {
		isCandidate := m.HasReservedCores(keeper) && m.CoresOf(x.terms) > task.One && m.runCountOfJob(x.jobID) == 0
		if !isCandidate || x.isBehindWideTask || m.lackingResource(x.terms, 1, ResMemory) != noShortage || !m.IsOwedRun(x) {
			return false
		}
		m.ReleaseReservations(keeper)
		m.reserve(x)
		return true
	})
}

// isStartPromised reports whether the tenant's reservations must not go to a tenant that is further below its share.
func (x *Tenant) isStartPromised() bool {
	return x.hasPreempted || x.PendingStartAsks() > 0 || x.terms.Child || x.priorityTaskCount > 0
}

// tryReserveAll gives a tenant either all the reservations that its task needs or none, and reports whether it has
// them.
func (m *Machine) tryReserveAll(x *Tenant) bool {
	t := x.terms
	for k := m.lastResourceIndex(t); k >= ResCores; k-- {
		if kept := m.resources[k].reservedFor; kept != nil && kept != x && m.resourceNeed(t, k) > 0 {
			return false
		}
	}
	for k := m.lastResourceIndex(t); k >= ResCores; k-- {
		if m.resourceNeed(t, k) > 0 {
			m.resources[k].reservedFor = x
		}
	}
	return true
}

// ReleaseReservations ends the reservations of a tenant.
func (m *Machine) ReleaseReservations(x *Tenant) {
	for k := range m.resources {
		if m.resources[k].reservedFor == x {
			m.resources[k].reservedFor = nil
		}
	}
}

// HasReservation reports whether a tenant has a reservation.
func (m *Machine) HasReservation(x *Tenant) bool {
	return slices.ContainsFunc(m.resources, func(r resource) bool { return r.reservedFor == x })
}

// reservingTenants returns the tenants that have reservations, beginning with the tenant that has reserved cores.
func (m *Machine) reservingTenants() (all []*Tenant) {
	for k := range m.resources {
		if x := m.resources[k].reservedFor; x != nil && !slices.Contains(all, x) {
			all = append(all, x)
		}
	}
	return all
}

// startReserved starts the tasks that have reservations, if enough resources are free now.
func (m *Machine) startReserved() {
	for _, x := range m.reservingTenants() {
		hasTurn := x.hasCoreTurn || x.PendingStartAsks() > 0 || m.HasReservedCores(x)
		if !hasTurn || !m.HasReservation(x) {
			continue // being first in a line does not put a task ahead of those that only need cores
		}
		for m.coresInUse() < m.resources[ResCores].capacity && m.startChildFirst(x) {
		}
		x.leaf.SetWant(true)
		if x.PendingStartAsks() > 0 && !x.HasAllowedSuspect() {
			// The reservation is for tasks that await permission to start; the job's other tasks wait for their turn.
			continue
		}
		if started, _ := m.StartNextTask(x); !started {
			m.reserve(x) // the tenant may have enough of one resource now, and can move on to the next
		} else if x.PendingStartAsks() == 0 {
			m.ReleaseReservations(x)
		}
		if m.linesChanged {
			return
		}
	}
}

// ReleaseStaleReservations releases the reservations of tenants that have no task to start any more, and the cores that
// are reserved for a task which lacks another resource again. It reports whether it released anything.
func (m *Machine) ReleaseStaleReservations() (ended bool) {
	for _, x := range m.reservingTenants() {
		if !m.hasStartableTask(x) || !x.MayReserve() && m.HasReservedCores(x) {
			m.ReleaseReservations(x)
			x.hasPreempted = false
			ended = true
		}
	}
	// Spawned tasks (children) may take resources that are reserved for other tenants, so a task can lack memory or a
	// device again after its reservation has reached the cores. A child itself keeps the cores while it waits for a
	// resource that its parent holds.
	if x := m.resources[ResCores].reservedFor; x != nil && !x.terms.Child && m.lackingResource(x.terms, max(1, x.PendingStartAsks()), ResCores+1) != noShortage {
		m.reserve(x) // this stops at the lacking resource, before it reserves cores
		ended = true
	}
	return ended
}

// reservedAmount returns how much of resource k is reserved, whether or not that amount is free yet.
func (m *Machine) reservedAmount(k int) task.Amount {
	x := m.resources[k].reservedFor
	if x == nil {
		return 0
	}
	t, n := x.terms, max(1, x.PendingStartAsks())
	if k == ResCores && t.Child && m.lackingResource(t, n, ResCores+1) != noShortage {
		return m.resources[k].capacity // the parent of the spawned task may hold the resource that the task lacks
	}
	return m.resourceNeed(t, k) * task.Amount(n)
}

// ReserveForSuspect reserves the resources for one more of a job's tasks that may have crashed a node (suspects), and
// reports whether they are available. The suspect must be able to start as soon as its home node has recorded the
// start, because the home node charges every recorded suspect if this node is lost.
func (m *Machine) ReserveForSuspect(x *Tenant) bool {
	if !m.HasRoomBesideSuspects(x) {
		return false
	}
	needsMore := func(o *Tenant) bool { return !m.Fits(o.terms) && m.hasStartableTask(o) }
	cohortNeedsMore := func(g *Cohort) bool { return len(g.asleep) > 0 && needsMore(g.asleep[0]) }
	if x.PendingStartAsks() > 0 && (slices.ContainsFunc(m.tenants.setAside, needsMore) || slices.ContainsFunc(m.tenants.cohorts, cohortNeedsMore)) {
		return false // an earlier tenant needs more, and reserves it once the tasks that await permission have started
	}
	return m.tryReserveAll(x)
}

// HasRoomBesideSuspects reports whether there is room for one more task of a job in addition to its tasks that await
// the home node's permission to start (StartOK).
func (m *Machine) HasRoomBesideSuspects(x *Tenant) bool {
	return x.PendingStartAsks() == 0 || m.lackingResource(x.terms, x.PendingStartAsks()+1, ResCores) == noShortage
}

// AllFreeCoresReserved reports whether every core that is or becomes free is reserved.
func (m *Machine) AllFreeCoresReserved() bool {
	n := m.reservedAmount(ResCores)
	return n > 0 && m.coresInUse()+n >= m.resources[ResCores].capacity
}

// blockingReserver returns the tenant that has reserved a resource that the task lacks. It returns nil if there is
// none, or if the task would not fit even without the reservation.
func (m *Machine) blockingReserver(t *proto.Terms) *Tenant {
	k := m.lackingResource(t, 1, ResCores)
	if k == noShortage {
		return nil
	}
	x := m.resources[k].reservedFor
	if x == nil || x.terms == t || m.resourceNeed(t, k) > m.availableAmount(t, k)+m.reservedAmount(k) {
		return nil
	}
	return x
}

// hasStartableTask reports whether a tenant has a task that could start if there were room. For tasks that need the
// home node's permission, see TenantWork.IsReadyToStart.
func (m *Machine) hasStartableTask(x *Tenant) bool {
	if m.IsHeldBack(x) {
		return false
	}
	if x.leaf.Capped() != nil || m.waitsForMemory(x.terms) || !x.IsReadyToStart() || m.BlockingScheduledTenant(x.terms) != nil {
		return false
	}
	return true
}

// AssertReservations asserts that resources are reserved only for tasks that could start, and that no core is kept idle
// for a task that waits for another resource.
func (m *Machine) AssertReservations() {
	for k := range m.resources {
		r := &m.resources[k]
		proto.Assertf(r.used >= 0, "room: %d of %s are in use", r.used, r.name)
		proto.Assertf(r.reservedFor == nil || m.hasStartableTask(r.reservedFor), "reserved: %s is kept for what cannot start", r.name)
		if x := m.resources[ResCores].reservedFor; k != ResCores && x != nil && m.reservedAmount(ResCores) > 0 && !x.terms.Child {
			need := m.resourceNeed(x.terms, k)
			proto.Assertf(need == 0 || need <= r.capacity-r.used, "idle: cores are kept for a task that waits for %s", r.name)
		}
	}
}
