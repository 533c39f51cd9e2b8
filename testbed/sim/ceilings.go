package sim

import (
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file simulates and checks ceilings, which limit how much of a resource a tenant may hold in the whole cluster.
// Home nodes learn of each other's usage with a delay. Together they may exceed a ceiling only by the usage that they
// have not learned of yet.

// usagePropagationDelay is the time after which the checker expects every home to know another home's usage.
const usagePropagationDelay = 8 * time.Second

// usageTTL is how long a node counts a home's last usage report if no newer one arrives, as in gossip/core.
const usageTTL = time.Minute

// A usageReport is the latest usage that a node has received from another home.
type usageReport struct {
	uses       []core.Use
	receivedAt time.Duration
}

// receiveUsage delivers the current usage of the other homes to the node. One report in four is lost.
func (n *node) receiveUsage() {
	w := n.w
	if len(w.shares) == 0 {
		return
	}
	if w.usageRand == nil { // a separate generator, so that the world's other random choices are unaffected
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

// ceiling returns the total amount of a resource that a tenant may hold, or -1 if there is no limit. A world has at
// most one ceiling.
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

// ceilingKey returns the hash that identifies the world's ceiling in usage reports, or 0 if there is no ceiling.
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

// ceilingUsage returns the amount that the node's own jobs hold of the resource that has the world's ceiling.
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

// checkCeiling checks that no home raises its usage so far that the total exceeds a ceiling. For the other homes it
// counts only the usage that has lasted for usagePropagationDelay.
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

// blockedByCeiling reports whether a ceiling may prevent the job's next task from starting on its home, either because
// the tenant is too close to the ceiling or because it has an unfinished job on another home.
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
