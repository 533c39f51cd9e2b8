package sim

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file has worlds in which jobs are of tenants with shares, and their commands hold cores, memory and devices for long. It checks what nodes
// take back from running commands. The simulator computes shares in its own way, by pouring each resource out in small portions.

const (
	// maxShareWait is how long a tenant may lack its share: a second, two looks of the node at what it lacks, and one of the checker.
	maxShareWait        = time.Second + 400*time.Millisecond
	tenantCheckInterval = 100 * time.Millisecond
	resourcePortions    = 2000 // of a resource that is poured out
)

// declareTenants declares tenants on all nodes. Half of these worlds have no faults: there nothing excuses a tenant's wait.
func (w *world) declareTenants() {
	w.scarceResources = true
	for _, text := range []string{
		fmt.Sprintf("a=%d", 1+w.seed%3),
		[]string{"b=1", "b=1,min=gpu:1", "b=0.5,min=mem:40"}[w.seed/3%3],
		[]string{"c=1", "c=2,max=gpu:1", "c=2,max=mem:60"}[w.seed/9%3],
	} {
		s, err := task.ParseShare(text)
		if err != nil {
			panic(err)
		}
		w.shares = append(w.shares, s)
	}
	w.after(0, w.watchTenants)
}

// tenantTerms returns the terms of a job in such a world.
func (w *world) tenantTerms(t core.Terms) core.Terms {
	pick := func(n int) int { return w.extraRand.IntN(n) }
	t = core.Terms{Name: t.Name, Kind: task.KindProc, Retries: t.Retries, Durable: t.Durable, As: []string{"a", "a/x", "b", "c", ""}[pick(5)], Yield: task.Yield(pick(3))}
	t.Needs.Cores = []task.Amount{0, 0, task.One / 2}[pick(3)]
	t.Needs.Memory = []int64{0, 0, 20, 25, 30, 50}[pick(6)]
	if n := []int{0, 0, 1, 1, 2}[pick(5)]; n > 0 && !(n == 2 && t.As == "c") { // that may be above its ceiling
		t.Needs.Named = []task.Need{{Name: task.GPU, Amount: task.Count(n)}}
	}
	if w.seed%12 == 2 { // half of these worlds are without faults, and several homes meet below a ceiling
		t.As, t.Needs.Memory, t.Needs.Named = "c", 20, []task.Need{{Name: task.GPU, Amount: task.One}}
	}
	return t
}

// sharedResources are what tenants divide.
var sharedResources = []string{task.Cores, task.Memory, task.GPU}

// capacity returns what a node has of a resource.
func (n *node) capacity(of string) task.Amount {
	return map[string]task.Amount{task.Cores: task.Count(n.cores), task.Memory: nodeMemory, task.GPU: task.Count(2)}[of]
}

// needOf returns what a task needs of a resource.
func needOf(t *core.Terms, of string) task.Amount {
	switch of {
	case task.Cores:
		return t.Needs.CoresOrOne()
	case task.Memory:
		return task.Amount(t.Needs.Memory)
	}
	return t.Needs.Of(of)
}

// tenantAt returns the name at the top of the tree under which a node has a job.
func (f *jobState) tenantAt(n *node) string {
	top, _, _ := strings.Cut(f.terms.As, "/")
	switch {
	case top != "":
		return top
	case f.home == n:
		return task.OwnTenant
	}
	return task.PeersTenant
}

// tenantUsage returns what the running commands of a tenant hold, of all tenants if it has no name. What is about to end for another tenant does not count as theirs.
func (n *node) tenantUsage(tenant, of string) (sum task.Amount) {
	for _, x := range n.engine.running {
		mine := tenant == "" || !x.preempting && n.w.check.job(x.Piece.Job).tenantAt(n) == tenant
		if mine && !(of == task.Cores && x.frozen) {
			sum += needOf(&x.Terms, of)
		}
	}
	return sum
}

// fairShare returns what a tenant is entitled to at a node when so many are present.
func (n *node) fairShare(tenant, of string, present map[string]bool) float64 {
	type glass struct{ has, weight, most float64 }
	all := map[string]*glass{}
	left, portion := float64(n.capacity(of)), float64(n.capacity(of))/resourcePortions
	amount := func(list []task.Need, other float64) float64 {
		for _, need := range list {
			if need.Name == of {
				return float64(need.Amount)
			}
		}
		return other
	}
	for name := range present {
		all[name] = &glass{weight: 1, most: math.Inf(1)}
	}
	for _, s := range n.w.shares {
		if present[s.Tenant] {
			g := &glass{amount(s.Min, 0), s.Weight, amount(s.Max, math.Inf(1))}
			all[s.Tenant], left = g, left-g.has
		}
	}
	names := slices.Sorted(maps.Keys(all))
	for ; left > 0; left -= portion {
		var next *glass
		for _, name := range names {
			if g := all[name]; g.has < g.most && (next == nil || g.has/g.weight < next.has/next.weight) {
				next = g
			}
		}
		if next == nil {
			break
		}
		next.has += portion
	}
	return all[tenant].has
}

