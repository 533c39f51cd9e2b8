package lease

import (
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file lets the commands of durable jobs survive an outage of their home node (Terms.Sleep).
//
// When a lease expires, the holder cannot know whether the home node is dead or cut off. A home node that is cut off
// grants the tasks to other nodes after LeaseTTL, so the holder's commands must not keep running. If the home node is
// dead, no other node can grant the tasks, and it adopts the commands when it comes back. This leads to two rules.
//
// First, the holder probes the home node's machine (Probe). If no process of the home node is running, the lease is
// extended as if a heartbeat had been acknowledged, because the next process waits for a full lease period before it
// grants tasks that may be out. This applies only to a lease that has not expired. After expiry, the home node may have
// granted the tasks to other nodes before it died.
//
// Second, an expired lease suspends the commands instead of killing them. They resume with the home node's next Ack,
// which follows all of its drops (rule acklast), so if a task was granted elsewhere, its command is killed while still
// suspended. Functions cannot be suspended and always keep running.
//
// A job with replicas does not set Terms.Sleep, because it may fail over to another home node that does not know the
// holder. Its commands are killed when the lease expires, as are commands that came through a middle.
//
// Letting commands run until the home node is back was rejected, because a network partition would then cause two
// copies to run.

const (
	// MaxSuspendTime is how long a suspended command waits for its home node, keeping all its memory. It is long enough
	// for a home node that is switched off overnight.
	MaxSuspendTime = 24 * time.Hour
	// silentHomeProbeInterval is the interval between checks of whether a silent home node's process has ended. Several
	// checks fit into one lease.
	silentHomeProbeInterval = 2 * time.Second
	// suspendableLaneNumber is the number of the lease (lane) on an uplink that covers commands which can be suspended. It
	// expires no earlier than lane 0, the lease on the grantor's own jobs. No grantor uses this number.
	suspendableLaneNumber = math.MaxUint32
)

// suspendsOnExpiry reports whether the commands of a job held from u are suspended instead of killed when their lease
// expires.
func (u *Uplink) suspendsOnExpiry(h *HeldJob) bool {
	return h.terms.Sleep && h.terms.NeedsFencing() && h.id.Home == u.peer
}

// laneNumberOf returns the number of the lease on this uplink (lane) to which a granted part belongs.
func (u *Uplink) laneNumberOf(p *proto.Part) uint32 {
	if p.Lane == 0 && p.Terms.Sleep && p.Terms.NeedsFencing() && p.Job.Home == u.peer {
		return suspendableLaneNumber
	}
	return p.Lane
}

// probeHomeIfDue probes an unresponsive home node while the lease on its suspendable commands is valid and covers
// unfinished tasks.
func (u *Uplink) probeHomeIfDue() {
	l := u.lanes[suspendableLaneNumber]
	if l == nil || u.state == linkOpen || !l.isValidAt(u.Now) || !u.hasLiveSlotsOnLane(l) {
		return
	}
	if u.Now >= u.probeAt {
		u.probeAt = u.Now + silentHomeProbeInterval
		u.Emit(proto.Probe{Peer: u.peer})
	}
	u.WakeAt(u.probeAt)
}

// hasLiveSlotsOnLane reports whether any held piece that has not ended depends on the lease l.
func (u *Uplink) hasLiveSlotsOnLane(l *leaseLane) bool {
	return slices.ContainsFunc(u.jobList, func(h *HeldJob) bool {
		return slices.ContainsFunc(h.slots, func(q Slot) bool { return q.lane == l && q.IsLive() })
	})
}

// HandleHomeDown extends the lease on the suspendable commands of a home node that a probe has found not to be running.
func (l *Ledger) HandleHomeDown(ev proto.Down) {
	if u := l.uplinks[ev.Peer]; u != nil {
		if lane := u.lanes[suspendableLaneNumber]; lane != nil && ev.Since < lane.expiresAt {
			u.extendLane(lane, ev.Since+proto.HolderTTL)
		}
	}
}

// endLane ends a lease immediately. The cores of commands that are suspended as a result count as free.
func (u *Uplink) endLane(l *leaseLane) {
	if l.leashKey != 0 && u.Now < l.expiresAt {
		u.Emit(proto.Leash{Key: l.leashKey, Until: u.Now})
	}
	l.expiresAt = 0
	u.lendSuspendedCores(l, true)
}

// lendSuspendedCores makes the cores of the suspendable commands under lease l count as free if on is set, and as used
// otherwise. It ignores other leases.
func (u *Uplink) lendSuspendedCores(l *leaseLane, on bool) {
	if l.leashKey == 0 || l != u.lanes[suspendableLaneNumber] {
		return
	}
	for _, h := range u.jobList {
		for k := range h.slots {
			if q := &h.slots[k]; q.lane == l && q.State == proto.ClaimRunning {
				u.ledger.observer.RunSuspended(h.pieceOf(q), on)
			}
		}
	}
}

// killSuspended kills the suspended commands held from u, because they have waited too long or this node is leaving.
func (u *Uplink) killSuspended() {
	for _, h := range u.jobList {
		for k := range h.slots {
			if q := &h.slots[k]; q.State == proto.ClaimRunning && u.suspendsOnExpiry(h) && !q.lane.isValidAt(u.Now) {
				u.ledger.observer.StopRun(h.pieceOf(q))
			}
		}
	}
}
