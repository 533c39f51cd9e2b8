package local

import (
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
)

// This file decides whose turn it is when a machine is short of memory, of a named resource, or of room under one of its
// own ceilings. Each of these has a line. The job that is first in it has the reservation (reserve.go), and other jobs
// get only what is left. A job stands in the same place whether its task is queued on this node, is held for a peer, or
// waits at another home node that has sent a bid (core/bids.go).
//
// Jobs are weighed as they are for the cores of the cluster (share/accounts.go), and charged for their dominant resource.

const (
	// shortageLinger is how long a resource counts as short after a task last lacked it. Several tasks may end
	// together, and the line must then hand out all that they have freed.
	shortageLinger = 2 * time.Second
	// HorizonRuns is for how many run times a job is expected to keep what it holds, so that jobs with long tasks settle on
	// a part of a resource each instead of taking all of it in turns; see fair.Line.First.
	HorizonRuns = 2
	// wholeShare is the charge for holding all of a resource.
	wholeShare = 1 << 20
)

// A Line orders the jobs that wait under one limit.
type Line struct {
	fair.Line
	shortUntil time.Duration // never while a task lacks room under the limit
}

// NoteShortage records whether a waiting task lacks room, and reports whether the limit counts as short.
func (l *Line) NoteShortage(now time.Duration, isLacking bool) bool {
	if isLacking {
		l.shortUntil = proto.Never
	} else if l.shortUntil == proto.Never {
		l.shortUntil = now + shortageLinger
	}
	return now < l.shortUntil
}

// NewWaiter returns the description with which a job waits in a line.
func NewWaiter(account *fair.Account, id proto.JobID, t *proto.Terms, submittedAt time.Duration) fair.Waiter {
	return fair.Waiter{Account: account, Class: t.WaitingClass(), Since: submittedAt, Home: string(id.Home), Nice: int(t.Nice)}
}

// OpenAccount returns the account of a job in a line. A declared tenant has one share, and so has each home node for
// each of its other tenants.
func (m *Machine) OpenAccount(l *Line, id proto.JobID, t *proto.Terms) *fair.Account {
	path := strings.Split(t.As, "/")
	side := task.PeersTenant
	if id.Home == m.Config.ID {
		side = task.OwnTenant
	}
	isDeclared := slices.ContainsFunc(m.Config.Shares, func(s task.Share) bool { return IsWithinTenant(s.Tenant, path[0]) })
	var group *fair.Account
	if isDeclared && !IsBuiltInTenant(path[0]) {
		group = l.Root().Child(path[0], m.declaredWeight(path[0]))
	} else {
		group = l.Root().Child(string(id.Home)+"/"+path[0], m.declaredWeight(side))
	}
	if t.As == "" {
		group.FollowJobs()
	}
	for k := 1; k < len(path); k++ {
		group = group.Child(path[k], m.declaredWeight(strings.Join(path[:k+1], "/")))
	}
	if side == task.OwnTenant {
		return group.NewChild(proto.RelativeWeight(int(t.Nice)))
	}
	return group.Child(id.String(), proto.RelativeWeight(int(t.Nice))) // the job's bid and its held tasks share the account
}

// declaredWeight returns the weight of a tenant on this node.
func (m *Machine) declaredWeight(tenant string) float64 {
	for _, s := range m.Config.Shares {
		if s.Tenant == tenant && s.Weight > 0 {
			return s.Weight
		}
	}
	if tenant == task.PeersTenant {
		return proto.RelativeWeight(m.Config.PeersNice)
	}
	return 1
}

// IsWithinTenant reports whether path names the given tenant or a tenant below it.
func IsWithinTenant(path, tenant string) bool {
	return path == tenant || strings.HasPrefix(path, tenant+"/")
}

// IsBuiltInTenant reports whether a path lies in a tenant that means something different on each node.
func IsBuiltInTenant(path string) bool {
	return IsWithinTenant(path, task.OwnTenant) || IsWithinTenant(path, task.PeersTenant)
}

// A machineLine is the line for one resource of this machine, or for a tenant's ceiling on that resource.
type machineLine struct {
	Line
	resource int
	ceiling  *fair.Group // nil if the limit is the machine's capacity
	first    *Tenant     // the tenant for which room under the ceiling is reserved, or nil
	length   int         // the number of tenants in the line
}

