package local

import "slices"

// Each walk of the tenant tree wakes the tenants that were set aside. To keep a long line for a device cheap, this file wakes
// only the last of a cohort in tree order, as a scout. If the walk sets the scout aside before anything else happens, it would
// have done the same with the others, which leaves them as they are. Otherwise the next to last is woken, and so on.

// A Cohort is shared by the tenants of interchangeable jobs that have started nothing (core/cohort.go).
type Cohort struct {
	tree   *tenantTree // nil unless the cohort is in tenantTree.cohorts
	asleep []*Tenant   // members that are set aside, in tree order; they are not in tenantTree.setAside
	scout  *Tenant     // the member that the current walk has woken last, or nil
}

// SetCohort records the tenant's cohort, which is nil if it has none.
func (x *Tenant) SetCohort(g *Cohort) {
	if old := x.cohort; x.isAsleep {
		old.asleep, x.isAsleep = slices.DeleteFunc(old.asleep, func(o *Tenant) bool { return o == x }), false
		old.tree.setAside = append(old.tree.setAside, x)
	}
	x.cohort = g
}

// setAside remembers a tenant that could not use its turn, for the next walk.
func (m *Machine) setAside(x *Tenant) {
	t, g := &m.tenants, x.cohort
	isInOrder := g != nil && (len(g.asleep) == 0 || x.leaf.ReturnsAfter(g.asleep[len(g.asleep)-1].leaf))
	switch {
	case x.isAsleep:
	case isInOrder && x.hasCoreTurn && m.isStuck(x):
		if g.tree == nil {
			g.tree, t.cohorts = t, append(t.cohorts, g)
		}
		g.asleep, x.isAsleep = append(g.asleep, x), true
	default:
		t.setAside = append(t.setAside, x)
	}
}

// isStuck reports whether a turn would change nothing, because the first resource in a tenant's order is lacking and reserved.
func (m *Machine) isStuck(x *Tenant) bool {
	if !m.IsInUniformLines(x) || x.terms.IsFiller() {
		return false
	}
	lacking := m.lackingResource(x.terms, 1, ResMemory)
	for k := range m.resources {
		if k > lacking && m.resourceNeed(x.terms, k) > 0 || k != lacking && m.resources[k].reservedFor == x {
			return false
		}
	}
	return lacking != noShortage && m.resources[lacking].reservedFor != nil && x.IsBlockedOnRoom()
}

// wakeSetAside lets the tenants that were set aside compete again, or a scout in place of a cohort.
func (m *Machine) wakeSetAside() {
	t := &m.tenants
	for _, x := range t.setAside {
		x.leaf.SetWant(x.hasTasks())
	}
	t.setAside = t.setAside[:0]
	t.cohorts = slices.DeleteFunc(t.cohorts, func(g *Cohort) bool {
		g.scout = nil
		if len(g.asleep) == 0 {
			g.tree = nil
		}
		return g.tree == nil
	})
	t.scouted = append(t.scouted[:0], t.cohorts...)
	for t.wakeScouts() && !m.mayUseScouts() {
	}
}

// mayUseScouts reports whether a walk follows in plain tree order, in which a stuck tenant's turn starts or thaws no task.
func (m *Machine) mayUseScouts() bool {
	isPlainWalk := m.IdleCores() > 0 && !m.tenants.queue.HasLimits() && !m.provider.MayStartOutOfTurn()
	return isPlainWalk && m.borrowing.borrowers == 0 && !m.hasRun(func(r *ActiveRun) bool { return r.frozenAt > 0 })
}

// wakeScouts wakes another member of each cohort whose scout the walk has not reached, and reports whether there was any.
func (t *tenantTree) wakeScouts() bool {
	t.scouted = slices.DeleteFunc(t.scouted, func(g *Cohort) bool { return len(g.asleep) == 0 || g.scout != nil && !g.scout.WantsCore() })
	for _, g := range t.scouted {
		g.scout, g.asleep = g.asleep[len(g.asleep)-1], g.asleep[:len(g.asleep)-1]
		g.scout.isAsleep = false
		g.scout.MarkWantsCore()
	}
	return len(t.scouted) > 0
}
