package local

import "slices"

// Each walk of the tenant tree wakes the tenants that were set aside. To keep a long line for a device cheap, this file wakes
// only the last of a cohort (cohort.go) in tree order, as a scout. If the walk sets the scout aside before anything else happens, it would
// have done the same with the others, which leaves them as they are. Otherwise the next to last is woken, and so on.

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

// isStuck reports whether a turn would change nothing, because the tenant is behind a wide task, or because it lacks memory or a
// named resource and reserve would leave all reservations as they are.
func (m *Machine) isStuck(x *Tenant) bool {
	if !x.MustPassLines() || !x.IsBlockedOnRoom() {
		return false
	}
	if x.isBehindWideTask {
		return true
	}
	lacking, hasStopped := m.lackingResource(x.terms, 1, ResMemory), false
	for k := len(m.resources) - 1; k >= ResCores; k-- {
		switch keeper := m.resources[k].reservedFor; {
		case hasStopped && keeper == x:
			return false
		case hasStopped || m.resourceNeed(x.terms, k) == 0:
		case keeper == nil:
			return false
		default:
			hasStopped = keeper != x || k == lacking
		}
	}
	return lacking != noShortage
}

// wakeSetAside lets the tenants that were set aside compete again, or a scout in place of a cohort.
func (m *Machine) wakeSetAside() {
	t := &m.tenants
	t.cohorts = slices.DeleteFunc(t.cohorts, func(g *Cohort) bool {
		g.scout = nil
		if len(g.asleep) == 0 || !m.mayStayAsleep(g) {
			for _, x := range g.asleep {
				x.isAsleep, t.setAside = false, append(t.setAside, x)
			}
			g.tree, g.asleep = nil, nil
		}
		return g.tree == nil
	})
	for _, x := range t.setAside {
		x.leaf.SetWant(x.hasTasks())
	}
	t.setAside = t.setAside[:0]
	t.scouted = append(t.scouted[:0], t.cohorts...)
	for t.wakeScouts() && !m.mayUseScouts() {
	}
}

// mayStayAsleep reports whether a walk would treat a cohort's members alike. If the first is stuck, then so are the others.
func (m *Machine) mayStayAsleep(g *Cohort) bool {
	first := g.Members.Tenant(0)
	return m.isStuck(first) && !m.mustLetOthersStart(first)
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
