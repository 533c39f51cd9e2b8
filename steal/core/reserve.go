package core

import (
	"slices"

	"github.com/filchsched/filch/exec/task"
)

// This file reserves resources for tasks that need more than is free. Without reservations, a steady stream of one-core
// tasks would starve a two-core task.
//
// Each resource has at most one reservation, held by the tenant that found too little of the resource free on its turn.
// A tenant acquires reservations in a fixed order, from the last resource in the list to the first (stock.go): named
// resources, memory, cores. It reserves the free amount of each, and moves on to the next only when it has enough. Two
// tasks therefore cannot deadlock, and a task that waits for a device or memory, perhaps for hours, keeps no core idle.
// A reservation of cores lasts no longer than the tasks that are already running, because tasks that start meanwhile
// cannot use reserved cores. There is no backfilling based on run time estimates.
//
// A suspect that has found room must wait for its home node to record the start. Its resources are reserved meanwhile,
// and other tasks may use the rest.
//
// A task that needs more cores than the machine has reserves all of them. Children of local jobs (slack.go) start
// before all other local work, even work with a reservation. A reservation ends when its tenant has no task that could
// start, because the task was stolen, cancelled or paused, or its lease has expired.
//
// Package exec reserves its workers in the same way for tasks that are passed to it directly.

// reserve reserves the resources for a tenant's next task, in order. It stops after the first resource of which too
// little is free, or at a resource that another tenant has reserved. If first is not empty, only the reservations of
// the tenants in first are respected, and any other reservation is taken over.
func (c *machine) reserve(x *tenant, first ...*tenant) {
	if !c.wantsRoom(x) {
		return
	}
	c.release(x)
	x.reserved()
	t := x.terms
	for k := c.last(t); k >= ofCores; k-- {
		if c.need(t, k) == 0 {
			continue
		}
		if kept := c.stock[k].kept; kept != nil && (first == nil || slices.Contains(first, kept)) {
			return
		}
		c.stock[k].kept = x
		if c.short(t, max(1, x.asked()), k) == k && !t.Child {
			return
		}
	}
}

// give gives a tenant either all the reservations that its task needs or none, and reports whether it has them.
func (c *machine) give(x *tenant) bool {
	t := x.terms
	for k := c.last(t); k >= ofCores; k-- {
		if kept := c.stock[k].kept; kept != nil && kept != x && c.need(t, k) > 0 {
			return false
		}
	}
	for k := c.last(t); k >= ofCores; k-- {
		if c.need(t, k) > 0 {
			c.stock[k].kept = x
		}
	}
	return true
}

// release ends the reservations of a tenant.
func (c *machine) release(x *tenant) {
	for k := range c.stock {
		if c.stock[k].kept == x {
			c.stock[k].kept = nil
		}
	}
}

// reserves reports whether a tenant has a reservation.
func (c *machine) reserves(x *tenant) bool {
	return slices.ContainsFunc(c.stock, func(r resource) bool { return r.kept == x })
}

// reservers returns the tenants that have reservations, beginning with the tenant that has reserved cores.
func (c *machine) reservers() (all []*tenant) {
	for k := range c.stock {
		if x := c.stock[k].kept; x != nil && !slices.Contains(all, x) {
			all = append(all, x)
		}
	}
	return all
}

// startReserved starts the tasks that have reservations, if enough resources are free now.
func (c *machine) startReserved() {
	for _, x := range c.reservers() {
		for c.inUse() < c.stock[ofCores].has && c.childFirst(x) {
		}
		x.leaf.SetWant(true)
		if x.asked() > 0 && !x.answered() {
			continue // the reservation is for the suspects; the job's other tasks wait for their normal turn
		}
		if started, _ := c.startOf(x); !started {
			c.reserve(x) // it may have enough of one resource now, and can move on to the next
		} else if x.asked() == 0 {
			c.release(x)
		}
	}
}

// endReservation releases the reservations of tenants that have no task to start any more, and the cores that are
// reserved for a task which lacks another resource again. It reports whether it released anything.
func (c *machine) endReservation() (ended bool) {
	for _, x := range c.reservers() {
		if !c.wantsRoom(x) {
			c.release(x)
			ended = true
		}
	}
	// Children may take resources that are reserved for other tenants, so a task can lack memory or a device again
	// after its reservation has reached the cores. A child itself keeps the cores while it waits for a resource that
	// its parent holds.
	if x := c.stock[ofCores].kept; x != nil && !x.terms.Child && c.short(x.terms, max(1, x.asked()), ofCores+1) != enough {
		c.reserve(x) // stops at the lacking resource, before it reaches the cores
		ended = true
	}
	return ended
}

// keptOf returns how much of resource k is reserved, whether or not that amount is free yet.
func (c *machine) keptOf(k int) task.Amount {
	x := c.stock[k].kept
	if x == nil {
		return 0
	}
	t, n := x.terms, max(1, x.asked())
	if k == ofCores && t.Child && c.short(t, n, ofCores+1) != enough {
		return c.stock[k].has // the child's parent may hold the resource that it lacks
	}
	return c.need(t, k) * task.Amount(n)
}

// keep reserves the resources for one more suspect of a job, and reports whether they are available. The suspect must
// be able to start as soon as its home node has recorded the start, because the home node charges every recorded
// suspect if this node is lost.
func (c *machine) keep(x *tenant) bool {
	if !c.besideAsked(x) {
		return false
	}
	if x.asked() > 0 && slices.ContainsFunc(c.tenants.aside, func(o *tenant) bool { return !c.fits(o.terms) && c.wantsRoom(o) }) {
		return false // an earlier tenant needs more, and reserves it once the pending suspects have started
	}
	return c.give(x)
}

// besideAsked reports whether there is room for one more task of a job in addition to its suspects that await StartOK.
func (c *machine) besideAsked(x *tenant) bool {
	return x.asked() == 0 || c.short(x.terms, x.asked()+1, ofCores) == enough
}

// collects reports whether every core that is or becomes free is reserved.
func (c *machine) collects() bool {
	n := c.keptOf(ofCores)
	return n > 0 && c.inUse()+n >= c.stock[ofCores].has
}

// reservedBy returns the tenant that has reserved a resource that the task lacks. It returns nil if there is none, or
// if the task would not fit even without the reservation.
func (c *machine) reservedBy(t *Terms) *tenant {
	k := c.short(t, 1, ofCores)
	if k == enough {
		return nil
	}
	x := c.stock[k].kept
	if x == nil || x.terms == t || c.need(t, k) > c.spareOf(t, k)+c.keptOf(k) {
		return nil
	}
	return x
}

// wantsRoom reports whether a tenant has a task that could start if there were room. For suspects, see heldWork.ready.
func (c *machine) wantsRoom(x *tenant) bool {
	if x.leaf.Capped() != nil || c.waitsForMemory(x.terms) || !x.ready() || c.waitsForTimed(x.terms) != nil {
		return false
	}
	return true
}
