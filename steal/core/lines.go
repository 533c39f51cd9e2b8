package core

import (
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
)

// This file decides whose turn it is when a machine is short of memory, of a named resource, or of room under one of its
// own ceilings. Each of these has a line. The job that is first in it has the reservation (reserve.go), and other jobs
// get only what is left. A job stands in the same place whether its task is queued on this node, is held for a peer, or
// waits at another home node that has sent a bid (bids.go).
//
// Jobs are weighed as they are for the cores of the cluster (accounts.go), and charged for their dominant resource.

const (
	// shortageLinger is how long a resource counts as short after a task last lacked it. Several tasks may end
	// together, and the line must then hand out all that they have freed.
	shortageLinger = 2 * time.Second
	// horizonRuns is for how many run times a job is expected to keep what it holds; see fair.Line.First.
	horizonRuns = 2
	// wholeShare is the charge for holding all of a resource.
	wholeShare = 1 << 20
)

// These are the classes of waiting jobs, in the order in which they are served.
const (
	classBelowMinimum = iota
	classOrdinary
	classFiller
)

// isFiller reports whether the job only wants resources for which no other job waits.
func (t *Terms) isFiller() bool {
	return t.Nice >= fair.NiceMax && t.Yield == task.YieldRequeue && t.Kind == task.KindProc
}

func (t *Terms) waitingClass() int {
	if t.isFiller() {
		return classFiller
	}
	return classOrdinary
}

// A line orders the jobs that wait under one limit.
type line struct {
	fair.Line
	shortUntil time.Duration // never while a task lacks room under the limit
}

// noteShortage records whether a waiting task lacks room, and reports whether the limit counts as short.
func (l *line) noteShortage(now time.Duration, isLacking bool) bool {
	if isLacking {
		l.shortUntil = never
	} else if l.shortUntil == never {
		l.shortUntil = now + shortageLinger
	}
	return now < l.shortUntil
}

// openAccount returns the account of a job in a line. A declared tenant has one share, and so has each home node for
// each of its other tenants.
func (c *stepContext) openAccount(l *line, id JobID, t *Terms) *fair.Account {
	path := strings.Split(t.As, "/")
	side := task.PeersTenant
	if id.Home == c.cfg.ID {
		side = task.OwnTenant
	}
	isDeclared := slices.ContainsFunc(c.cfg.Shares, func(s task.Share) bool { return isWithinTenant(s.Tenant, path[0]) })
	var group *fair.Account
	if isDeclared && !isBuiltInTenant(path[0]) {
		group = l.Root().Child(path[0], c.declaredWeight(path[0]))
	} else {
		group = l.Root().Child(string(id.Home)+"/"+path[0], c.declaredWeight(side))
	}
	if t.As == "" {
		group.FollowJobs()
	}
	for k := 1; k < len(path); k++ {
		group = group.Child(path[k], c.declaredWeight(strings.Join(path[:k+1], "/")))
	}
	if side == task.OwnTenant {
		return group.NewChild(relativeWeight(int(t.Nice)))
	}
	return group.Child(id.String(), relativeWeight(int(t.Nice))) // the job's bid and its held tasks share the account
}

// declaredWeight returns the weight of a tenant on this node.
func (c *stepContext) declaredWeight(tenant string) float64 {
	for _, s := range c.cfg.Shares {
		if s.Tenant == tenant && s.Weight > 0 {
			return s.Weight
		}
	}
	if tenant == task.PeersTenant {
		return relativeWeight(c.cfg.PeersNice)
	}
	return 1
}

// relativeWeight returns the weight of a nice value relative to nice 0.
func relativeWeight(nice int) float64 { return float64(weightOfNice(nice)) / float64(weightOfNice(0)) }

func isWithinTenant(path, tenant string) bool {
	return path == tenant || strings.HasPrefix(path, tenant+"/")
}

// isBuiltInTenant reports whether a path lies in a tenant that means something different on each node.
func isBuiltInTenant(path string) bool {
	return isWithinTenant(path, task.OwnTenant) || isWithinTenant(path, task.PeersTenant)
}

