package local

import (
	"slices"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// KeepRoom allocates the resources of a task that has yet to arrive, for the tenant that dispatch is starting.
func (m *Machine) KeepRoom(t *proto.Terms) *ActiveRun {
	r := &ActiveRun{cores: m.CoresOf(t)}
	r.mode = m.startModeFor(r.cores)
	m.chargeRun(r, proto.Piece{Span: proto.Span{Lo: 0, Hi: 1}}, t)
	m.addCoreUse(r, r.cores)
	m.allocateResources(r, t)
	m.keptRooms = append(m.keptRooms, r)
	return r
}

// ReleaseRoom reverses KeepRoom, and starts the next task of x in that room. Both r and x may be nil.
func (m *Machine) ReleaseRoom(r *ActiveRun, x *Tenant) {
	if r == nil {
		return
	}
	m.keptRooms = slices.DeleteFunc(m.keptRooms, func(o *ActiveRun) bool { return o == r })
	m.addCoreUse(r, -r.cores)
	m.releaseResources(r)
	m.tenants.queue.Settle(r.advanceCharge, 0)
	m.RecheckEntitlement()
	if x == nil {
		return
	}
	// The task has had its turn, so it goes before all that have reserved since. They reserve again in this step.
	for _, other := range m.reservingTenants() {
		if other.PendingStartAsks() == 0 {
			m.ReleaseReservations(other)
			if other.hasPreempted {
				defer m.reserve(other)
			}
		}
	}
	for i := range m.lines {
		if l := &m.lines[i]; l.ceiling != nil {
			l.ceiling.Reserve(l.resource, nil)
		}
	}
	m.oversub.allowedForCurrentStart = r.mode == startOversubscribed
	x.isBehindWideTask = false
	m.StartNextTask(x)
	m.oversub.allowedForCurrentStart = false
}

// ExpectedWait estimates how long a tenant's next task would wait if it had a reservation. It returns 0 if the machine
// has room, or can make room by preemption.
func (m *Machine) ExpectedWait(x *Tenant) (wait time.Duration) {
	if x.leaf.Capped() != nil {
		wait = proto.OversubscribeDelay
	}
	for k := range m.resources {
		r, need := &m.resources[k], m.resourceNeed(x.terms, k)
		lacks := need - (r.capacity - r.used) - m.amountBeingFreed(k)
		switch {
		case need == 0:
		case lacks <= 0 && (r.reservedFor == nil || r.reservedFor == x || r.reservedFor.terms.IsFiller() || m.Fits(x.terms)):
		case m.preemption.preemptibleRuns > 0 && len(m.selectRunsToPreempt(x, k, lacks)) > 0:
		case k > ResCores:
			wait = max(wait, m.longestRunInLine(m.lineIndex(k)))
		case !x.terms.NeedsScarce():
			wait = proto.OversubscribeDelay
		}
	}
	return wait
}
