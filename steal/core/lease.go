package core

import (
	"maps"
	"slices"
	"time"
)

// A leaseLane is one lease on an uplink. Lane 0 covers the grantor's own jobs. Each other lane corresponds to a lease
// that the grantor itself holds, so that deadlines nest. A lane from before the grantor restarted is removed from its
// uplink and can never be extended again, although held pieces may still point to it.
type leaseLane struct {
	expiresAt time.Duration // when the lease ends, after which its tasks may not start; 0 if there is no lease
	// leashKey is the key under which the supervisor enforces the deadline (Leash); 0 until one is needed.
	leashKey            uint64
	numberForSubHolders uint32 // the number by which this node's own holders know this lease; 0 until one is needed
}

// isValidAt reports whether the lease is valid at now. It guards every start.
func (l *leaseLane) isValidAt(now time.Duration) bool { return now < l.expiresAt }

// ensureLeash returns the key under which the engine enforces the lease's deadline. The first call emits the Leash.
func (l *leaseLane) ensureLeash(c *Core) uint64 {
	if l.leashKey == 0 {
		c.lastLeashKey++
		l.leashKey = c.lastLeashKey
		c.emit(Leash{l.leashKey, l.expiresAt})
	}
	return l.leashKey
}

// ensureLane returns the lease (lane) with number n on this uplink, creating it if necessary.
func (u *uplink) ensureLane(n uint32) *leaseLane {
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
// before the grantor can have received it.
func (c *Core) handleAck(u *uplink, m *Ack) {
	sent, ok := u.popHeartbeat(m.Beat)
	if !ok {
		return
	}
	u.lastAckAt, u.abandoned = c.now, false
	u.recordRTT(c.now - sent)
	u.state = linkOpen
	u.redialBackoff = minRedialDelay
	u.ackedInEpoch, u.ackedBeatSentAt = true, sent
	if c.checkLeaseExpiry(u) {
		return // too late: the lease has already expired, and the channel is closed
	}
	u.extendLanes(m.Lanes, sent)
	u.resendGangStartAsks()
	u.recordServices(m.Jobs)
	c.thief.recordService(c.now, u.peer, m.Service)
	if m.Sync {
		u.mustListAllClaims = true
		u.nextHeartbeatAt = c.now
		c.wakeAt(c.now)
	}
	c.thief.handleLinkOpened(c, u)
}

// extendLanes extends each listed lease, counting from the time from. It never shortens a lease.
func (u *uplink) extendLanes(lefts []LaneLeft, from time.Duration) {
	for _, left := range lefts {
		l := u.lanes[left.Lane]
		if l == nil && left.Lane == 0 {
			l = u.ensureLane(0)
		}
		until := from + min(HolderTTL, left.Left)
		if left.Left <= 0 {
			continue
		}
		u.extendLane(l, until)
		if left.Lane == 0 {
			u.extendLane(u.lanes[suspendableLaneNumber], until)
		}
	}
}

func (u *uplink) extendLane(l *leaseLane, until time.Duration) {
	if l == nil || until <= max(l.expiresAt, u.now) || l.hasUnhandledExpiry(u.now) {
		return
	}
	if l.expiresAt < u.now+minLeaseToStart {
		u.recheckEntitlement() // tasks that were waiting for this lease may start now
	}
	again := l.expiresAt == 0
	l.expiresAt = until
	if again {
		u.lendSuspendedCores(l, false)
	}
	u.scheduleExpiryCheck(until)
	if l.leashKey != 0 {
		u.emit(Leash{l.leashKey, until})
	}
}

// checkLeaseExpiry handles expired leases, and reports whether any of them covered tasks. Unstarted tasks are dropped,
// commands are stopped, functions keep running, and tasks from a middle turn to their home node. The channel is then
// closed: the list of held pieces has changed without the grantor's knowledge, so a new connection must be opened
// before this node counts as a holder again.
func (c *Core) checkLeaseExpiry(u *uplink) bool {
	if c.now < u.expiryCheckAt {
		if u.expiryCheckAt != never {
			c.wakeAt(u.expiryCheckAt)
		}
		return false
	}
	u.expiryCheckAt = never
	var over []*leaseLane
	for _, l := range u.laneList {
		if l.hasUnhandledExpiry(c.now) {
			over = append(over, l)
		} else if l.expiresAt != 0 {
			u.scheduleExpiryCheck(l.expiresAt)
		}
	}
	any := false
	for _, l := range over {
		if u.hasSlotsOnLane(l) {
			c.expireLane(u, l)
			any = true
			continue
		}
		l.expiresAt = 0 // the lease covered no tasks
		if l != u.lanes[0] {
			u.laneList = slices.DeleteFunc(u.laneList, func(o *leaseLane) bool { return o == l })
			maps.DeleteFunc(u.lanes, func(_ uint32, o *leaseLane) bool { return o == l })
		}
	}
	if any {
		c.closeLink(u)
	}
	return any
}

// scheduleExpiryCheck schedules a check of the leases no later than at.
func (u *uplink) scheduleExpiryCheck(at time.Duration) {
	u.expiryCheckAt = min(u.expiryCheckAt, at)
	u.wakeAt(u.expiryCheckAt)
}

// hasSlotsOnLane reports whether any held piece depends on the lease l.
func (u *uplink) hasSlotsOnLane(l *leaseLane) bool {
	for _, h := range u.jobList {
		for k := range h.slots {
			if h.slots[k].lane == l {
				return true
			}
		}
	}
	return false
}

func (c *Core) expireLane(u *uplink, l *leaseLane) {
	u.endLane(l)
	c.logf("lease from %s has run out", u.peer)
	for _, h := range u.jobList {
		keep := h.slots[:0]
		for k := range h.slots {
			q := h.slots[k]
			if q.lane == l && q.state == ClaimUnstarted {
				continue
			}
			if q.lane == l && q.state == ClaimRunning && h.terms.needsFencing() && (c.draining || !u.suspendsOnExpiry(h)) {
				c.haltRun(h.pieceOf(&q))
			}
			// Recall the piece, so that it does not start at the peer if this node gets a new lease.
			if q.lane == l && q.state == ClaimSub {
				c.forwardRecall(h.pieceOf(&q), &q)
			}
			keep = append(keep, q)
		}
		clear(h.slots[len(keep):])
		h.slots = keep
		h.recount()
	}
	c.redirectLaneToHome(u, l, true)
	u.pruneEmptyJobs()
}

// remainingLease returns how long a peer may run tasks sub-granted under l, which is limited by this node's own
// deadline. Like the peer, it counts from the last acknowledged heartbeat, even for a Grant that is sent seconds later.
func (d *downlink) remainingLease(l *leaseLane) time.Duration {
	return min(HolderTTL, l.expiresAt-d.ackedBeatAt)
}