// A machineLine is the line for one resource of this machine, or for a tenant's ceiling on that resource.
type machineLine struct {
	line
	resource int
	ceiling  *fair.Group // nil if the limit is the machine's capacity
	first    *tenant     // the tenant for which room under the ceiling is reserved, or nil
	length   int         // the number of tenants in the line
}

// initLines creates the lines in the order in which a task passes through them.
func (c *machine) initLines() {
	for _, s := range c.cfg.Shares {
		group := c.tenants.queue.Root().At(s.Tenant)
		for k := range c.resources {
			if group.Ceiling(k) >= 0 {
				c.lines = append(c.lines, machineLine{resource: k, ceiling: group})
			}
		}
	}
	for k := len(c.resources) - 1; k > resCores; k-- {
		c.lines = append(c.lines, machineLine{resource: k})
	}
}

// lineIndex returns the index of the line for the machine's capacity of resource k, which must not be cores.
func (c *machine) lineIndex(k int) int { return len(c.lines) - k }

// joinLines opens a new tenant's accounts in the lines that its tasks must pass.
func (c *machine) joinLines(x *tenant) {
	for i := range c.lines {
		l := &c.lines[i]
		if c.resourceNeed(x.terms, l.resource) == 0 || l.ceiling != nil && !x.leaf.IsIn(l.ceiling) {
			continue
		}
		if x.accounts == nil {
			x.accounts = make([]*fair.Account, len(c.lines))
		}
		x.accounts[i], c.usesLines = c.openAccount(&l.line, x.jobID, x.terms), true
	}
	x.dominantShare = max(1, int64(wholeShare*c.tenants.queue.Part(x.needs)))
}

// chargeLines records that n more tasks of a tenant hold their resources. n may be negative, and x may be nil.
func (c *machine) chargeLines(x *tenant, n int64) {
	if x == nil {
		return
	}
	for _, a := range x.accounts {
		if a != nil {
			a.Hold(c.now, n*x.dominantShare)
			c.linesChanged = true
		}
	}
}

// updateLines gives the reservation under each limit that is short to the tenant that is first in its line.
func (c *machine) updateLines() {
	c.linesChanged = false
	if !c.usesLines {
		return
	}
	all := c.provider.tenantsInLines()
	for _, x := range all {
		x.isBehindWideTask = false
	}
	for i := range c.lines {
		l := &c.lines[i]
		first := c.firstInLine(i, all)
		if l.ceiling != nil {
			l.first = first
		}
		switch r := &c.resources[l.resource]; {
		case l.ceiling != nil && first != nil:
			l.ceiling.Reserve(l.resource, first.leaf)
		case l.ceiling != nil:
			l.ceiling.Reserve(l.resource, nil)
		case r.reservedFor == first || c.keepsReservation(r.reservedFor):
		case first != nil || !r.reservedFor.mayReserve() || r.reservedFor.isBehindWideTask:
			r.reservedFor = first
			c.recheckEntitlement()
		}
	}
}

// keepsReservation reports whether a tenant keeps its reservations although it may no longer be first in line, because
// its start is already under way or was promised. x may be nil.
func (c *machine) keepsReservation(x *tenant) bool {
	return x != nil && (x.isStartPromised() || c.hasReservedCores(x)) && c.hasStartableTask(x)
}

