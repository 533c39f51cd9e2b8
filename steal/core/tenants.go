package core

import (
	"fmt"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
)

// This file decides which job's task starts next on a free core, using a tree of tenants (package fair). The top level
// consists of this node's own jobs, all work for peers, and the tenants that Config.Shares declares. A job that names
// an undeclared tenant (Terms.As) is placed under that name within the first or second group. Among the remaining work
// for peers, all home nodes have equal weight. Nice values apply only within a tenant.
//
// A run costs its run time multiplied by its largest share of any resource (stock.go). The estimated cost is charged
// when the run starts, and corrected when it ends. One home node's single task therefore does not wait behind a
// thousand tasks of another.

// A tenant is a leaf of the fair-share tree: a local job, or the tasks of a job that are held from one grantor.
type tenant struct {
	claimant
	later
	leaf  *fair.Job
	id    JobID
	terms *Terms
	own   bool    // the job is local
	needs []int64 // needs of one task, by resource

	// grouped is set if the leaf stands in a group for its job. Commands of another home node's job may come from
	// several grantors, and each part has a tenant. The group keeps the job from getting a share for each of them.
	grouped bool

	came   time.Duration // since when it has waited for any core; 0 if unknown
	waits  time.Duration // since when it has waited for a core to which it is entitled; 0 if it is not waiting
	lacks  time.Duration // since when it has lacked memory or a device that it may reclaim; otherwise 0
	frozen []Piece       // its frozen runs, in the order in which they were frozen
	beside time.Duration // it may oversubscribe at once until then; set to never while it has such runs

	lastRunStart time.Duration // when its most recently ended run had started; 0 if none has ended
	lastRunTime  time.Duration // how long that run took
}

// tenants is the fair-share tree. A tenant that wants a core but cannot use one now, because its lease has expired or
// its task needs too many cores, is set aside until the next step.
type tenants struct {
	queue *fair.Queue
	own   *fair.Group
	peers *fair.Group
	aside []*tenant
}

const (
	turnSlice = chunkTime // the minimum charge for a start
)

func (c *machine) initTenants() {
	t := &c.tenants
	t.queue = fair.NewQueue(turnSlice)
	t.own, t.peers = t.queue.Root().Child(task.OwnTenant), t.queue.Root().Child(task.PeersTenant)
	t.own.SetShare(fair.Share{Weight: weight(0)})
	t.peers.SetShare(fair.Share{Weight: weight(c.cfg.PeersNice)})
	for _, s := range c.cfg.Shares {
		t.queue.Root().At(s.Tenant).SetShare(fair.Share{Weight: int64(s.Weight * float64(weight(0))), Min: c.amounts(s.Min, 0), Max: c.amounts(s.Max, -1)})
	}
	c.setCapacity()
}

// amounts converts needs to a list indexed by resource, using other for resources that needs does not mention. It
// ignores needs for resources that this node does not have.
func (c *machine) amounts(needs []task.Need, other int64) (all []int64) {
	for k := range c.stock {
		n := other
		for _, need := range needs {
			if need.Name == c.stock[k].name {
				n = int64(need.Amount)
			}
		}
		all = append(all, n)
	}
	return all
}

// setCapacity passes the machine's capacity to the tenant tree, and warns once if the tenants' minimums exceed it.
func (c *machine) setCapacity() {
	var has []int64
	for k := range c.stock {
		has = append(has, int64(c.stock[k].has))
	}
	if c.cfg.Memory <= 0 {
		has[ofMemory] = 0 // unknown
	}
	for _, over := range c.tenants.queue.SetCapacity(has) {
		r := &c.stock[over.Resource]
		if c.cfg.Warn != nil && !r.scaled {
			c.cfg.Warn(fmt.Sprintf("shares: %s: the tenants' minimums add up to %s, but this node has only %s, so all minimums are scaled down proportionally (see --share)", r.name,
				amountText(r.name, task.Amount(over.Guaranteed)), amountText(r.name, task.Amount(over.Has))))
		}
		r.scaled = true
	}
}

// newTenant initializes x as the tenant of a job and returns it. x is a field of its claimant, so that both take one
// allocation.
func (c *machine) newTenant(x *tenant, by claimant, id JobID, t *Terms) *tenant {
	*x = tenant{claimant: by, id: id, terms: t, own: id.Home == c.cfg.ID}
	group, w := c.groupOf(id.Home, t), weight(int(t.Nice))
	if x.grouped = !x.own && t.Kind == task.KindProc && t.Gang == 0; x.grouped {
		group = group.Child(id.String())
		group.SetWeight(w)
	}
	x.leaf = group.NewJob(w, 0)
	x.leaf.Owner = x
	for k := range c.last(t) + 1 {
		x.needs = append(x.needs, int64(c.need(t, k)))
	}
	if !t.Child { // a child may use its waiting parent's resources, which are counted already
		x.leaf.SetNeeds(x.needs)
	}
	return x
}