// presentTenants returns the tenants that have something at a node: those that run or wait there, or all that might.
func (n *node) presentTenants(might bool) map[string]bool {
	all := map[string]bool{}
	for _, x := range n.engine.running {
		all[n.w.check.job(x.Piece.Job).tenantAt(n)] = true
	}
	for _, f := range n.w.check.jobList {
		if might && !f.done || n.hasWaitingTasks(f) {
			all[f.tenantAt(n)] = true
		}
	}
	return all
}

// hasWaitingTasks reports whether tasks of a job wait at their home for room there. What could not start there may wait for another node, and the rest of its job
// with it if none has run there.
func (n *node) hasWaitingTasks(f *jobState) bool {
	if f.home != n || f.paused || f.cancelAccepted || f.isLost() || !n.core.Knows(f.id) {
		return false
	}
	queued, _, _ := n.core.Counts(f.id)
	for i := range f.tasks {
		if t := &f.tasks[i]; queued > 0 && t.startFailures > 0 && t.committed == 0 && len(t.running) == 0 {
			if !f.ranOn[n] {
				return false
			}
			queued--
		}
	}
	return queued > 0
}

// holdsTasksOf reports whether a node holds tasks of another home's job.
func (n *node) holdsTasksOf(f *jobState) bool {
	for i := range f.tasks {
		if len(n.core.ExplainTask(f.id, uint64(i)).Attempts) > 0 {
			return true
		}
	}
	return false
}

// checkYield checks that no tenant is pushed below its share when a command is frozen, or ended for another tenant. It knows the least that the share can
// be. Jobs of one tenant may take from each other, so it skips tenants that have several.
func (c *checker) checkYield(n *node, p core.Piece, freeze bool) {
	f := c.job(p.Job)
	tenant := f.tenantAt(n)
	if n.thawing || slices.ContainsFunc(c.jobList, func(o *jobState) bool { return o != f && !o.done && o.tenantAt(n) == tenant }) {
		return
	}
	if f.terms.Yield < task.YieldFreeze || !freeze && f.terms.Yield < task.YieldRequeue {
		c.failTask(f, p.Lo, "yield: %v at %s is stopped for another tenant, and its job does not allow that", p, n.name)
	}
	present, why := n.presentTenants(true), ""
	present[tenant] = true
	for _, of := range sharedResources {
		need := needOf(&f.terms, of)
		if need == 0 || freeze != (of == task.Cores) {
			continue
		}
		left, share := float64(n.tenantUsage(tenant, of)-need), n.fairShare(tenant, of, present)
		if left >= share*(1-3.0/resourcePortions) {
			return
		}
		if whole := n.capacity(of); !freeze && need >= whole && share <= float64(whole)*(0.5+3.0/resourcePortions) {
			return // an only device belongs to the greater share
		}
		why = fmt.Sprintf("%s has %.0f of %s left, and is entitled to %.0f", tenant, left, of, share)
	}
	c.failTask(f, p.Lo, "below: %v is taken back at %s: %s", p, n.name, why)
}

// checkThaw checks that there is a core for a command that goes on.
func (c *checker) checkThaw(n *node, p core.Piece) {
	for _, x := range n.engine.running {
		if x.Piece == p && !n.thawing && !c.blocksAnotherJob(n, x) {
			c.checkFreeCore(n, &x.Run, n.coresInUse(x))
		}
	}
}

// blocksAnotherJob reports whether the next task of another job finds too little of something that a command holds. The command may go on beside others then.
func (c *checker) blocksAnotherJob(n *node, x *execution) bool {
	return slices.ContainsFunc(c.jobList, func(o *jobState) bool {
		return o.id != x.Piece.Job && (n.hasWaitingTasks(o) || n.holdsTasksOf(o)) && slices.ContainsFunc(sharedResources[1:], func(of string) bool {
			return needOf(&x.Terms, of) > 0 && needOf(&o.terms, of) > n.capacity(of)-n.tenantUsage("", of)
		})
	})
}

