package core

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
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
	// assumedRunTimeIfUnknown is the assumed run time of a task if no similar task has finished yet.
	assumedRunTimeIfUnknown = 10 * time.Minute
)

// scheduledStart holds the state of a tenant with a job that is paused until a known time.
type scheduledStart struct {
	startsAt          time.Duration // when the paused job is expected to resume; 0 if it is not paused or the time is unknown
	priorityTaskCount uint64        // the number of the job's tasks that start ahead of all other tasks
}

// setScheduledStart records that a tenant's job is paused and expected to resume after in (0 if unknown), or that it
// resumes now.
func (c *machine) setScheduledStart(x *tenant, paused bool, in time.Duration) {
	if x.startsAt > 0 {
		c.scheduledTenants = slices.DeleteFunc(c.scheduledTenants, func(o *tenant) bool { return o == x })
	}
	switch {
	case paused && in > 0:
		x.scheduledStart = scheduledStart{startsAt: c.now + in}
		k, _ := slices.BinarySearchFunc(c.scheduledTenants, x.startsAt, func(o *tenant, at time.Duration) int { return cmp.Or(cmp.Compare(o.startsAt, at), -1) })
		c.scheduledTenants = slices.Insert(c.scheduledTenants, k, x)
	case !paused && x.startsAt > 0:
		x.scheduledStart = scheduledStart{priorityTaskCount: c.reservedTaskCount(x)}
		c.dueTenants = append(c.dueTenants, x)
	case paused:
		x.scheduledStart = scheduledStart{}
	}
	c.recheckEntitlement()
}

// reservedTaskCount returns the number of a tenant's tasks for which capacity is reserved: as many as are queued and
// can run on this machine at once.
func (c *machine) reservedTaskCount(x *tenant) uint64 {
	n := x.maxConcurrent()
	for k := c.lastResourceIndex(x.terms); k >= resCores && n > 0; k-- {
		if need := c.resourceNeed(x.terms, k); need > 0 {
			n = min(n, uint64(max(0, c.resources[k].capacity)/need))
		}
	}
	return n
}

// pessimisticRunTime returns a pessimistic estimate of a task's run time: the 90th percentile, if it is known.
func (c *machine) pessimisticRunTime(t *Terms) time.Duration {
	switch s := c.estimator.find(t.Name); {
	case s != nil && s.samples > 0:
		return s.p90
	case t.Estimate > 0 && t.Estimate != defaultRunTime: // the home node has measured the run time
		return min(t.Estimate, maxRunTimeSample)
	}
	return assumedRunTimeIfUnknown
}

// endsAfter reports whether the task is expected to continue past at. An overdue task is expected to need as much time
// again as it has already taken.
func (r *activeRun) endsAfter(at, now time.Duration) bool {
	end := r.startedAt + r.expectedRunTime
	if end < now {
		end = now + now - r.startedAt
	}
	return end > at && !r.halted && !r.preempted
}

// roomBesideScheduled returns how much of resource k a task that starts now may use, given the reservations of
// scheduled jobs that start before the task ends. It also returns the first of these jobs. left may be negative.
// Because there may be thousands of scheduled jobs, the search stops as soon as nothing is left.
func (c *machine) roomBesideScheduled(t *Terms, k int) (left task.Amount, first *tenant) {
	left = unlimitedAmount
	for _, x := range c.scheduledTenants {
		if left <= 0 || x.startsAt >= c.now+c.pessimisticRunTime(t) {
			break
		}
		need := c.resourceNeed(x.terms, k)
		if need == 0 {
			continue
		}
		if n := c.reservedTaskCount(x); n > 0 {
			if first == nil {
				left, first = c.expectedFreeAt(k, x.startsAt), x
			}
			left -= need * task.Amount(n)
		}
	}
	return left, first
}

// expectedFreeAt returns how much of resource k is expected to be free at the given time, counting only the tasks that
// are running now.
func (c *machine) expectedFreeAt(k int, at time.Duration) task.Amount {
	left := c.resources[k].capacity
	for _, r := range c.runs {
		if !r.endsAfter(at, c.now) {
			continue
		}
		if k == resCores && !r.coresLent {
			left -= r.cores
		}
		for _, h := range r.resources {
			if h.resourceIndex == k {
				left -= h.amount
			}
		}
	}
	return left
}

// blockingScheduledTenant returns the tenant of the scheduled job that has reserved the room that a task needs, or nil.
func (c *machine) blockingScheduledTenant(t *Terms) *tenant {
	for k := c.lastResourceIndex(t); k >= resCores && len(c.scheduledTenants) > 0 && !t.Child; k-- {
		if need := c.resourceNeed(t, k); need > 0 {
			if left, first := c.roomBesideScheduled(t, k); need > left {
				return first
			}
		}
	}
	return nil
}

// startScheduled starts the tasks of scheduled jobs that are now due. Resources that they still lack are reserved for
// them, in the order of the jobs.
func (c *machine) startScheduled() {
	c.dueTenants = slices.DeleteFunc(c.dueTenants, func(x *tenant) bool { return x.priorityTaskCount == 0 || !x.hasPendingTasks() })
	var first []*tenant
	for _, x := range c.dueTenants {
		if !c.hasStartableTask(x) {
			continue
		}
		x.leaf.SetWant(true)
		for started := true; started && x.priorityTaskCount > 0 && x.hasPendingTasks(); {
			started, _ = c.startNextTask(x)
		}
		if x.priorityTaskCount == 0 || !c.hasStartableTask(x) {
			c.releaseReservations(x)
			continue
		}
		c.reserve(x, append(first, x)...)
		first = append(first, x)
	}
}

// returnBlockedBySchedule hands back tasks of other home nodes that cannot start because of a scheduled job's
// reservation.
func (c *Core) returnBlockedBySchedule() {
	for _, u := range c.activeUplinks {
		for _, h := range u.jobList {
			if h.unstartedCount == 0 || c.blockingScheduledTenant(&h.terms) == nil {
				continue
			}
			var back []Piece
			for _, q := range h.unstartedSlots() {
				back = append(back, h.pieceOf(q))
			}
			u.handBack(h, back, cause.ScheduledStart)
		}
		u.pruneEmptyJobs()
	}
}

// describeScheduled describes the reservation for a tenant's scheduled start, or returns "" if it has none.
func (c *machine) describeScheduled(x *tenant) string {
	if x == nil || x.startsAt == 0 || c.reservedTaskCount(x) == 0 {
		return ""
	}
	return fmt.Sprintf("; this node reserves room for %d of them by then", c.reservedTaskCount(x))
}
