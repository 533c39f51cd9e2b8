package core

import (
	"cmp"
	"slices"
	"time"
)

// This file orders the tenants that wait for room on this machine: by fewest runs first, and then by longest wait.

// A rankedClaim is a waiting tenant with the rank that it had when it was listed.
type rankedClaim struct {
	tenant *tenant
	job    *job    // nil if the tenant belongs to another home node
	cohort *cohort // whose later members the claim also stands for, or nil
	turns  int
	came   time.Duration
	place  uint64
}

func rankTenant(x *tenant) rankedClaim {
	return rankedClaim{tenant: x, turns: x.leaf.TurnsOut(), came: cmp.Or(x.came, never), place: heldPlace}
}

func rankJob(j *job, g *cohort) rankedClaim {
	r := rankTenant(j.tenant)
	r.job, r.cohort, r.place = j, g, j.place
	return r
}

func compareClaims(a, b *rankedClaim) int {
	return cmp.Or(cmp.Compare(a.turns, b.turns), cmp.Compare(a.came, b.came), cmp.Compare(a.place, b.place))
}

// rankClaims adds the work that is held for other home nodes to the claims of this node's jobs. It returns the claims
// that wait for room, in order.
func (c *Core) rankClaims(all []rankedClaim) []rankedClaim {
	for _, x := range c.heldClaims() {
		all = append(all, rankTenant(x))
	}
	all = slices.DeleteFunc(all, func(r rankedClaim) bool { return !c.waitsForRoom(r.tenant) })
	slices.SortStableFunc(all, func(a, b rankedClaim) int { return compareClaims(&a, &b) })
	return all
}

// allWaiting returns all tenants that wait for room, in order.
func (c *Core) allWaiting() (all []*tenant) {
	var own []rankedClaim
	for _, j := range c.queuedJobs() {
		own = append(own, rankJob(j, nil))
	}
	for _, r := range c.rankClaims(own) {
		all = append(all, r.tenant)
	}
	return all
}

// visitClaims calls visit for the tenants of allWaiting. visit reports whether it has tried to start a task. Members
// of a cohort are skipped when the visit would do nothing for them.
func (c *Core) visitClaims(visit func(*tenant) (tried bool)) {
	var own []rankedClaim
	for j := range c.distinctJobs() {
		own = append(own, rankJob(j, j.followers()))
	}
	walk(c.rankClaims(own), claimWalker(visit))
}

// A claimWalker walks the waiting tenants for visitClaims.
type claimWalker func(*tenant) (tried bool)

func (claimWalker) position(r *rankedClaim) (*cohort, uint64)     { return r.cohort, r.place }
func (claimWalker) itemFor(j *job, like *rankedClaim) rankedClaim { return rankJob(j, like.cohort) }
func (claimWalker) compare(a, b *rankedClaim) int                 { return compareClaims(a, b) }

func (w claimWalker) visit(r *rankedClaim) visitResult {
	wanted := r.tenant.leaf.Want()
	tried := w(r.tenant)
	if j := r.job; j != nil && j.cohort != nil {
		j.setOwed(r.tenant.waits > 0)
	}
	switch {
	case tried || !wanted: // a tenant that wants a core again reduces the shares of the others
		return visitChanged
	case r.cohort != nil && r.cohort.owed == 0:
		return visitRepeats
	}
	return visitUnchanged // each member has its own time since which it has been owed a core
}

// resume stops at the members that no walk has seen yet, because their wait begins with the first visit.
func (claimWalker) resume(g *cohort, k int) int {
	return g.first(k, func(j *job) bool { return j.tenant.came == 0 })
}
