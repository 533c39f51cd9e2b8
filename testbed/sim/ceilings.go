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

// hearing is how long it takes until each home has heard of every other one.
const hearing = 8 * time.Second

// useAge is how long a node counts what a home has used that it does not hear of any more, as in gossip/core.
const useAge = time.Minute

// A heard use is what a node knows of another home.
type heard struct {
	uses []core.Use
	at   time.Duration
}

// hearUses has a node hear what most other homes use now.
func (n *node) hearUses() {
	w := n.w
	if len(w.shares) == 0 {
		return
	}
	if w.ears == nil { // random numbers of their own, so that the rest of a world stays the same
		w.ears = rand.New(rand.NewPCG(w.seed, 0x54))
	}
	if n.heard == nil {
		n.heard = make(map[*node]heard)
	}
	var list []core.HomeUse
	for _, o := range w.nodes {
		if o != n && o.alive && !o.frozen && !w.isBlocked(o, n) && w.ears.IntN(4) > 0 {
			n.heard[o] = heard{o.core.Uses(), w.now}
		}
		if w.now-n.heard[o].at >= useAge {
			delete(n.heard, o)
		}
		for _, u := range n.heard[o].uses {
			u.Idle += w.now - n.heard[o].at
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

// usesBelowCeiling returns what a home holds under the world's ceiling.
func (n *node) usesBelowCeiling() (sum task.Amount) {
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
			c.checkUses(s.Tenant, most)
		}
	}
}

func (c *checker) checkUses(tenant string, most task.Need) {
	for _, n := range c.w.nodes {
		n.used = append(n.used, n.usesBelowCeiling())
		if len(n.used) > int(hearing/watching) {
			n.used = n.used[1:]
		}
	}
	for _, n := range c.w.nodes {
		if last := len(n.used) - 1; last > 0 && n.used[last] > n.used[last-1] {
			has := n.used[last]
			others := task.Amount(0)
			for _, o := range c.w.nodes {
				if o != n {
					others += slices.Min(o.used)
				}
			}
			if has+others > most.Amount {
				c.breaks("ceiling: %s takes %v of %s for %s, where others have held %v for %v, and the ceiling is %v", n.name, has, most.Name, tenant, others, hearing, most.Amount)
			}
		}
	}
}

// capped reports whether a ceiling may keep the next task of a job from starting at its home: too little is left, or another home comes first.
func (c *checker) capped(f *fate, of string) bool {
	tenant := f.tenantAt(f.home)
	most := c.w.ceiling(tenant, of)
	if most < 0 || needOf(&f.terms, of) == 0 {
		return false
	}
	for _, o := range c.order {
		if !o.done && o.home != f.home && o.tenantAt(o.home) == tenant {
			return true
		}
	}
	return f.home.usesBelowCeiling()+needOf(&f.terms, of) > most
}
