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
// (slack.go).

// lacksFrom reports whether a tenant's next task lacks a resource, other than cores, that run r holds.
func (c *machine) lacksFrom(x *tenant, r *running) bool {
	k := c.short(x.terms, 1, ofCores+1)
	return k != enough && slices.ContainsFunc(r.holds, func(h holding) bool { return h.of == k })
}

// thawFor thaws a command that holds a resource which the tenant's next task lacks, in place of starting that task. It
// reports whether it found such a command and a core for it.
func (c *machine) thawFor(x *tenant) bool {
	if c.yielding.runs == 0 || !c.owed(x) { // unless x is owed a core, the command would be frozen again a second later
		return false
	}
	var frozen []Piece
	for p, r := range c.runs {
		if r.frozen > 0 && !r.taken && c.lacksFrom(x, r) {
			frozen = append(frozen, p)
		}
	}
	if len(frozen) == 0 {
		return false
	}
	p := slices.MinFunc(frozen, func(a, b Piece) int {
		return cmp.Or(cmp.Compare(c.runs[a].frozen, c.runs[b].frozen), c.younger(b, a))
	})
	return c.goOn(p)
}

// waitedFor returns the tenants that are entitled to a core but lack another resource for their next task.
func (c *machine) waitedFor() (all []*tenant) {
	for _, x := range c.board.allWaiting() {
		if c.short(x.terms, 1, ofCores+1) != enough && c.owed(x) {
			all = append(all, x)
		}
	}
	return all
}