// groupOf returns the group of a job in the tenant tree. In a peer's job, task.OwnTenant is an ordinary tenant name and
// does not mean this node's own work.
func (c *machine) groupOf(home PeerID, t *Terms) *fair.Group {
	all := &c.tenants
	top, _, _ := strings.Cut(t.As, "/")
	switch own := home == c.cfg.ID; {
	case t.As == "" && own:
		return all.own
	case t.As == "":
		return all.peers.Child(string(home))
	case own:
		return all.queue.Tenant(t.As, all.own)
	case top == task.OwnTenant:
		return all.peers.At(t.As)
	}
	return all.queue.Tenant(t.As, all.peers)
}

// weight returns the weight of a nice value, which is first clamped to the valid range.
func weight(nice int) int64 {
	w, err := fair.WeightOf(min(max(nice, fair.NiceMin), fair.NiceMax))
	if err != nil {
		panic(err) // unreachable, because nice was clamped
	}
	return w
}

// dispatch starts every task that may start: on free cores in the order of the tenant tree, and by oversubscription or
// preemption if long tasks hold the resources.
func (c *machine) dispatch() {
	c.startFree()
	c.thawIdle()
	c.board.startOver()
	c.startEntitled()
	c.startTaking()
}

// startFree starts tasks on free cores.
func (c *machine) startFree() {
	t := &c.tenants
	for c.overlent() && c.inUse() < c.stock[ofCores].has {
		if !c.board.startChild() && !c.board.startHeldChild() {
			return
		}
	}
	c.endReservation()
	if c.inUse() >= c.stock[ofCores].has {
		return
	}
	c.startTimed()
	c.startReserved()
	if c.collects() {
		return
	}
	for _, x := range t.aside {
		x.leaf.SetWant(x.hasTasks())
	}
	t.aside = t.aside[:0]
	for owedCalls := true; c.inUse() < c.stock[ofCores].has && !c.collects(); {
		leaf := t.queue.Least()
		if leaf == nil {
			return
		}
		x := leaf.Owner.(*tenant)
		if c.childFirst(x) {
			continue
		}
		// The search for owed calls makes their tenants want a core again, so it must end before any is set aside.
		if owedCalls = owedCalls && !x.terms.Child && leaf.Lacks() == nil && c.board.startOwedCall(); owedCalls {
			continue
		}
		started, waiting := c.startOf(x)
		if started || waiting && c.thawFor(x) {
			continue
		}
		leaf.SetWant(false)
		if waiting {
			t.aside = append(t.aside, x)
			c.reserve(x)
		}
	}
}

// startOf starts or thaws the next task of a tenant. waiting reports that it has a task which cannot start now.
func (c *machine) startOf(x *tenant) (started, waiting bool) {
	if len(x.frozen) > 0 {
		started = c.thaw(x, false)
		return started, !started
	}
	if x.leaf.Capped() != nil {
		return false, false
	}
	c.paying = x
	started = x.start()
	c.paying = nil
	return started, !started && x.blocked()
}

// pay charges a new run's estimated cost to the tenant that dispatch is starting. Each second costs the machine's cores
// multiplied by the task's largest share of any resource. Tenants with different needs thus get equal shares of the
// resource that each needs most (dominant resource fairness: Ghodsi et al., NSDI 2011).
func (c *machine) pay(r *running, p Piece, t *Terms) {
	if c.paying == nil {
		return
	}
	r.price = float64(c.cores) * c.tenants.queue.Part(c.paying.needs)
	expected := c.est.of(t) * time.Duration(p.Len())
	if t.Kind == task.KindProc && p.Len() == 1 { // estimates are kept by program, and other jobs may run the same one
		expected = max(expected, c.paying.lastRunTime)
	}
	cost := time.Duration(float64(expected) * r.price)
	c.paying.leaf.SetUsual(cost)
	c.paying.started(c)
	c.paying.promised -= min(c.paying.promised, p.Len())
	r.tenant = c.paying
	r.turn = c.tenants.queue.TakeFor(c.paying.leaf) // usually the least served leaf, but a child may go early
}

// started resets the tenant's waiting times when one of its runs starts.
func (x *tenant) started(c *machine) {
	if x.came, x.waits = 0, 0; !c.entitled.beside {
		x.beside = 0
	}
}

// endTurn replaces a run's estimated charge with its actual cost. ran is the run time over all of its turns.
func (c *machine) endTurn(r *running, ran time.Duration) {
	if r.turn.Job != nil {
		c.tenants.queue.Settle(r.turn, r.cost(ran))
		r.turn, r.paid = fair.Turn{}, ran
		r.tenant.lastRunStart, r.tenant.lastRunTime = r.since, ran
		c.endBeside(r.tenant)
	}
}

// cost returns the charge for the run's current turn, given the run time over all of its turns.
func (r *running) cost(ran time.Duration) time.Duration {
	return time.Duration(float64(max(0, ran-r.paid)) * r.price)
}

// count stops a tenant from competing for a share once it has no waiting tasks, because it would otherwise reduce the
// shares of other tenants. x may be nil.
func (x *tenant) count() {
	if x != nil && x.leaf.Want() && !x.hasTasks() {
		x.leaf.SetWant(false)
	}
}

// hasTasks reports whether the tenant has waiting or frozen tasks.
func (x *tenant) hasTasks() bool {
	return len(x.frozen) > 0 || x.pending()
}
