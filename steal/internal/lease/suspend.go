package lease

import (
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file lets commands survive an outage of a link (Terms.Patient) or of a durable job's home node (Terms.Sleep).
//
// When a lease expires, the holder cannot know whether its tasks have gone to other nodes, so its commands must not keep
// running. It suspends them. They resume with the grantor's next Ack, which follows all of its drops (rule acklast), so if
// a task was granted elsewhere, its command is killed while still suspended. Leases nest, so this also holds through a
// middle. Functions cannot be suspended and always keep running.
//
// A home node must therefore know every attempt that may be running before it lets a command resume; see mayResume.
//
// With Terms.Sleep, the holder also probes the home node's machine (Probe). If no process of the home node is running, the
// lease is extended as if a heartbeat had been acknowledged, because the next process waits for a full lease period
// before it grants tasks that may be out. This applies only to a lease that has not expired. After expiry, the home node
// may have granted the tasks to other nodes before it died. A run and a job with replicas do not set Terms.Sleep,
// because they continue without their home node.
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
	// suspendableLaneNumber is the number of the lease (lane) on an uplink that covers the commands with Terms.Sleep. It
	// expires no earlier than lane 0, the lease on the grantor's own jobs. No grantor uses this number.
	suspendableLaneNumber = math.MaxUint32
)

// outlivesHome reports whether the commands of a job held from u wait for the next process of their home node.
func (u *Uplink) outlivesHome(h *HeldJob) bool {
	return h.terms.Sleep && h.terms.NeedsFencing() && h.id.Home == u.peer
}

// suspendsOnExpiry reports whether the commands of a job held from u are suspended instead of killed when their lease
// expires.
func (u *Uplink) suspendsOnExpiry(h *HeldJob) bool {
	return u.outlivesHome(h) || h.terms.IsPatient() && h.terms.NeedsFencing()
}

// awaitsSameProcess reports whether only the grantor's current process would resume the job's suspended commands.
func (u *Uplink) awaitsSameProcess(h *HeldJob) bool {
	return u.suspendsOnExpiry(h) && !u.outlivesHome(h)
}

// isSuspended reports whether a piece is a command that waits for a new lease, on this node or on one to which it was
// granted on.
func (h *HeldJob) isSuspended(q *Slot) bool {
	mayHaveStarted := q.State == proto.ClaimRunning || q.State == proto.ClaimSub && h.terms.Patient
	return mayHaveStarted && !q.lane.isValidAt(h.uplink.Now) && h.uplink.suspendsOnExpiry(h)
}

// mayResume reports whether the home node would know of any attempt that has replaced a suspended command of the job.
// During the grace period it would not (rule resume), unless its journal lists the holders that it has given up on
// (isOutdatedHolder). Nor would it know of the attempts of another node that has taken the job over.
func (j *Job) mayResume() bool {
	if j.terms.Sleep {
		return true
	}
	mayHaveMoved := j.terms.Durable && j.Config.HasQuorum != nil && !j.Config.HasQuorum(j.id)
	return !j.inGrace && !mayHaveMoved
}

// laneNumberOf returns the number of the lease on this uplink (lane) to which a granted part belongs.
func (u *Uplink) laneNumberOf(p *proto.Part) uint32 {
	if p.Lane == 0 && p.Terms.Sleep && p.Terms.NeedsFencing() && p.Job.Home == u.peer {
		return suspendableLaneNumber
	}
	return p.Lane
}

// probeGrantorIfDue probes an unresponsive grantor while the answer would matter. It would extend a valid lease on commands
// with Terms.Sleep, and it would end the wait of all other suspendable commands.
func (u *Uplink) probeGrantorIfDue() {
	if u.state == linkOpen {
		return
	}
	l := u.lanes[suspendableLaneNumber]
	mayExtend := l != nil && l.isValidAt(u.Now) && u.hasLiveSlotsOnLane(l)
	mayEndWait := !u.hasExited && !u.abandoned && slices.ContainsFunc(u.jobList, u.awaitsSameProcess)
	if !mayExtend && !mayEndWait {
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

// HandleGrantorDown handles a grantor that a probe has found not to be running.
func (l *Ledger) HandleGrantorDown(ev proto.Down) {
	if u := l.uplinks[ev.Peer]; u != nil {
		u.hasExited = u.hasExited || ev.Since >= u.lastAckAt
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
	if l.expiresAt != 0 {
		l.expiredAt = min(l.expiresAt, u.Now)
	}
	l.expiresAt = 0
	u.lendSuspendedCores(l, true)
}

// lendSuspendedCores makes the cores of the suspendable commands under lease l count as free if on is set, and as used
// otherwise.
func (u *Uplink) lendSuspendedCores(l *leaseLane, on bool) {
	if l.leashKey == 0 {
		return
	}
	for _, h := range u.jobList {
		for k := range h.slots {
			if q := &h.slots[k]; q.lane == l && q.State == proto.ClaimRunning && u.suspendsOnExpiry(h) {
				u.ledger.observer.RunSuspended(h.pieceOf(q), on)
			}
		}
	}
}

// killSuspended kills the job's suspended commands, because they have waited too long or will not be asked to resume.
func (h *HeldJob) killSuspended() {
	for k := range h.slots {
		switch q := &h.slots[k]; {
		case !h.isSuspended(q):
		case q.State == proto.ClaimRunning:
			h.uplink.ledger.observer.StopRun(h.pieceOf(q))
		case q.flags&slotDropPending == 0:
			h.uplink.ledger.forwardDrop(h.pieceOf(q), q)
		}
	}
}

// killIfGrantorExited kills the suspended commands that no process of the grantor would resume.
func (u *Uplink) killIfGrantorExited() {
	for _, h := range u.jobList {
		if u.hasExited && u.awaitsSameProcess(h) {
			h.killSuspended()
		}
	}
}

// makeRoomBesideSuspended kills a suspended command whose memory or devices another task needs, once the outage has
// outlasted the usual patience. It spares commands with Terms.Sleep. The others may never hear from their home node again.
// It is called at every tick, and so kills one command after another until there is room.
func (u *Uplink) makeRoomBesideSuspended() {
	for _, h := range u.jobList {
		if h.terms.Sleep || !h.terms.Patient {
			continue
		}
		for k := range h.slots {
			q := &h.slots[k]
			if q.State != proto.ClaimRunning || !h.isSuspended(q) {
				continue
			}
			lastRenewal := q.lane.expiredAt - proto.HolderTTL
			isOverdue := u.Now >= lastRenewal+proto.Patience(q.lane.expiredAt-q.startedAt)
			if isOverdue && u.ledger.observer.IsInTheWay(h.pieceOf(q)) {
				u.ledger.observer.StopRun(h.pieceOf(q))
				return
			}
		}
	}
}
