// Package fair decides which job gets the next turn, which is one worker's time slice. It is pure: the caller provides
// the locking, reads the clock, and reports how much time each turn used.
//
// # States
//
// A job is queued while it wants another turn and its limit allows one. It may have outstanding turns (taken but not
// yet settled) at the same time. A job is away while it is not queued and has no outstanding turn. Groups, which
// represent tenants, contain jobs and other groups. A group is queued while any of its children is. Jobs and groups are
// both called entities.
//
// # Rules
//
// Each level of the tree is ordered by virtual runtime, which is service × 1024 ÷ weight, as in the Linux kernel's CFS
// (kernel/sched/fair.c). Take descends from the root, choosing the child with the least virtual runtime at each level,
// and the older child in a tie.
// A turn is charged at every level as soon as it is taken, for one slice or the job's usual task duration, whichever is
// longer. The charge is corrected when the turn is settled. Charging only afterwards would give one job all the workers
// that ask at the same time (scx_flatcg). Renew settles a turn and extends it if no other job is further behind.
//
// The floor of a group is the virtual runtime of the child that was most recently chosen as its least. It never
// decreases (see also RaiseFloors). Lag is measured against the floor:
//
//   - An entity that goes away remembers its virtual runtime and how far it was below the floor, up to maxCreditSlices.
//     It returns at that distance below the current floor, or with its old virtual runtime if that is greater. Absence
//     therefore earns no credit, but does pay off debt.
//   - An entity that could not use its share, because it ran out of work or reached its limit, is requeued at most
//     maxCreditSlices below the floor. Any such bound keeps it first in line for as much as it can use. Clamping
//     continuously instead deprives it of its share (Jain's index was 0.72 in a simulation).
//   - A new entity starts one slice in debt. Otherwise a stream of one-task jobs would starve all other jobs.
//   - A job that waits behind lighter jobs which have not started gets its share of their first turns (backlog.go).
//
// A group may have a guaranteed minimum and a ceiling for each resource (share.go). Groups below their minimum take
// priority regardless of weights, starting with the group that holds the smallest fraction of its minimum, as in
// Hadoop's Fair Scheduler. A job is not queued if its next turn would exceed a ceiling. If the caller charges time ×
// Part(needs), the queue provides dominant resource fairness over time (Ghodsi et al., NSDI 2011). Running turns may be
// preempted in favour of a job that is below its share (preempt.go). A Line orders the jobs that wait for a resource
// which turns cannot share over time (line.go).
//
// # Invariants
//
// The queue's prepaid time equals the sum paid by the outstanding turns, to the nanosecond. Every settlement checks
// that the two are zero together. A job is in its group's heap if and only if it is queued. Virtual times are compared
// by subtraction, so they may wrap around.
//
// # Rejected alternatives
//
// EEVDF's eligibility and deadlines gained nothing over least virtual runtime in a simulation, though a latency
// requirement could justify them. Using the weighted average V in place of the floor was also rejected: a heavily
// weighted job that can use only a little time slows V down, which gives credit to every job that leaves and returns.
//
// This package exists for filch itself, and is not recommended for other programs.
package fair

import (
	"fmt"
	"time"
)

// A Queue decides which job gets the next turn. It is a tree in which groups (tenants) contain groups and jobs, and
// every level is ordered by virtual runtime. It is a plain data structure: the caller provides the locking, reads the
// clock and reports the time used.
type Queue struct {
	root         Group
	slice        time.Duration
	queuedJobs   int    // number of queued jobs
	turnsOut     int    // number of turns that have been taken and not yet settled
	lastSerial   uint32 // the serial of the newest entity
	prepaidNanos int64  // nanoseconds charged in advance for the unsettled turns

	groupsWithMinOrCeiling []*Group // groups that have a minimum or a ceiling
	capacity               []int64  // capacity of each resource; unknown if missing or less than 1
}

// NewQueue returns an empty queue in which each turn is charged at least slice in advance.
func NewQueue(slice time.Duration) *Queue {
	q := &Queue{slice: max(slice, 1)}
	q.root.init(q, nil, defaultWeight)
	return q
}

// Root returns the group that holds the tenants.
func (q *Queue) Root() *Group { return &q.root }

// Slice returns the minimum time that a turn is charged in advance.
func (q *Queue) Slice() time.Duration { return q.slice }

// TurnsOut returns the number of turns that have been taken and not settled.
func (q *Queue) TurnsOut() int { return q.turnsOut }

// A Turn is a worker's time slice on one job. It is charged when it is taken, so that workers asking at the same time
// spread over the jobs instead of all choosing the least served job.
type Turn struct {
	Job  *Job
	paid int64 // time charged for the turn so far, in nanoseconds
}

// Paid returns the time that has been charged for the turn so far.
func (t *Turn) Paid() time.Duration { return time.Duration(t.paid) }

// HasLimits reports whether any group has a minimum or a ceiling.
func (q *Queue) HasLimits() bool { return len(q.groupsWithMinOrCeiling) > 0 }

// Empty reports whether no job wants a turn.
func (q *Queue) Empty() bool { return len(q.root.heap) == 0 }