// initLines creates the lines in the order in which a task passes through them.
func (m *Machine) initLines() {
	for _, s := range m.Config.Shares {
		group := m.tenants.queue.Root().At(s.Tenant)
		for k := range m.resources {
			if group.Ceiling(k) >= 0 {
				m.lines = append(m.lines, machineLine{resource: k, ceiling: group})
			}
		}
	}
	for k := len(m.resources) - 1; k > ResCores; k-- {
		m.lines = append(m.lines, machineLine{resource: k})
	}
}

// lineIndex returns the index of the line for the machine's capacity of resource k, which must not be cores.
func (m *Machine) lineIndex(k int) int { return len(m.lines) - k }

// joinLines opens a new tenant's accounts in the lines that its tasks must pass.
func (m *Machine) joinLines(x *Tenant) {
	for i := range m.lines {
		l := &m.lines[i]
		if m.resourceNeed(x.terms, l.resource) == 0 || l.ceiling != nil && !x.leaf.IsIn(l.ceiling) {
			continue
		}
		if x.accounts == nil {
			x.accounts = make([]*fair.Account, len(m.lines))
		}
		x.accounts[i], m.usesLines = m.OpenAccount(&l.Line, x.jobID, x.terms), true
	}
	x.dominantShare = max(1, int64(wholeShare*m.tenants.queue.Part(x.needs)))
}

// chargeLines records that n more tasks of a tenant hold their resources. n may be negative, and x may be nil.
func (m *Machine) chargeLines(x *Tenant, n int64) {
	if x == nil {
		return
	}
	for _, a := range x.accounts {
		if a != nil {
			a.Hold(m.Now, n*x.dominantShare)
			m.linesChanged = true
		}
	}
}

// updateLines gives the reservation under each limit that is short to the tenant that is first in its line.
func (m *Machine) updateLines() {
	m.linesChanged = false
	if !m.usesLines {
		return
	}
	all := m.tenantsInLines()
	for _, x := range all {
		x.isBehindWideTask = false
	}
	for i := range m.lines {
		l := &m.lines[i]
		first := m.firstInLine(i, all)
		if l.ceiling != nil {
			l.first = first
		}
		switch r := &m.resources[l.resource]; {
		case l.ceiling != nil && first != nil:
			l.ceiling.Reserve(l.resource, first.leaf)
		case l.ceiling != nil:
			l.ceiling.Reserve(l.resource, nil)
		case r.reservedFor == first || m.keepsReservation(r.reservedFor):
		case first != nil || !r.reservedFor.MayReserve() || r.reservedFor.isBehindWideTask:
			r.reservedFor = first
			m.RecheckEntitlement()
		}
	}
	for _, x := range all {
		if x.leadsFollowers() {
			x.cohort.markFollowers()
		}
	}
}

// keepsReservation reports whether a tenant keeps its reservations although it may no longer be first in line, because
// its start is already under way or was promised. x may be nil.
func (m *Machine) keepsReservation(x *Tenant) bool {
	return x != nil && (x.isStartPromised() || m.HasReservedCores(x)) && m.hasStartableTask(x)
}

// firstInLine returns the tenant that is first in line i, or nil if the order does not matter because the limit is not
// short and no job has priority.
func (m *Machine) firstInLine(i int, all []*Tenant) *Tenant {
	l := &m.lines[i]
	var tenants []*Tenant
	narrowest, isLacking := task.Amount(UnlimitedAmount), false
	for _, x := range all {
		if x.accounts[i] != nil && m.hasReachedLine(l, x) {
			need := m.resourceNeed(x.terms, l.resource)
			tenants, narrowest = append(tenants, x), min(narrowest, need)
			isLacking = isLacking || need > m.roomInLine(l) || l.ceiling == nil && need > m.availableAmount(x.terms, l.resource)
		}
	}
	l.length = len(tenants)
	hasPriorities := fair.HasPriorities(waitersInLine(i, tenants))
	if !l.NoteShortage(m.Now, isLacking) && !hasPriorities {
		tenants = nil
	}
	tenants = slices.DeleteFunc(tenants, func(x *Tenant) bool {
		isOrdered := hasPriorities || m.IsInShortLine(x)
		return !x.MayReserve() && (!isOrdered || m.wouldKeepIdle(l, x, narrowest))
	})
	waiters := waitersInLine(i, tenants)
	k := l.First(m.Now, HorizonRuns*m.longestRunInLine(i), waiters)
	if k < 0 {
		return nil
	}
	wide, mustCollect := -1, false // the foremost of the wider tasks, and whether any of them lacks room
	for n, x := range tenants {
		room := m.roomInLine(l)
		if n != k {
			room -= m.resourceNeed(tenants[k].terms, l.resource)
		}
		need := m.resourceNeed(x.terms, l.resource)
		mustCollect = mustCollect || need > max(narrowest, room)
		if need > narrowest && (wide < 0 || waiters[n].Precedes(waiters[wide])) {
			wide = n
		}
	}
	if mustCollect {
		k = l.First(m.Now, 0, waiters) // room stays idle only for a task that will still be first when the others end
		for n, x := range tenants {
			if n != k && waiters[wide].Precedes(waiters[n]) && !m.keepsReservation(x) {
				x.isBehindWideTask = true
			}
			if x.leadsFollowers() {
				x.cohort.countBehind(func(f *Tenant) bool { return waiters[wide].Precedes(waiters[n].Follower(f.accounts[i], f.submittedAt)) })
			}
		}
	}
	tenants[k].BeforeReserve()
	return tenants[k]
}

