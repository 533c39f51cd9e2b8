package local

import (
	"cmp"
	"slices"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file implements priority inheritance for frozen commands. A frozen command keeps its devices and memory. A
// tenant that needs them for its next task would have to wait for the turn of the command's tenant, however small its
// weight. Therefore:
//   - the command is thawed on the turn of the tenant that waits for it, and
//   - it is not frozen while that tenant is entitled to a core.
//
// Functions inherit priority too: a child has the weight of the call that waits for it, and starts in its place
// (blocked.go).

// isBlockedByRun reports whether a tenant's next task lacks a resource, other than cores, that the started task r
// holds.
func (m *Machine) isBlockedByRun(x *Tenant, r *ActiveRun) bool {
	k := m.lackingResource(x.terms, 1, ResCores+1)
	return k != noShortage && slices.ContainsFunc(r.resources, func(h resourceUse) bool { return h.resourceIndex == k })
}

// thawBlockerOf resumes a frozen command that holds a resource which the tenant's next task lacks, in place of starting
// that task. It reports whether it found such a command and a core for it.
func (m *Machine) thawBlockerOf(x *Tenant) bool {
	if m.preemption.preemptibleRuns == 0 || !m.IsOwedRun(x) { // unless x is owed a core, the command would be frozen again a second later
		return false
	}
	var frozen []proto.Piece
	for p, r := range m.runs {
		if r.frozenAt > 0 && r.frozenFor != nil && !r.preempted && m.isBlockedByRun(x, r) {
			frozen = append(frozen, p)
		}
	}
	if len(frozen) == 0 {
		return false
	}
	p := slices.MinFunc(frozen, func(a, b proto.Piece) int {
		return cmp.Or(cmp.Compare(m.runs[a].frozenAt, m.runs[b].frozenAt), m.compareYoungestFirst(b, a))
	})
	return m.thawRun(p, false)
}

// resourceBlockedTenants returns the tenants that are entitled to a core but lack another resource for their next task.
func (m *Machine) resourceBlockedTenants() (all []*Tenant) {
	for _, x := range m.provider.WaitingTenants() {
		if m.lackingResource(x.terms, 1, ResCores+1) != noShortage && m.IsOwedRun(x) {
			all = append(all, x)
		}
	}
	return all
}
