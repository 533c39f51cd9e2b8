package sim

import (
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file has the ceilings of tenants over the whole cluster, in worlds with tenants. Homes hear late of each other's use, and may exceed a ceiling together only by what
// they have not heard of.

// usagePropagationDelay is how long it takes until each home has heard of every other one.
const usagePropagationDelay = 8 * time.Second

// usageTTL is how long a node counts what a home has used that it does not hear of any more, as in gossip/core.
const usageTTL = time.Minute

// A heard use is what a node knows of another home.
type usageReport struct {
	uses       []core.Use
	receivedAt time.Duration
}

// receiveUsage has a node hear what most other homes use now.
func (n *node) receiveUsage() {
	w := n.w
	if len(w.shares) == 0 {
		return
	}
	if w.usageRand == nil { // random numbers of their own, so that the rest of a world stays the same
		w.usageRand = rand.New(rand.NewPCG(w.seed, 0x54))
	}
	if n.usageByHome == nil {
		n.usageByHome = make(map[*node]usageReport)
	}
	var list []core.HomeUse
	for _, o := range w.nodes {
		if o != n && o.alive && !o.frozen && !w.isBlocked(o, n) && w.usageRand.IntN(4) > 0 {
			n.usageByHome[o] = usageReport{o.core.Uses(), w.now}
		}
		if w.now-n.usageByHome[o].receivedAt >= usageTTL {
			delete(n.usageByHome, o)
		}
		for _, u := range n.usageByHome[o].uses {
			u.Idle += w.now - n.usageByHome[o].receivedAt
			list = append(list, core.HomeUse{Home: o.id, Use: u})
		}
	}
	n.step(core.UsedElsewhere{List: list})
}

// ceiling returns what a tenant may hold of a resource in all; negative: there is no ceiling. A world has one at most.
func (w *world) ceiling(tenant, of string) task.Amount {
	for _, s := range w.shares {
		for _, most := range s.Max {
			if s.Tenant == tenant && most.Name == of {
				return most.Amount
			}
		}
	}
	return -1
}

// ceilingKey returns the name of the world's ceiling in load news, or 0 if there is no ceiling.
func (w *world) ceilingKey() uint32 {
	for _, s := range w.shares {
		for _, most := range s.Max {
			h := fnv.New32a()
			h.Write([]byte(s.Tenant + "\x00" + most.Name))
			return h.Sum32()
		}
	}
	return 0
}

// ceilingUsage returns what a home holds under the world's ceiling.
func (n *node) ceilingUsage() (sum task.Amount) {
	if n.alive {
		for _, u := range n.core.Uses() {
			if u.Ceiling == n.w.ceilingKey() {
				sum += u.Held
			}
		}
	}
	return sum
}

// checkCeiling checks that no home takes more than a ceiling leaves it beside what the others have held for so long that it has heard of it.
func (c *checker) checkCeiling() {
	for _, s := range c.w.shares {
		for _, most := range s.Max {
			c.checkTenantCeiling(s.Tenant, most)
		}
	}
}

func (c *checker) checkTenantCeiling(tenant string, most task.Need) {
	for _, n := range c.w.nodes {
		n.recentUsage = append(n.recentUsage, n.ceilingUsage())
		if len(n.recentUsage) > int(usagePropagationDelay/tenantCheckInterval) {
			n.recentUsage = n.recentUsage[1:]
		}
	}
	for _, n := range c.w.nodes {
		if last := len(n.recentUsage) - 1; last > 0 && n.recentUsage[last] > n.recentUsage[last-1] {
			has := n.recentUsage[last]
			others := task.Amount(0)
			for _, o := range c.w.nodes {
				if o != n {
					others += slices.Min(o.recentUsage)
				}
			}
			if has+others > most.Amount {
				c.fail("ceiling: %s takes %v of %s for %s, where others have held %v for %v, and the ceiling is %v", n.name, has, most.Name, tenant, others, usagePropagationDelay, most.Amount)
			}
		}
	}
}

// blockedByCeiling reports whether a ceiling may keep the next task of a job from starting at its home: too little is left, or another home comes first.
func (c *checker) blockedByCeiling(f *jobState, of string) bool {
	tenant := f.tenantAt(f.home)
	most := c.w.ceiling(tenant, of)
	if most < 0 || needOf(&f.terms, of) == 0 {
		return false
	}
	for _, o := range c.jobList {
		if !o.done && o.home != f.home && o.tenantAt(o.home) == tenant {
			return true
		}
	}
	return f.home.ceilingUsage()+needOf(&f.terms, of) > most
}
