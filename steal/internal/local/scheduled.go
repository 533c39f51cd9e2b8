package local

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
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

// assumedRunTimeIfUnknown is the assumed run time of a task if no similar task has finished yet. It is long, so that an
// unknown task does not take the cores of a job that is scheduled to start soon.
const assumedRunTimeIfUnknown = 10 * time.Minute

// scheduledStart holds the state of a tenant with a job that is paused until a known time.
type scheduledStart struct {
	startsAt          time.Duration // when the paused job is expected to resume; 0 if it is not paused or the time is unknown
	priorityTaskCount uint64        // the number of the job's tasks that start ahead of all other tasks
}

// SetScheduledStart records that a tenant's job is paused and expected to resume after in (0 if unknown), or that it
// resumes now.
func (m *Machine) SetScheduledStart(x *Tenant, paused bool, in time.Duration) {
	if x.startsAt > 0 {
		m.scheduledTenants = slices.DeleteFunc(m.scheduledTenants, func(o *Tenant) bool { return o == x })
	}
	switch {
	case paused && in > 0:
		x.scheduledStart = scheduledStart{startsAt: m.Now + in}
		k, _ := slices.BinarySearchFunc(m.scheduledTenants, x.startsAt, func(o *Tenant, at time.Duration) int { return cmp.Or(cmp.Compare(o.startsAt, at), -1) })
		m.scheduledTenants = slices.Insert(m.scheduledTenants, k, x)
	case !paused && x.startsAt > 0:
		x.scheduledStart = scheduledStart{priorityTaskCount: m.reservedTaskCount(x)}
		m.dueTenants = append(m.dueTenants, x)
	case paused:
		x.scheduledStart = scheduledStart{}
	}
	m.RecheckEntitlement()
}

// reservedTaskCount returns the number of a tenant's tasks for which capacity is reserved: as many as are queued and
// can run on this machine at once.
func (m *Machine) reservedTaskCount(x *Tenant) uint64 {
	n := x.MaxConcurrent()
	for k := m.lastResourceIndex(x.terms); k >= ResCores && n > 0; k-- {
		if need := m.resourceNeed(x.terms, k); need > 0 {
			n = min(n, uint64(max(0, m.resources[k].capacity)/need))
		}
	}
	return n
}

// pessimisticRunTime returns a pessimistic estimate of a task's run time: the 90th percentile, if it is known.
func (m *Machine) pessimisticRunTime(t *proto.Terms) time.Duration {
	switch s := m.Estimator.Find(t.Name); {
	case s != nil && s.Samples > 0:
		return s.P90
	case t.Estimate > 0 && t.Estimate != proto.DefaultRunTime: // the home node has measured the run time
		return min(t.Estimate, proto.MaxRunTimeSample)
	}
	return assumedRunTimeIfUnknown
}

// endsAfter reports whether the task is expected to continue past at. An overdue task is expected to need as much time
// again as it has already taken.
func (r *ActiveRun) endsAfter(at, now time.Duration) bool {
	end := r.startedAt + r.expectedRunTime
	if end < now {
		end = now + now - r.startedAt
	}
	return end > at && !r.halted && !r.preempted
}

// roomBesideScheduled returns how much of resource k a task that starts now may use, given the reservations of
// scheduled jobs that start before the task ends. It also returns the first of these jobs. left may be negative.
// Because there may be thousands of scheduled jobs, the search stops as soon as nothing is left.
func (m *Machine) roomBesideScheduled(t *proto.Terms, k int) (left task.Amount, first *Tenant) {
	left = UnlimitedAmount
	for _, x := range m.scheduledTenants {
		if left <= 0 || x.startsAt >= m.Now+m.pessimisticRunTime(t) {
			break
		}
		need := m.resourceNeed(x.terms, k)
		if need == 0 {
			continue
		}
		if n := m.reservedTaskCount(x); n > 0 {
			if first == nil {
				left, first = m.expectedFreeAt(k, x.startsAt), x
			}
			left -= need * task.Amount(n)
		}
	}
	return left, first
}

// expectedFreeAt returns how much of resource k is expected to be free at the given time, counting only the tasks that
// are running now.
func (m *Machine) expectedFreeAt(k int, at time.Duration) task.Amount {
	left := m.resources[k].capacity
	for _, r := range m.runs {
		if !r.endsAfter(at, m.Now) {
			continue
		}
		if k == ResCores && !r.coresLent {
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

// BlockingScheduledTenant returns the tenant of the scheduled job that has reserved the room that a task needs, or nil.
func (m *Machine) BlockingScheduledTenant(t *proto.Terms) *Tenant {
	for k := m.lastResourceIndex(t); k >= ResCores && len(m.scheduledTenants) > 0 && !t.Child; k-- {
		if need := m.resourceNeed(t, k); need > 0 {
			if left, first := m.roomBesideScheduled(t, k); need > left {
				return first
			}
		}
	}
	return nil
}

// startScheduled starts the tasks of scheduled jobs that are now due. Resources that they still lack are reserved for
// them, in the order of the jobs.
func (m *Machine) startScheduled() {
	m.dueTenants = slices.DeleteFunc(m.dueTenants, func(x *Tenant) bool { return x.priorityTaskCount == 0 || !x.HasPendingTasks() })
	var first []*Tenant
	for _, x := range m.dueTenants {
		if !m.hasStartableTask(x) {
			continue
		}
		x.leaf.SetWant(true)
		for started := true; started && x.priorityTaskCount > 0 && x.HasPendingTasks(); {
			started, _ = m.StartNextTask(x)
		}
		if x.priorityTaskCount == 0 || !m.hasStartableTask(x) {
			m.ReleaseReservations(x)
			continue
		}
		m.reserve(x, append(first, x)...)
		first = append(first, x)
	}
}

// DescribeScheduled describes the reservation for a tenant's scheduled start, or returns "" if it has none.
func (m *Machine) DescribeScheduled(x *Tenant) string {
	if x == nil || x.startsAt == 0 || m.reservedTaskCount(x) == 0 {
		return ""
	}
	return fmt.Sprintf("; %s reserves room for %d of them by then", m.OwnName(), m.reservedTaskCount(x))
}