// watchTenants looks at all nodes again and again.
func (w *world) watchTenants() {
	for _, n := range w.nodes {
		if n.alive && !n.frozen && w.faults == 0 && n.cores > 0 {
			w.check.checkFrozen(n)
			w.check.checkStarved(n)
		}
	}
	if w.faults == 0 {
		w.check.checkCeiling()
	}
	w.after(tenantCheckInterval, w.watchTenants)
}

// checkFrozen checks that no command stays frozen beside a free core. Less than a whole one may be kept for another task.
func (c *checker) checkFrozen(n *node) {
	used := n.coresInUse(nil)
	for _, x := range n.engine.running {
		if !x.frozen || x.preempting || x.halting || used+task.One > n.capacity(task.Cores) {
			x.frozenBesideFreeCore = 0
		} else if x.frozenBesideFreeCore += tenantCheckInterval; x.frozenBesideFreeCore > maxShareWait {
			c.failTask(c.job(x.Piece.Job), x.Piece.Lo, "frozen: %v stays frozen at %s, where %v of %d cores are in use", x.Piece, n.name, used, n.cores)
		}
	}
}

// checkStarved checks that a tenant with less than its share starts a task within a second if that share can be had.
func (c *checker) checkStarved(n *node) {
	for _, f := range c.jobList {
		if !n.hasWaitingTasks(f) {
			f.starvedFor = 0
			continue
		}
		why := c.shareShortfall(n, f)
		if why == "" {
			f.starvedFor = 0
		} else if f.starvedFor += tenantCheckInterval; f.starvedFor > maxShareWait+c.w.killDelay {
			i := max(0, slices.IndexFunc(f.tasks, func(t taskState) bool { return t.committed == 0 && len(t.running) == 0 }))
			c.failTask(f, uint64(i), "starved: %v of %s waits at %s for %v: %s", f.id, f.tenantAt(n), n.name, f.starvedFor, why)
		}
	}
}

// shareShortfall returns what a job's next task lacks at its home although its tenant is entitled to it and can have it; empty if there is no such thing.
func (c *checker) shareShortfall(n *node, f *jobState) (why string) {
	if slices.ContainsFunc(c.jobList, func(o *jobState) bool { return o.home == n && o.paused && o.mayReserve }) {
		return ""
	}
	tenant, here := f.tenantAt(n), n.presentTenants(false)
	for _, o := range c.jobList {
		if !o.done && o.home != n && !here[o.tenantAt(n)] && n.holdsTasksOf(o) {
			here[o.tenantAt(n)] = true
		}
	}
	for _, of := range sharedResources {
		need, free := needOf(&f.terms, of), n.capacity(of)-n.tenantUsage("", of)
		if c.blockedByCeiling(f, of) {
			return ""
		}
		if need == 0 || of == task.Cores && need <= free {
			continue
		}
		if float64(n.tenantUsage(tenant, of)+need) > n.fairShare(tenant, of, here)*(1+1.0/resourcePortions) {
			return ""
		}
		if of != task.Cores && c.siblingMayReserve(n, f, of) {
			return ""
		}
		if of == task.Cores || need <= free {
			continue
		}
		if why != "" || !c.canPreempt(n, tenant, of, need-free, here) {
			return ""
		}
		why = fmt.Sprintf("it needs %d of %s, and %d are free", need, of, free)
	}
	if why == "" {
		why = "it needs a core"
	}
	return why
}

// siblingMayReserve reports whether another job of the tenant may keep what is free of a resource: its next task needs some, and finds too little of something.
func (c *checker) siblingMayReserve(n *node, f *jobState, of string) bool {
	return slices.ContainsFunc(c.jobList, func(o *jobState) bool {
		if o == f || o.done || needOf(&o.terms, of) == 0 || o.tenantAt(n) != f.tenantAt(n) || !n.hasWaitingTasks(o) && !n.holdsTasksOf(o) {
			return false
		}
		return slices.ContainsFunc(sharedResources, func(of string) bool { return needOf(&o.terms, of) > n.capacity(of)-n.tenantUsage("", of) })
	})
}

// canPreempt reports whether one command of another tenant could end, and leave that tenant its share.
func (c *checker) canPreempt(n *node, tenant, of string, lacks task.Amount, here map[string]bool) bool {
	for _, x := range n.engine.running {
		other, need := c.job(x.Piece.Job).tenantAt(n), needOf(&x.Terms, of)
		if other == tenant || x.Terms.Yield < task.YieldRequeue || x.Safe > 0 || x.preempting || need < lacks {
			continue
		}
		if float64(n.tenantUsage(other, of)-need) >= n.fairShare(other, of, here)*(1-3.0/resourcePortions) {
			return true
		}
	}
	return false
}
