package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file rebalances tasks that wait at one peer while other nodes are idle. Stealing relies on estimates, which may
// be wrong. A thief that took twenty one-minute tasks for short tasks keeps them, and other thieves cannot steal them
// if they have been sub-granted too often or belong to the thief's own home node. A grantor that has free cores, or
// offers from peers with free cores, therefore recalls some of the granted tasks that have not started.

// levelEvery is how long cores must be idle, and holders must have had the tasks, before tasks are recalled.
const levelEvery = time.Second

func (c *grantor) levelSoon() {
	if c.levelAt != never || !slices.ContainsFunc(c.downList, func(d *downlink) bool { return !d.empty() }) {
		return // a check is already scheduled, or no peer holds tasks
	}
	c.levelAt = c.now + levelEvery
	c.alarm(c.levelAt)
}

func (c *Core) levelDue() {
	if c.comes(&c.levelAt) && c.level() {
		c.levelSoon()
	}
}

// A lender is a peer that holds possibly unstarted tasks of one job from this node.
type lender struct {
	*downlink
	id      JobID
	waiting uint64
}

// level recalls as many tasks as there are idle cores. It begins with the holders that may have the most waiting tasks,
// and takes at most half from each. It reports whether any holder may have waiting tasks.
func (c *Core) level() (any bool) {
	var all []lender
	for _, d := range c.downList {
		for _, id := range d.order {
			l := lender{d, id, 0}
			for k := range d.jobs[id] {
				if h := &d.jobs[id][k]; c.mayReturn(d, id, h) {
					l.waiting += h.Len()
				}
			}
			if l.waiting > 0 && d.open && !d.cut {
				all = append(all, l)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b lender) int { return cmp.Compare(b.waiting, a.waiting) })
	asked := uint64(0)
	for _, l := range all {
		idle := c.idleFor(l.downlink, l.id)
		want := min(idle-min(idle, asked), (l.waiting+1)/2)
		asked += want
		for k := len(l.jobs[l.id]) - 1; k >= 0 && want > 0; k-- { // the tasks granted last start last
			if h := &l.jobs[l.id][k]; c.mayReturn(l.downlink, l.id, h) {
				n := min(want, h.Len())
				l.collect(&l.recalls, Piece{l.id, Span{h.Hi - n, h.Hi}, h.attempt})
				want -= n
			}
		}
	}
	return len(all) > 0
}

// mayWait reports whether the hold was granted at least levelEvery ago and its holder has not reported a start.
func (h *hold) mayWait(now time.Duration) bool {
	return !h.known && !h.suspect && h.limbo == 0 && now-h.since >= levelEvery
}

// mayReturn reports whether a hold may be recalled. A task that failed to start on this node stays with its holder for
// elsewhereWithin, unless another waiting peer may be able to start it.
func (c *Core) mayReturn(d *downlink, id JobID, h *hold) bool {
	if !h.mayWait(c.now) {
		return false
	}
	not := c.excludedFor(id, h.Lo)
	return !slices.Contains(not, c.cfg.ID) || c.now-h.since >= elsewhereWithin || slices.ContainsFunc(c.offering, func(o *downlink) bool {
		return o != d && o.waits() && o.offers[0].Cores > 0 && !slices.Contains(not, o.peer)
	})
}

// idleFor returns how many of the job's tasks held by d could start on idle cores, locally or at peers with pending
// offers.
func (c *Core) idleFor(d *downlink, id JobID) (n uint64) {
	var t *Terms
	if j := c.jobs[id]; j != nil {
		if t = &j.terms; j.cancelled || j.paused || j.queued() {
			return 0
		}
		if c.barredJob(j) == "" && c.fits(t) {
			n = uint64(c.free())
		}
	}
	for _, u := range c.upOrder {
		if h := u.held(id); h != nil && t == nil {
			if t = &h.terms; h.unstarted > 0 {
				return 0
			}
			if c.fits(t) {
				n = uint64(c.free())
			}
		}
	}
	if t == nil {
		return 0
	}
	for _, o := range c.offering {
		if o != d && o.waits() && o.offers[0].Cores > 0 && o.offers[0].unable(o.peer, t) == "" && o.dirOf(id, t) == "" {
			n += uint64(min(o.offers[0].Cores, demandMost))
		}
	}
	return n * uint64(task.One) / uint64(t.Needs.CoresOrOne())
}
