package local

import (
	"slices"
	"sort"

	"github.com/filchsched/filch/exec/fair"
)

// This file keeps the cost of a line independent of the size of its cohorts. Only the first two members of a cohort stand in the
// lines: the first may get the reservation, and the second shows how a member fares without it. The other members, the followers,
// differ from the second only in that a wide task may stand between them. Those behind it are always the last ones.

// A Cohort is shared by the tenants of interchangeable jobs that have started nothing (core/cohort.go).
type Cohort struct {
	Members TenantList // in the order of the lines

	// These fields are valid only during updateLines. They count from the end, because the first member may leave meanwhile.
	second        *Tenant
	followerCount int
	behindCount   int // the followers that are behind a wide task

	tree   *tenantTree // nil unless the cohort is in tenantTree.cohorts
	asleep []*Tenant   // members that are set aside, in tree order; they are not in tenantTree.setAside
	scout  *Tenant     // the member that the current walk has woken last, or nil
}

// A TenantList is a sequence of tenants.
type TenantList interface {
	Len() int
	Tenant(k int) *Tenant
}

// SetCohort records the tenant's cohort, which is nil if it has none.
func (x *Tenant) SetCohort(g *Cohort) {
	if old := x.cohort; x.isAsleep {
		old.asleep, x.isAsleep = slices.DeleteFunc(old.asleep, func(o *Tenant) bool { return o == x }), false
		old.tree.setAside = append(old.tree.setAside, x)
	}
	x.cohort = g
}

// HasClaim reports whether anything is reserved for a tenant or promised to it, which sets it apart from a cohort.
func (m *Machine) HasClaim(x *Tenant) bool { return m.HasReservation(x) || x.isStartPromised() }

// MayPrecede reports whether x is ahead of a tenant with the same terms in all lines, as it must be to stand before it in a cohort.
// A job that was paused or updated may have another place in a line than its age suggests.
func (x *Tenant) MayPrecede(other *Tenant) bool {
	if x.submittedAt > other.submittedAt || x.isBehindWideTask && !other.isBehindWideTask {
		return false
	}
	return slices.EqualFunc(x.accounts, other.accounts, func(a, b *fair.Account) bool { return a == nil || a.StaysAheadOf(b) })
}

// tenantsInLines returns the waiting tenants that must pass a line, except for followers.
func (m *Machine) tenantsInLines() (all []*Tenant) {
	for _, x := range m.provider.Representatives() {
		if !x.MustPassLines() {
			continue
		}
		all = append(all, x)
		if g := x.cohort; g != nil {
			g.second, g.followerCount, g.behindCount = nil, g.Members.Len()-2, 0
			if g.followerCount >= 0 {
				g.second = g.Members.Tenant(1)
				all = append(all, g.second)
			}
		}
	}
	return all
}

// leadsFollowers reports whether a tenant from tenantsInLines stands for the rest of its cohort.
func (x *Tenant) leadsFollowers() bool { return x.cohort != nil && x.cohort.second == x }

// fromEnd returns the member that has k others behind it.
func (g *Cohort) fromEnd(k int) *Tenant { return g.Members.Tenant(g.Members.Len() - 1 - k) }

// countBehind records which followers are behind the wide task of one line.
func (g *Cohort) countBehind(isBehind func(*Tenant) bool) {
	g.behindCount = max(g.behindCount, sort.Search(g.followerCount, func(k int) bool { return !isBehind(g.fromEnd(k)) }))
}

// markFollowers sets isBehindWideTask of the followers. It visits only those for which the value changes.
func (g *Cohort) markFollowers() {
	for k := g.behindCount - 1; k >= 0 && !g.fromEnd(k).isBehindWideTask; k-- {
		g.fromEnd(k).isBehindWideTask = true
	}
	for k := g.behindCount; k < g.followerCount && g.fromEnd(k).isBehindWideTask; k++ {
		g.fromEnd(k).isBehindWideTask = false
	}
}
