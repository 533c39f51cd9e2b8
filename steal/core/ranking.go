package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/steal/internal/local"
	"github.com/filchsched/filch/steal/internal/proto"
)

// This file orders the tenants that wait for room on this machine: by fewest runs first, and then by longest wait.

// A rankedTenant is a waiting tenant with the rank that it had when it was listed.
type rankedTenant struct {
	tenant       *local.Tenant
	job          *job    // the tenant's job; nil if it belongs to another home node
	cohort       *cohort // the group of interchangeable jobs for which this entry also stands, or nil
	runCount     int
	waitingSince time.Duration
	queuePos     uint64
}

func rankTenant(x *local.Tenant) rankedTenant {
	return rankedTenant{tenant: x, runCount: x.RunCount(), waitingSince: cmp.Or(x.WaitingSince(), proto.Never), queuePos: heldQueuePos}
}

func rankJob(j *job, g *cohort) rankedTenant {
	r := rankTenant(j.tenant)
	r.job, r.cohort, r.queuePos = j, g, j.queuePos
	return r
}

func compareRanks(a, b *rankedTenant) int {
	return cmp.Or(cmp.Compare(a.runCount, b.runCount), cmp.Compare(a.waitingSince, b.waitingSince), cmp.Compare(a.queuePos, b.queuePos))
}

// rankWaiting adds the work that is held for other home nodes to all, which lists this node's jobs. It returns the
// tenants that wait for room, in order.
func (c *Core) rankWaiting(all []rankedTenant) []rankedTenant {
	for _, x := range c.waitingHeldTenants() {
		all = append(all, rankTenant(x))
	}
	all = slices.DeleteFunc(all, func(r rankedTenant) bool { return !c.machine.WaitsForRoom(r.tenant) })
	slices.SortStableFunc(all, func(a, b rankedTenant) int { return compareRanks(&a, &b) })
	return all
}

// WaitingTenants returns all tenants that wait for room, in order.
func (c machinesView) WaitingTenants() (all []*local.Tenant) {
	var own []rankedTenant
	for _, j := range c.queuedJobs() {
		own = append(own, rankJob(j, nil))
	}
	for _, r := range c.rankWaiting(own) {
		all = append(all, r.tenant)
	}
	return all
}

// VisitWaitingTenants calls visit for the tenants of WaitingTenants. visit reports whether it has tried to start a
// task. Interchangeable jobs (cohort.go) are skipped when the visit would do nothing for them.
func (c machinesView) VisitWaitingTenants(visit func(*local.Tenant) (tried bool)) {
	var own []rankedTenant
	for j := range c.representativeJobs() {
		own = append(own, rankJob(j, j.sharedCohort()))
	}
	walkCohorts(c.rankWaiting(own), tenantWalker(visit))
}

// A tenantWalker walks the waiting tenants for VisitWaitingTenants.
type tenantWalker func(*local.Tenant) (tried bool)

func (tenantWalker) position(r *rankedTenant) (*cohort, uint64)      { return r.cohort, r.queuePos }
func (tenantWalker) itemFor(j *job, like *rankedTenant) rankedTenant { return rankJob(j, like.cohort) }
func (tenantWalker) compare(a, b *rankedTenant) int                  { return compareRanks(a, b) }

func (w tenantWalker) visit(r *rankedTenant) visitResult {
	wanted := r.tenant.WantsCore()
	tried := w(r.tenant)
	if j := r.job; j != nil && j.cohort != nil {
		j.setOwedCore(r.tenant.EntitledSince() > 0)
	}
	switch {
	case tried || !wanted: // a tenant that wants a core again reduces the shares of the others
		return visitChanged
	case r.cohort != nil && r.cohort.jobsOwedCoreCount == 0:
		return visitSkipCohort
	}
	return visitUnchanged // each job of the cohort has been owed a core since a different time
}

// nextToVisit stops at the jobs that a visit changes: those that no walk has seen, whose wait then begins, and those set aside.
func (tenantWalker) nextToVisit(g *cohort, k int) int {
	unseen := g.searchFrom(k, func(j *job) bool { return j.tenant.WaitingSince() == 0 })
	for ; k < unseen && g.members[k].tenant.MustPassLines(); k++ {
		if !g.members[k].tenant.WantsCore() {
			return k
		}
	}
	return unseen
}
