package core

import (
	"cmp"
	"slices"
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
func (c *machine) isBlockedByRun(x *tenant, r *activeRun) bool {
	k := c.lackingResource(x.terms, 1, resCores+1)
	return k != noShortage && slices.ContainsFunc(r.resources, func(h resourceUse) bool { return h.resourceIndex == k })
}

// thawBlockerOf resumes a frozen command that holds a resource which the tenant's next task lacks, in place of starting
// that task. It reports whether it found such a command and a core for it.
func (c *machine) thawBlockerOf(x *tenant) bool {
	if c.preemption.preemptibleRuns == 0 || !c.isOwedRun(x) { // unless x is owed a core, the command would be frozen again a second later
		return false
	}
	var frozen []Piece
	for p, r := range c.runs {
		if r.frozenAt > 0 && r.frozenFor != nil && !r.preempted && c.isBlockedByRun(x, r) {
			frozen = append(frozen, p)
		}
	}
	if len(frozen) == 0 {
		return false
	}
	p := slices.MinFunc(frozen, func(a, b Piece) int {
		return cmp.Or(cmp.Compare(c.runs[a].frozenAt, c.runs[b].frozenAt), c.compareYoungestFirst(b, a))
	})
	return c.thawRun(p, false)
}

// resourceBlockedTenants returns the tenants that are entitled to a core but lack another resource for their next task.
func (c *machine) resourceBlockedTenants() (all []*tenant) {
	for _, x := range c.provider.waitingTenants() {
		if c.lackingResource(x.terms, 1, resCores+1) != noShortage && c.isOwedRun(x) {
			all = append(all, x)
		}
	}
	return all
}