// waitersInLine returns the descriptions with which tenants wait in line i.
func waitersInLine(i int, tenants []*Tenant) []fair.Waiter {
	waiters := make([]fair.Waiter, len(tenants))
	for k, x := range tenants {
		waiters[k] = NewWaiter(x.accounts[i], x.jobID, x.terms, x.submittedAt)
		if x.leaf.Lacks() != nil && !x.terms.IsFiller() {
			waiters[k].Class = proto.ClassBelowMinimum
		}
	}
	return waiters
}

// hasReachedLine reports whether a tenant's next task has passed the lines before l.
func (m *Machine) hasReachedLine(l *machineLine, x *Tenant) bool {
	if l.ceiling != nil {
		return !x.isBehindWideTask && x.IsReadyToStart()
	}
	return !x.isBehindWideTask && m.hasStartableTask(x) && m.lackingResource(x.terms, 1, l.resource+1) == noShortage
}

// roomInLine returns the unused amount under the limit of a line.
func (m *Machine) roomInLine(l *machineLine) task.Amount {
	if l.ceiling != nil {
		return task.Amount(l.ceiling.Spare(l.resource))
	}
	return m.resources[l.resource].capacity - m.resources[l.resource].used
}

// wouldKeepIdle reports whether a reservation for a tenant could keep room idle that another task could use. narrowest
// is the least need in the line.
func (m *Machine) wouldKeepIdle(l *machineLine, x *Tenant, narrowest task.Amount) bool {
	if need := m.resourceNeed(x.terms, l.resource); need > m.roomInLine(l) {
		return need > narrowest
	}
	for k := range m.resources {
		if m.resourceNeed(x.terms, k) > m.resources[k].capacity-m.resources[k].used {
			return true
		}
	}
	return false
}

// longestRunInLine estimates the run time of the longest task that has passed line i and is still running.
func (m *Machine) longestRunInLine(i int) time.Duration {
	longest := MinTurnCharge
	for _, r := range m.runs {
		if x := r.tenant; x != nil && x.accounts != nil && x.accounts[i] != nil {
			longest = max(longest, m.Now-r.startedAt, x.lastRunTime)
		}
	}
	return longest
}

// HoldsShortResource reports whether a waiting task lacks memory or a named resource of which a running piece holds some.
// Every piece holds memory if the machine is running out of it.
func (m *Machine) HoldsShortResource(p proto.Piece) bool {
	r := m.runs[p]
	isShort := func(use resourceUse) bool { return m.lines[m.lineIndex(use.resourceIndex)].shortUntil == proto.Never }
	return r != nil && (m.isMemoryLow() || slices.ContainsFunc(r.resources, isShort))
}

// IsInShortLine reports whether any limit that a tenant's tasks must pass is short. A tenant that is alone in
// its line, on a machine without spare cores, really competes for cores.
func (m *Machine) IsInShortLine(x *Tenant) bool {
	if x.accounts == nil {
		return false
	}
	part := m.tenants.queue.Part
	hasSpareCores := m.IdleCores() > m.CoresOf(x.terms) && part(x.needs) > part(x.needs[:ResMemory])
	for i, a := range x.accounts {
		if a != nil && m.Now < m.lines[i].shortUntil && (m.lines[i].length > 1 || hasSpareCores) {
			return true
		}
	}
	return false
}
