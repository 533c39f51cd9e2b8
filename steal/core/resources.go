package core

import (
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file accounts for the resources that runs hold on this node: cores, memory and named resources (Config.Has). All
// of them are in one list, and one loop over it decides whether a task fits. Memory is in bytes, and all other amounts
// are in thousandths.
//
// Some resources are devices, which have indices. This package only counts them, in whole units. A command gets its
// indices when it starts, through locks that all processes on the machine share (proc.Grant). Choosing indices in this
// package was rejected, because another node on the machine, or a command that is slow to exit, may have the index.
//
// A spawned task (blocked.go) may use the resources of its waiting parent: when all started tasks are blocked, it
// starts regardless of the resources that they hold.

// A resource is the capacity and usage of one resource on this node.
type resource struct {
	name        string
	capacity    task.Amount
	used        task.Amount
	reservedFor *tenant // the tenant that has reserved the resource, or nil (reserve.go)
	indivisible bool    // the resource consists of devices, which cannot be split

	warnedOverCommit bool // the warning that the tenants' minimums exceed the capacity has been given
}

// Indices into machine.resources. Named resources begin at resFirstNamed. Reservations are acquired from last to first.
const (
	resCores = iota
	resMemory
	resFirstNamed
)

// unlimitedAmount is the capacity used when memory has no limit. It is small enough not to overflow in sums.
const unlimitedAmount = 1 << 62

// initResources builds the list of resources from the configuration.
func (c *machine) initResources() {
	memory := task.Amount(c.cfg.Memory)
	if memory <= 0 {
		memory = unlimitedAmount
	}
	c.resources = []resource{{name: task.Cores}, {name: task.Memory, capacity: memory}}
	c.cores, c.resources[resCores].capacity = c.cfg.Cores, task.Count(c.cfg.Cores)
	for _, s := range c.cfg.Has {
		if task.IsClusterWide(s.Name) {
			continue // cluster-wide resources are counted in clusterresources.go
		}
		c.resources = append(c.resources, resource{name: s.Name, capacity: s.Amount, indivisible: s.Indices != nil})
	}
	if c.cfg.GPUsMayAppear && !c.isListed(task.GPU) { // lines and runs refer to resources by their position
		c.resources = append(c.resources, resource{name: task.GPU, indivisible: true})
	}
	slices.SortStableFunc(c.resources[resFirstNamed:], func(a, b resource) int { return strings.Compare(a.name, b.name) })
}

// isListed reports whether Config.Has mentions a resource.
func (c *machine) isListed(name string) bool {
	return slices.ContainsFunc(c.cfg.Has, func(s task.Supply) bool { return s.Name == name })
}

// resupply changes the amounts of the named resources.
func (c *machine) resupply(has []task.Supply) {
	c.cfg.Has, c.namedResourceFreed = has, true
	for k := resFirstNamed; k < len(c.resources); k++ {
		r := &c.resources[k]
		r.capacity = 0
		if i := slices.IndexFunc(has, func(s task.Supply) bool { return s.Name == r.name }); i >= 0 {
			r.capacity = has[i].Amount
		}
	}
	c.updateTreeCapacity()
}

// resize changes the number of cores.
func (c *machine) resize(cores int) {
	c.cores, c.resources[resCores].capacity = cores, task.Count(cores)
	c.updateTreeCapacity()
}

// resourceNeed returns how much of resource k a task holds on this machine. A task that needs more cores than the
// machine has gets all of them. Functions use whole cores, because the engine's workers do.
func (c *machine) resourceNeed(t *Terms, k int) task.Amount {
	switch k {
	case resCores:
		return c.coresOf(t)
	case resMemory:
		return task.Amount(max(0, t.Needs.Memory)) // negative values from peers count as 0
	}
	n := t.Needs.Of(c.resources[k].name)
	if c.resources[k].indivisible {
		n = task.Count(n.Ceil())
	}
	return n
}

// coresOf returns the cores that a task takes on this machine.
func (c *machine) coresOf(t *Terms) task.Amount {
	return min(t.taskCores(), task.Count(max(1, c.cores)))
}

// taskCores returns the cores that a task takes on a machine that has enough.
func (t *Terms) taskCores() task.Amount {
	n := t.Needs.CoresOrOne()
	if t.Kind == task.KindFunc {
		n = task.Count(n.Ceil())
	}
	return n
}

// lastResourceIndex returns the index of the last resource that a task may need.
func (c *machine) lastResourceIndex(t *Terms) int {
	if len(t.Needs.Named) == 0 {
		return resMemory
	}
	return len(c.resources) - 1
}

// availableAmount returns how much of resource k a task may take now: the free amount, minus reservations for other
// tenants.
func (c *machine) availableAmount(t *Terms, k int) task.Amount {
	r := &c.resources[k]
	left := r.capacity - r.used
	if k == resCores {
		left = c.coreLimit() - c.coresInUse()
	}
	if r.reservedFor != nil && r.reservedFor.terms != t && !t.Child {
		left -= c.reservedAmount(k)
	}
	if !t.Child {
		beside, _ := c.roomBesideScheduled(t, k)
		left = min(left, beside)
	}
	return left
}

// noShortage is the result of lackingResource when no resource is lacking.
const noShortage = -1

// lackingResource returns the first resource that is insufficient for n tasks with these terms, or noShortage. It
// checks in reservation order, from the last resource down to downTo.
func (c *machine) lackingResource(t *Terms, n, downTo int) int {
	if t.Child && c.coresInUse() == 0 {
		return noShortage
	}
	for k := c.lastResourceIndex(t); k >= downTo; k-- {
		if need := c.resourceNeed(t, k); need > 0 && need*task.Amount(n) > c.availableAmount(t, k) {
			return k
		}
	}
	return noShortage
}

// fits reports whether a task could start now.
func (c *machine) fits(t *Terms) bool {
	return (!c.tooManyBlockedRuns() || t.Child) && !c.waitsForMemory(t) && c.lackingResource(t, 1, resCores) == noShortage
}

// needsOnlyCores reports whether a task needs only cores to start: its named resources are free, memory is not short,
// and no scheduled job has reserved its room. Otherwise the task would not take a core that becomes free.
func (c *machine) needsOnlyCores(t *Terms) bool {
	return !c.waitsForMemory(t) && c.blockingScheduledTenant(t) == nil && (len(t.Needs.Named) == 0 || c.lackingResource(t, 1, resFirstNamed) == noShortage)
}

// capacityShortfall returns the reason why a task needs more than this machine has in total, or cause.None if it does
// not. The number of cores is never an obstacle.
func (c *machine) capacityShortfall(t *Terms) cause.Cause {
	if c.resourceNeed(t, resMemory) > c.resources[resMemory].capacity {
		return tooLittleMemory
	}
	if name := t.Needs.Lacking(c.cfg.Has); name != "" {
		return cause.NotEnough.About(name)
	}
	return cause.None
}

// allocateResources allocates a starting task's resources other than cores.
func (c *machine) allocateResources(r *activeRun, t *Terms) {
	c.chargeLines(r.tenant, 1)
	for k := c.lastResourceIndex(t); k > resCores; k-- {
		if need := c.resourceNeed(t, k); need > 0 {
			c.resources[k].used += need
			r.resources = append(r.resources, resourceUse{k, need})
		}
	}
}

// A resourceUse is the amount of one resource, other than cores, that a started task holds.
type resourceUse struct {
	resourceIndex int
	amount        task.Amount
}

// releaseResources releases the resources that allocateResources has allocated.
func (c *machine) releaseResources(r *activeRun) {
	c.chargeLines(r.tenant, -1)
	for _, h := range r.resources {
		c.resources[h.resourceIndex].used -= h.amount
		c.namedResourceFreed = c.namedResourceFreed || h.resourceIndex >= resFirstNamed || c.cfg.Memory > 0
	}
}

// freeNamedResources returns the free amount of each named resource, for Offer.Free.
func (c *machine) freeNamedResources() (free []task.Need) {
	for k := resFirstNamed; k < len(c.resources); k++ {
		if name := c.resources[k].name; c.isListed(name) {
			free = append(free, task.Need{Name: name, Amount: c.offeredAmount(k)})
		}
	}
	return free
}

// offeredAmount returns how much of resource k is neither in use, nor reserved, nor above the ceilings for peers.
func (c *machine) offeredAmount(k int) task.Amount {
	return max(0, min(c.allowedForPeers(k), c.resources[k].capacity-c.resources[k].used-c.reservedAmount(k)))
}
