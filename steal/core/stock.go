package core

import (
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
)

// This file accounts for the resources that runs hold on this node: cores, memory and named resources (Config.Has). All
// of them are in one list, and one loop over it decides whether a task fits. Memory is in bytes, and all other amounts
// are in thousandths.
//
// Some resources are devices, which have indices. This package only counts them, in whole units. A command gets its
// indices when it starts, through locks that all processes on the machine share (proc.Grant). Choosing indices in this
// package was rejected, because another node on the machine, or a command that is slow to exit, may have the index.
//
// A child (slack.go) may use the resources of its waiting parent: when all runs are blocked, it starts regardless of
// the resources that they hold.

// A resource is the capacity and usage of one resource on this node.
type resource struct {
	name  string
	has   task.Amount
	used  task.Amount
	kept  *tenant // the tenant that has reserved it, or nil (reserve.go)
	whole bool    // it consists of devices, which cannot be split

	scaled bool // the warning that the tenants' minimums exceed it has been given
}

// Indices into machine.stock. Named resources begin at ofNamed. Reservations are acquired from last to first.
const (
	ofCores = iota
	ofMemory
	ofNamed
)

// unlimited is the capacity used when memory has no limit. It is small enough not to overflow in sums.
const unlimited = 1 << 62

// equip builds the list of resources from the configuration.
func (c *machine) equip() {
	memory := task.Amount(c.cfg.Memory)
	if memory <= 0 {
		memory = unlimited
	}
	c.stock = []resource{{name: task.Cores}, {name: task.Memory, has: memory}}
	c.cores, c.stock[ofCores].has = c.cfg.Cores, task.Count(c.cfg.Cores)
	for _, s := range c.cfg.Has {
		if task.IsClusterWide(s.Name) {
			continue // counted in pool.go
		}
		c.stock = append(c.stock, resource{name: s.Name, has: s.Amount, whole: s.Indices != nil})
	}
	slices.SortStableFunc(c.stock[ofNamed:], func(a, b resource) int { return strings.Compare(a.name, b.name) })
}

// resize changes the number of cores.
func (c *machine) resize(cores int) {
	c.cores, c.stock[ofCores].has = cores, task.Count(cores)
	c.setCapacity()
}

// need returns how much of resource k a task holds on this machine. A task that needs more cores than the machine has
// gets all of them. Functions use whole cores, because the engine's workers do.
func (c *machine) need(t *Terms, k int) task.Amount {
	switch k {
	case ofCores:
		return c.coresOf(t)
	case ofMemory:
		return task.Amount(max(0, t.Needs.Memory)) // negative values from peers count as 0
	}
	n := t.Needs.Of(c.stock[k].name)
	if c.stock[k].whole {
		n = task.Count(n.Ceil())
	}
	return n
}

// coresOf returns the cores that a task takes on this machine.
func (c *machine) coresOf(t *Terms) task.Amount {
	return min(t.cores(), task.Count(max(1, c.cores)))
}

// cores returns the cores that a task takes on a machine that has enough.
func (t *Terms) cores() task.Amount {
	n := t.Needs.CoresOrOne()
	if t.Kind == task.KindFunc {
		n = task.Count(n.Ceil())
	}
	return n
}

// last returns the index of the last resource that a task may need.
func (c *machine) last(t *Terms) int {
	if len(t.Needs.Named) == 0 {
		return ofMemory
	}
	return len(c.stock) - 1
}

// spareOf returns how much of resource k a task may take now: the free amount, minus reservations for other tenants.
func (c *machine) spareOf(t *Terms, k int) task.Amount {
	r := &c.stock[k]
	left := r.has - r.used
	if k == ofCores {
		left = c.most() - c.inUse()
	}
	if r.kept != nil && r.kept.terms != t && !t.Child {
		left -= c.keptOf(k)
	}
	if !t.Child {
		beside, _ := c.besideTimed(t, k)
		left = min(left, beside)
	}
	return left
}

// enough is the result of short when no resource is lacking.
const enough = -1

// short returns the first resource that is insufficient for n tasks with these terms, or enough. It checks in
// reservation order, from the last resource down to downTo.
func (c *machine) short(t *Terms, n, downTo int) int {
	if t.Child && c.inUse() == 0 {
		return enough
	}
	for k := c.last(t); k >= downTo; k-- {
		if need := c.need(t, k); need > 0 && need*task.Amount(n) > c.spareOf(t, k) {
			return k
		}
	}
	return enough
}

// fits reports whether a task could start now.
func (c *machine) fits(t *Terms) bool {
	return (!c.overlent() || t.Child) && !c.waitsForMemory(t) && c.short(t, 1, ofCores) == enough
}

// equipped reports whether a task needs only cores to start: its named resources are free, memory is not short, and no
// scheduled job has reserved its room. Otherwise the task would not take a core that becomes free.
func (c *machine) equipped(t *Terms) bool {
	return !c.waitsForMemory(t) && c.waitsForTimed(t) == nil && (len(t.Needs.Named) == 0 || c.short(t, 1, ofNamed) == enough)
}

// lacks returns the reason why a task needs more than this machine has in total, or "" if it does not. The number of
// cores is never an obstacle.
func (c *machine) lacks(t *Terms) string {
	if c.need(t, ofMemory) > c.stock[ofMemory].has {
		return reasonMemory
	}
	return notEnough(t.Needs.Lacking(c.cfg.Has))
}

// notEnough returns the refusal reason for lacking a named resource, or "" if name is empty.
func notEnough(name string) string {
	if name == "" {
		return ""
	}
	return "not enough " + name
}

// hold allocates a run's resources other than cores.
func (c *machine) hold(r *running, t *Terms) {
	for k := c.last(t); k > ofCores; k-- {
		if need := c.need(t, k); need > 0 {
			c.stock[k].used += need
			r.holds = append(r.holds, holding{k, need})
		}
	}
}

// A holding is the amount of one resource, other than cores, that a run holds.
type holding struct {
	of     int
	amount task.Amount
}

// unhold releases the resources that hold has allocated.
func (c *machine) unhold(r *running) {
	for _, h := range r.holds {
		c.stock[h.of].used -= h.amount
		c.freed = c.freed || h.of >= ofNamed
	}
}

// freeNamed returns the free amount of each named resource, for Offer.Free.
func (c *machine) freeNamed() (free []task.Need) {
	for k := ofNamed; k < len(c.stock); k++ {
		r := &c.stock[k]
		free = append(free, task.Need{Name: r.name, Amount: max(0, r.has-r.used-c.keptOf(k))})
	}
	return free
}