// Take starts a turn on the job that has received the least of its share, within the group that has received the least
// of its share. It returns false if no job wants a turn.
func (q *Queue) Take() (Turn, bool) {
	if len(q.groupsWithMinOrCeiling) > 0 {
		if j := q.applyMinimaAndCeilings(); j != nil {
			return q.TakeFor(j), true
		}
	}
	if q.Empty() {
		return Turn{}, false
	}
	e := &q.root.entity
	for e.group != nil {
		e = e.group.leastServedChild()
	}
	return q.TakeFor(e.job), true
}

// TakeFor starts a turn on j even if another job is next. It is meant for work that has waited for its resources and
// now has them.
func (q *Queue) TakeFor(j *Job) Turn {
	t := Turn{Job: j, paid: max(int64(q.slice), j.usualTaskNanos)}
	j.addTurnsOut(1)
	j.markActive()
	if j.resourcesPerTurn != nil {
		j.holdResources(1)
	}
	q.turnsOut++
	q.prepaidNanos += t.paid
	j.charge(t.paid)
	j.updateQueued()
	return t
}

// Renew settles t, a turn of a job that has more work, for the time used. If no other job is further behind, it charges
// for a new turn in t and returns true. Otherwise the turn ends, and Renew returns false.
func (q *Queue) Renew(t *Turn, used time.Duration) bool {
	j := t.Job
	j.settle(t.paid, max(0, int64(used)))
	j.usedNanos += max(0, int64(used))
	q.prepaidNanos -= t.paid
	if !j.confirmLeastServed() || len(q.groupsWithMinOrCeiling) > 0 && q.applyMinimaAndCeilings() != nil {
		t.paid = 0
		j.addTurnsOut(-1)
		q.turnsOut--
		q.checkPrepaid()
		if j.resourcesPerTurn != nil {
			j.holdResources(-1)
		}
		j.updateQueued()
		return false
	}
	t.paid = max(int64(q.slice), j.usualTaskNanos)
	q.prepaidNanos += t.paid
	j.charge(t.paid)
	return true
}

// Least returns the job that Take would take a turn on, or nil.
func (q *Queue) Least() *Job {
	if len(q.groupsWithMinOrCeiling) > 0 {
		if j := q.applyMinimaAndCeilings(); j != nil {
			return j
		}
	}
	if q.Empty() {
		return nil
	}
	e := &q.root.entity
	for e.group != nil {
		e = e.group.heap[0]
	}
	return e.job
}

// Queued returns the number of jobs that want a turn and may have one.
func (q *Queue) Queued() int { return q.queuedJobs }

// TopUp adds more to the charge of a running turn, so that an overrun is charged as it happens and not only when the
// task ends.
func (q *Queue) TopUp(t *Turn, more time.Duration) {
	if more <= 0 {
		return
	}
	t.paid += int64(more)
	q.prepaidNanos += int64(more)
	t.Job.charge(int64(more))
}

// Settle ends a turn that held its worker for the time used. The job is refunded or charged the difference from the
// advance payment.
func (q *Queue) Settle(t Turn, used time.Duration) {
	j := t.Job
	if j.turnsOut <= 0 || q.turnsOut <= 0 {
		panic(fmt.Sprintf("fair: settling a turn of a job with %d turns out", j.turnsOut))
	}
	j.addTurnsOut(-1)
	q.turnsOut--
	q.prepaidNanos -= t.paid
	q.checkPrepaid()
	j.settle(t.paid, max(0, int64(used)))
	if j.usedNanos == 0 && used > 0 {
		j.creditHeavierSiblings(used)
	}
	j.usedNanos += max(0, int64(used))
	if j.resourcesPerTurn != nil {
		j.holdResources(-1)
	}
	j.updateQueued()
}

// checkPrepaid panics if time is prepaid while no turn is outstanding, or the reverse.
func (q *Queue) checkPrepaid() {
	if q.prepaidNanos < 0 || (q.turnsOut == 0) != (q.prepaidNanos == 0) {
		panic(fmt.Sprintf("fair: %d turns are out, but %d ns are paid ahead", q.turnsOut, q.prepaidNanos))
	}
}

// NiceMin and NiceMax bound a nice value, as nice(2) does.
const (
	NiceMin = -20
	NiceMax = 19
)

// defaultWeight is the weight of nice 0. Virtual time of a job or group of this weight runs as fast as real time.
const defaultWeight = 1024

// niceWeights is the Linux kernel's sched_prio_to_weight (kernel/sched/core.c):
// each step of nice changes the share by a factor of about 1.25.
var niceWeights = [NiceMax - NiceMin + 1]int64{
	88761, 71755, 56483, 46273, 36291,
	29154, 23254, 18705, 14949, 11916,
	9548, 7620, 6100, 4904, 3906,
	3121, 2501, 1991, 1586, 1277,
	1024, 820, 655, 526, 423,
	335, 272, 215, 172, 137,
	110, 87, 70, 56, 45,
	36, 29, 23, 18, 15,
}

// WeightOf returns the weight of a nice value from NiceMin to NiceMax, or an
// error that names the bounds.
func WeightOf(nice int) (int64, error) {
	if nice < NiceMin || nice > NiceMax {
		return 0, fmt.Errorf("fair: nice %d is outside the allowed range %d..%d", nice, NiceMin, NiceMax)
	}
	return niceWeights[nice-NiceMin], nil
}
