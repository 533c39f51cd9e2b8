package core

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file reserves capacity for local jobs that start at a known time (PauseJob.In). At that time, as many of the
// job's tasks as fit start ahead of all other tasks. Until then another task may use the capacity if the 90th
// percentile of its run time indicates that it will finish first. A longer task must fit beside the reservation and
// beside the runs that are expected to outlast the start time. The longer the tasks, the earlier the capacity is
// vacated, and no task is ever stopped to make room.
//
// A task that is held up in this way makes no reservation of its own (reserve.go), because shorter tasks may overtake
// it. If it came from a peer, it is handed back.
//
// Reserving capacity on other nodes was rejected, because the tasks would have to be granted before their start time.

const (
	// unmeasured is the assumed run time of a task if no similar task has finished yet.
	unmeasured = 10 * time.Minute

	reasonAhead = "resources are reserved for a job that starts soon"
)

// later is a tenant's state for a scheduled start.
type later struct {
	begins   time.Duration // when the paused job is expected to resume; 0 if it is not paused or the time is unknown
	promised uint64        // number of its tasks that start ahead of all other tasks
}

// setLater records that a tenant's job is paused and expected to resume after in (0 if unknown), or that it resumes
// now.
func (c *machine) setLater(x *tenant, paused bool, in time.Duration) {
	if x.begins > 0 {
		c.coming = slices.DeleteFunc(c.coming, func(o *tenant) bool { return o == x })
	}
	switch {
	case paused && in > 0:
		x.later = later{begins: c.now + in}
		k, _ := slices.BinarySearchFunc(c.coming, x.begins, func(o *tenant, at time.Duration) int { return cmp.Or(cmp.Compare(o.begins, at), -1) })
		c.coming = slices.Insert(c.coming, k, x)
	case !paused && x.begins > 0:
		x.later = later{promised: c.promises(x)}
		c.begun = append(c.begun, x)
	case paused:
		x.later = later{}
	}
	c.stir()
}

// promises returns the number of a tenant's tasks for which capacity is reserved: as many as are queued and can run on
// this machine at once.
func (c *machine) promises(x *tenant) uint64 {
	n := x.most()
	for k := c.last(x.terms); k >= ofCores && n > 0; k-- {
		if need := c.need(x.terms, k); need > 0 {
			n = min(n, uint64(max(0, c.stock[k].has)/need))
		}
	}
	return n
}

// lasts returns a pessimistic estimate of a task's run time: the 90th percentile, if it is known.
func (c *machine) lasts(t *Terms) time.Duration {
	switch s := c.est.find(t.Name); {
	case s != nil && s.samples > 0:
		return s.p90
	case t.Estimate > 0 && t.Estimate != guess: // measured by the home node
		return min(t.Estimate, maxEstimate)
	}
	return unmeasured
}

// endsAfter reports whether the run is expected to continue past at. An overdue run is expected to need as much time
// again as it has already taken.
func (r *running) endsAfter(at, now time.Duration) bool {
	end := r.since + r.lasts
	if end < now {
		end = now + now - r.since
	}
	return end > at && !r.halted && !r.taken
}

// besideTimed returns how much of resource k a task that starts now may use, given the reservations of scheduled jobs
// that start before the task ends. It also returns the first of these jobs. left may be negative. Because there may be
// thousands of scheduled jobs, the search stops as soon as nothing is left.
func (c *machine) besideTimed(t *Terms, k int) (left task.Amount, first *tenant) {
	left = unlimited
	for _, x := range c.coming {
		if left <= 0 || x.begins >= c.now+c.lasts(t) {
			break
		}
		need := c.need(x.terms, k)
		if need == 0 {
			continue
		}
		if n := c.promises(x); n > 0 {
			if first == nil {
				left, first = c.freeAt(k, x.begins), x
			}
			left -= need * task.Amount(n)
		}
	}
	return left, first
}

// freeAt returns how much of resource k is expected to be free at the given time, counting only the current runs.
func (c *machine) freeAt(k int, at time.Duration) task.Amount {
	left := c.stock[k].has
	for _, r := range c.runs {
		if !r.endsAfter(at, c.now) {
			continue
		}
		if k == ofCores && !r.lent {
			left -= r.cores
		}
		for _, h := range r.holds {
			if h.of == k {
				left -= h.amount
			}
		}
	}
	return left
}

// waitsForTimed returns the tenant of the scheduled job that has reserved the room that a task needs, or nil.
func (c *machine) waitsForTimed(t *Terms) *tenant {
	for k := c.last(t); k >= ofCores && len(c.coming) > 0 && !t.Child; k-- {
		if need := c.need(t, k); need > 0 {
			if left, first := c.besideTimed(t, k); need > left {
				return first
			}
		}
	}
	return nil
}

// startTimed starts the tasks of scheduled jobs that are now due. Resources that they still lack are reserved for them,
// in the order of the jobs.
func (c *machine) startTimed() {
	c.begun = slices.DeleteFunc(c.begun, func(x *tenant) bool { return x.promised == 0 || !x.pending() })
	var first []*tenant
	for _, x := range c.begun {
		if !c.wantsRoom(x) {
			continue
		}
		x.leaf.SetWant(true)
		for started := true; started && x.promised > 0 && x.pending(); {
			started, _ = c.startOf(x)
		}
		if x.promised == 0 || !c.wantsRoom(x) {
			c.release(x)
			continue
		}
		c.reserve(x, append(first, x)...)
		first = append(first, x)
	}
}

// returnTimed hands back tasks of other home nodes that cannot start because of a scheduled job's reservation.
func (c *Core) returnTimed() {
	for _, u := range c.upOrder {
		for _, h := range u.order {
			if h.unstarted == 0 || c.waitsForTimed(&h.terms) == nil {
				continue
			}
			var back []Piece
			for _, q := range h.waiting() {
				back = append(back, h.piece(q))
			}
			u.handBack(h, back, reasonAhead)
		}
		u.tidy()
	}
}

// sayTimed describes the reservation for a tenant's scheduled start, or returns "" if it has none.
func (c *machine) sayTimed(x *tenant) string {
	if x == nil || x.begins == 0 || c.promises(x) == 0 {
		return ""
	}
	return fmt.Sprintf("; this node reserves room for %d of them by then", c.promises(x))
}