// firstInLine returns the tenant that is first in line i, or nil if its limit is not short.
func (c *machine) firstInLine(i int, all []*tenant) *tenant {
	l := &c.lines[i]
	var tenants []*tenant
	narrowest, isLacking := task.Amount(unlimitedAmount), false
	for _, x := range all {
		if x.accounts[i] != nil && c.hasReachedLine(l, x) {
			need := c.resourceNeed(x.terms, l.resource)
			tenants, narrowest = append(tenants, x), min(narrowest, need)
			isLacking = isLacking || need > c.roomInLine(l) || l.ceiling == nil && need > c.availableAmount(x.terms, l.resource)
		}
	}
	l.length = len(tenants)
	if !l.noteShortage(c.now, isLacking) {
		tenants = nil
	}
	tenants = slices.DeleteFunc(tenants, func(x *tenant) bool {
		return !x.mayReserve() && (!c.isInShortLine(x) || c.wouldKeepIdle(l, x, narrowest))
	})
	waiters := make([]fair.Waiter, len(tenants))
	for k, x := range tenants {
		waiters[k] = fair.Waiter{Account: x.accounts[i], Class: x.terms.waitingClass(), Since: x.submittedAt}
		if x.leaf.Lacks() != nil && !x.terms.isFiller() {
			waiters[k].Class = classBelowMinimum
		}
	}
	k := l.First(c.now, horizonRuns*c.longestRunInLine(i), waiters)
	if k < 0 {
		return nil
	}
	wide, mustCollect := -1, false // the foremost of the wider tasks, and whether any of them lacks room
	for n, x := range tenants {
		room := c.roomInLine(l)
		if n != k {
			room -= c.resourceNeed(tenants[k].terms, l.resource)
		}
		need := c.resourceNeed(x.terms, l.resource)
		mustCollect = mustCollect || need > max(narrowest, room)
		if need > narrowest && (wide < 0 || waiters[n].Precedes(waiters[wide])) {
			wide = n
		}
	}
	if mustCollect {
		k = l.First(c.now, 0, waiters) // room stays idle only for a task that will still be first when the others end
		for n, x := range tenants {
			if n != k && waiters[wide].Precedes(waiters[n]) && !c.keepsReservation(x) {
				x.isBehindWideTask = true
			}
		}
	}
	tenants[k].beforeReserve()
	return tenants[k]
}

// hasReachedLine reports whether a tenant's next task has passed the lines before l.
func (c *machine) hasReachedLine(l *machineLine, x *tenant) bool {
	if l.ceiling != nil {
		return !x.isBehindWideTask && x.isReadyToStart()
	}
	return !x.isBehindWideTask && c.hasStartableTask(x) && c.lackingResource(x.terms, 1, l.resource+1) == noShortage
}

// roomInLine returns the unused amount under the limit of a line.
func (c *machine) roomInLine(l *machineLine) task.Amount {
	if l.ceiling != nil {
		return task.Amount(l.ceiling.Spare(l.resource))
	}
	return c.resources[l.resource].capacity - c.resources[l.resource].used
}

// wouldKeepIdle reports whether a reservation for a tenant could keep room idle that another task could use. narrowest
// is the least need in the line.
func (c *machine) wouldKeepIdle(l *machineLine, x *tenant, narrowest task.Amount) bool {
	if need := c.resourceNeed(x.terms, l.resource); need > c.roomInLine(l) {
		return need > narrowest
	}
	for k := range c.resources {
		if c.resourceNeed(x.terms, k) > c.resources[k].capacity-c.resources[k].used {
			return true
		}
	}
	return false
}

// longestRunInLine estimates the run time of the longest task that has passed line i and is still running.
func (c *machine) longestRunInLine(i int) time.Duration {
	longest := minTurnCharge
	for _, r := range c.runs {
		if x := r.tenant; x != nil && x.accounts != nil && x.accounts[i] != nil {
			longest = max(longest, c.now-r.startedAt, x.lastRunTime)
		}
	}
	return longest
}

// isInShortLine reports whether any limit that a tenant's tasks must pass is short. A tenant that is alone in
// its line, on a machine without spare cores, really competes for cores.
func (c *machine) isInShortLine(x *tenant) bool {
	if x.accounts == nil {
		return false
	}
	part := c.tenants.queue.Part
	hasSpareCores := c.idleCores() > c.coresOf(x.terms) && part(x.needs) > part(x.needs[:resMemory])
	for i, a := range x.accounts {
		if a != nil && c.now < c.lines[i].shortUntil && (c.lines[i].length > 1 || hasSpareCores) {
			return true
		}
	}
	return false
}

// tenantsInLines returns the tenants with waiting tasks that must pass a line. The first job of a cohort stands for the
// rest.
func (c *Core) tenantsInLines() (all []*tenant) {
	add := func(x *tenant) {
		if x.accounts != nil && len(x.frozenRuns) == 0 {
			all = append(all, x)
		}
	}
	for j := range c.representativeJobs() {
		add(j.tenant)
	}
	for _, x := range c.waitingHeldTenants() {
		add(x)
	}
	return all
}
