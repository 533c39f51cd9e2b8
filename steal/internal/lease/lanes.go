package lease

import (
	"maps"
	"slices"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

const (
	// MinLeaseToSubGrant is how much of its own lease a middle must have left in order to sub-grant tasks.
	MinLeaseToSubGrant = 2 * time.Second
	// MinLeaseToStart is how much of a lease must be left in order to start a command that the lease's expiry would
	// stop. With less, the holder waits for the next acknowledgement, which should be on its way.
	MinLeaseToStart = proto.BeatEvery
)

// A leaseLane is one lease on an uplink. Lane 0 covers the grantor's own jobs. Each other lane corresponds to a lease
// that the grantor itself holds, so that deadlines nest. A lane from before the grantor restarted is removed from its
// uplink and can never be extended again, although held pieces may still point to it.
type leaseLane struct {
	expiresAt time.Duration // when the lease ends, after which its tasks may not start; 0 if there is no lease
	expiredAt time.Duration // when the lease last ended
	// leashKey is the key under which the supervisor enforces the deadline (Leash); 0 until one is needed.
	leashKey            uint64
	numberForSubHolders uint32 // the number by which this node's own holders know this lease; 0 until one is needed
}

// isValidAt reports whether the lease is valid at now. It guards every start.
func (l *leaseLane) isValidAt(now time.Duration) bool { return now < l.expiresAt }

// ensureLeash returns the key under which the engine enforces the lease's deadline. The first call emits the Leash.
func (l *leaseLane) ensureLeash(c *Ledger) uint64 {
	if l.leashKey == 0 {
		c.lastLeashKey++
		l.leashKey = c.lastLeashKey
		c.Emit(proto.Leash{Key: l.leashKey, Until: l.expiresAt})
	}
	return l.leashKey
}

// ensureLane returns the lease (lane) with number n on this uplink, creating it if necessary.
func (u *Uplink) ensureLane(n uint32) *leaseLane {
	l := u.lanes[n]
	if l == nil {
		l = &leaseLane{}
		u.lanes[n] = l
		u.laneList = append(u.laneList, l)
	}
	return l
}

// hasUnhandledExpiry reports whether the lease has expired and checkLeaseExpiry has not handled that yet.
func (l *leaseLane) hasUnhandledExpiry(now time.Duration) bool {
	return l.expiresAt != 0 && now >= l.expiresAt
}

// handleAck extends the leases when a heartbeat is acknowledged. They count from when the heartbeat was sent, which is
// before the grantor can have received it. handleAck reports whether the acknowledgement has come in time.
func (l *Ledger) handleAck(u *Uplink, m *proto.Ack) bool {
	sent, ok := u.popHeartbeat(m.Beat)
	if !ok {
		return false
	}
	u.lastAckAt, u.abandoned, u.hasExited = l.Now, false, false
	u.recordRTT(l.Now - sent)
	u.state = linkOpen
	u.redialBackoff = minRedialDelay
	u.ackedInEpoch, u.ackedBeatSentAt = true, sent
	if l.checkLeaseExpiry(u) {
		return false // too late: the lease has already expired, and the channel is closed
	}
	u.extendLanes(m.Lanes, sent)
	if m.Sync {
		u.mustListAllClaims = true
		u.nextHeartbeatAt = l.Now
		l.WakeAt(l.Now)
	}
	return true
}

// extendLanes extends each listed lease, counting from the time from. It never shortens a lease.
func (u *Uplink) extendLanes(lefts []proto.LaneLeft, from time.Duration) {
	for _, left := range lefts {
		l := u.lanes[left.Lane]
		if l == nil && left.Lane == 0 {
			l = u.ensureLane(0)
		}
		until := from + min(proto.HolderTTL, left.Left)
		if left.Left <= 0 {
			continue
		}
		u.extendLane(l, until)
		if left.Lane == 0 {
			u.extendLane(u.lanes[suspendableLaneNumber], until)
		}
	}
}

func (u *Uplink) extendLane(l *leaseLane, until time.Duration) {
	if l == nil || until <= max(l.expiresAt, u.Now) || l.hasUnhandledExpiry(u.Now) {
		return
	}
	if l.expiresAt < u.Now+MinLeaseToStart {
		u.RecheckEntitlement() // tasks that were waiting for this lease may start now
	}
	again := l.expiresAt == 0
	l.expiresAt = until
	if again {
		u.lendSuspendedCores(l, false)
	}
	u.scheduleExpiryCheck(until)
	if l.leashKey != 0 {
		u.Emit(proto.Leash{Key: l.leashKey, Until: until})
	}
}

// checkLeaseExpiry handles expired leases, and reports whether any of them covered tasks. Unstarted tasks are dropped,
// commands are stopped or suspended, functions keep running, and tasks from a middle turn to their home node. The channel is then
// closed: the list of held pieces has changed without the grantor's knowledge, so a new connection must be opened
// before this node counts as a holder again.
func (l *Ledger) checkLeaseExpiry(u *Uplink) bool {
	if l.Now < u.expiryCheckAt {
		if u.expiryCheckAt != proto.Never {
			l.WakeAt(u.expiryCheckAt)
		}
		return false
	}
	u.expiryCheckAt = proto.Never
	var over []*leaseLane
	for _, lane := range u.laneList {
		if lane.hasUnhandledExpiry(l.Now) {
			over = append(over, lane)
		} else if lane.expiresAt != 0 {
			u.scheduleExpiryCheck(lane.expiresAt)
		}
	}
	any := false
	for _, lane := range over {
		if u.hasSlotsOnLane(lane) {
			l.expireLane(u, lane)
			any = true
			continue
		}
		lane.expiresAt = 0 // the lease covered no tasks
		if lane != u.lanes[0] {
			u.laneList = slices.DeleteFunc(u.laneList, func(o *leaseLane) bool { return o == lane })
			maps.DeleteFunc(u.lanes, func(_ uint32, o *leaseLane) bool { return o == lane })
		}
	}
	if any {
		l.closeLink(u)
	}
	return any
}

// scheduleExpiryCheck schedules a check of the leases no later than at.
func (u *Uplink) scheduleExpiryCheck(at time.Duration) {
	u.expiryCheckAt = min(u.expiryCheckAt, at)
	u.WakeAt(u.expiryCheckAt)
}

// hasSlotsOnLane reports whether any held piece depends on the lease l.
func (u *Uplink) hasSlotsOnLane(l *leaseLane) bool {
	for _, h := range u.jobList {
		for k := range h.slots {
			if h.slots[k].lane == l {
				return true
			}
		}
	}
	return false
}

func (l *Ledger) expireLane(u *Uplink, lane *leaseLane) {
	u.endLane(lane)
	l.Logf("lease from %s has run out", u.peer)
	for _, h := range u.jobList {
		keep := h.slots[:0]
		for k := range h.slots {
			q := h.slots[k]
			if q.lane == lane && q.State == proto.ClaimUnstarted {
				continue
			}
			if q.lane == lane && q.State == proto.ClaimRunning && h.terms.NeedsFencing() && (l.isLeaving || !u.suspendsOnExpiry(h)) {
				l.observer.StopRun(h.pieceOf(&q))
			}
			// Recall the piece, so that it does not start at the peer if this node gets a new lease.
			if q.lane == lane && q.State == proto.ClaimSub {
				l.forwardRecall(h.pieceOf(&q), &q)
			}
			keep = append(keep, q)
		}
		clear(h.slots[len(keep):])
		h.slots = keep
		h.recount()
	}
	l.redirectLaneToHome(u, lane, true)
	u.PruneEmptyJobs()
}

// remainingLease returns how long a peer may run tasks sub-granted under l, which is limited by this node's own
// deadline. Like the peer, it counts from the last acknowledged heartbeat, even for a Grant that is sent seconds later.
func (d *Downlink) remainingLease(l *leaseLane) time.Duration {
	return min(proto.HolderTTL, l.expiresAt-d.ackedBeatAt)
}
