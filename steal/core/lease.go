package core

import (
	"maps"
	"slices"
	"time"
)

// A lane is one lease on an uplink. Lane 0 covers the grantor's own jobs. Each other lane corresponds to a lease that
// the grantor itself holds, so that deadlines nest. A lane from an earlier incarnation of the grantor is removed from
// its uplink and can never be extended again, although slots may still point to it.
type lane struct {
	until time.Duration // its tasks may start before this time; 0 if there is no lease
	key   uint64        // key of its Leash; 0 until one is needed
	onto  uint32        // lane number under which its tasks are sub-granted; 0 until one is needed
}

// mayRun reports whether the lease is valid at now. It guards every start.
func (l *lane) mayRun(now time.Duration) bool { return now < l.until }

// leash returns the key under which the engine enforces the lane's deadline. The first call emits the Leash.
func (l *lane) leash(c *Core) uint64 {
	if l.key == 0 {
		c.leashes++
		l.key = c.leashes
		c.emit(Leash{l.key, l.until})
	}
	return l.key
}

// lane returns lane n, creating it if necessary.
func (u *uplink) lane(n uint32) *lane {
	l := u.lanes[n]
	if l == nil {
		l = &lane{}
		u.lanes[n] = l
		u.laneList = append(u.laneList, l)
	}
	return l
}

// lapsed reports whether the lease has expired and lapseDue has not handled that yet.
func (l *lane) lapsed(now time.Duration) bool { return l.until != 0 && now >= l.until }

// takeAck extends the leases when a heartbeat is acknowledged. They count from when the heartbeat was sent, which is
// before the grantor can have received it.
func (c *Core) takeAck(u *uplink, m *Ack) {
	sent, ok := u.take(m.Beat)
	if !ok {
		return
	}
	u.heard, u.away = c.now, false
	u.measure(c.now - sent)
	u.state = linkOpen
	u.backoff = redialMin
	u.acked, u.ackedAt = true, sent
	if c.lapseDue(u) {
		return // too late: the lease has already expired, and the channel is closed
	}
	u.extendLanes(m.Lanes, sent)
	u.askForGangs()
	u.recordServices(m.Jobs)
	c.thief.recordService(c.now, u.peer, m.Service)
	if m.Sync {
		u.full = true
		u.nextBeat = c.now
		c.alarm(c.now)
	}
	c.thief.opened(c, u)
}

// extendLanes extends each listed lease, counting from the time from. It never shortens a lease.
func (u *uplink) extendLanes(lefts []LaneLeft, from time.Duration) {
	for _, left := range lefts {
		l := u.lanes[left.Lane]
		if l == nil && left.Lane == 0 {
			l = u.lane(0)
		}
		until := from + min(HolderTTL, left.Left)
		if left.Left <= 0 {
			continue
		}
		u.extendLane(l, until)
		if left.Lane == 0 {
			u.extendLane(u.lanes[sleepLane], until)
		}
	}
}

func (u *uplink) extendLane(l *lane, until time.Duration) {
	if l == nil || until <= max(l.until, u.now) || l.lapsed(u.now) {
		return
	}
	if l.until < u.now+startLeft {
		u.stir() // tasks that were waiting for this lease may start now
	}
	again := l.until == 0
	l.until = until
	if again {
		u.lendAsleep(l, false)
	}
	u.lapses(until)
	if l.key != 0 {
		u.emit(Leash{l.key, until})
	}
}

// lapseDue handles expired leases, and reports whether any of them covered tasks. Unstarted tasks are dropped, commands
// are stopped, functions keep running, and tasks from a middle turn to their home node. The channel is then closed: the
// set has changed without the grantor's knowledge, so a new epoch must begin before this node counts as a holder again.
func (c *Core) lapseDue(u *uplink) bool {
	if c.now < u.lapseAt {
		if u.lapseAt != never {
			c.alarm(u.lapseAt)
		}
		return false
	}
	u.lapseAt = never
	var over []*lane
	for _, l := range u.laneList {
		if l.lapsed(c.now) {
			over = append(over, l)
		} else if l.until != 0 {
			u.lapses(l.until)
		}
	}
	any := false
	for _, l := range over {
		if u.hangs(l) {
			c.lapse(u, l)
			any = true
			continue
		}
		l.until = 0 // the lease covered no tasks
		if l != u.lanes[0] {
			u.laneList = slices.DeleteFunc(u.laneList, func(o *lane) bool { return o == l })
			maps.DeleteFunc(u.lanes, func(_ uint32, o *lane) bool { return o == l })
		}
	}
	if any {
		c.closeLink(u)
	}
	return any
}

// lapses schedules a check of the leases no later than at.
func (u *uplink) lapses(at time.Duration) {
	u.lapseAt = min(u.lapseAt, at)
	u.alarm(u.lapseAt)
}

// hangs reports whether any held slot depends on the lease l.
func (u *uplink) hangs(l *lane) bool {
	for _, h := range u.order {
		for k := range h.slots {
			if h.slots[k].lane == l {
				return true
			}
		}
	}
	return false
}

func (c *Core) lapse(u *uplink, l *lane) {
	u.endLane(l)
	c.note("lease from %s has run out", u.peer)
	for _, h := range u.order {
		keep := h.slots[:0]
		for k := range h.slots {
			q := h.slots[k]
			if q.lane == l && q.state == ClaimUnstarted {
				continue
			}
			if q.lane == l && q.state == ClaimRunning && h.terms.fences() && (c.draining || !u.sleeps(h)) {
				c.halt(h.piece(&q))
			}
			// Recall the piece, so that it does not start at the peer if this node gets a new lease.
			if q.lane == l && q.state == ClaimSub {
				c.recallBelow(h.piece(&q), &q)
			}
			keep = append(keep, q)
		}
		clear(h.slots[len(keep):])
		h.slots = keep
		h.recount()
	}
	c.orphan(u, l, true)
	u.tidy()
}

// laneLeft returns how long a peer may run tasks sub-granted under l, which is limited by this node's own deadline.
// Like the peer, it counts from the last acknowledged heartbeat, even for a Grant that is sent seconds later.
func (d *downlink) laneLeft(l *lane) time.Duration { return min(HolderTTL, l.until-d.acked) }
