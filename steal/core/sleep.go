package core

import (
	"math"
	"slices"
	"time"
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
	// sleepAtMost is how long a suspended command waits for its home node, keeping all its memory. It is long enough
	// for a home node that is switched off overnight.
	sleepAtMost = 24 * time.Hour
	// probeEvery is the interval between probes of a silent home node. Several probes fit into one lease.
	probeEvery = 2 * time.Second
	// sleepLane is the lane for commands that can be suspended. It expires no earlier than lane 0. No grantor uses this
	// number.
	sleepLane = math.MaxUint32
)

// sleeps reports whether the commands of a job held from u are suspended instead of killed when their lease expires.
func (u *uplink) sleeps(h *heldJob) bool {
	return h.terms.Sleep && h.terms.fences() && h.id.Home == u.peer
}

// laneOf returns the number of the lane to which a granted part belongs.
func (u *uplink) laneOf(p *Part) uint32 {
	if p.Lane == 0 && p.Terms.Sleep && p.Terms.fences() && p.Job.Home == u.peer {
		return sleepLane
	}
	return p.Lane
}

// probeDue probes an unresponsive home node while the sleep lane is valid and has live tasks.
func (u *uplink) probeDue() {
	l := u.lanes[sleepLane]
	if l == nil || u.state == linkOpen || !l.mayRun(u.now) || !u.works(l) {
		return
	}
	if u.now >= u.probeAt {
		u.probeAt = u.now + probeEvery
		u.emit(Probe{u.peer})
	}
	u.alarm(u.probeAt)
}

// works reports whether any live slot depends on the lease l.
func (u *uplink) works(l *lane) bool {
	return slices.ContainsFunc(u.order, func(h *heldJob) bool {
		return slices.ContainsFunc(h.slots, func(q slot) bool { return q.lane == l && q.live() })
	})
}

// down extends the sleep lane of a home node that a probe has found not to be running.
func (c *Core) down(ev Down) {
	if u := c.ups[ev.Peer]; u != nil {
		if l := u.lanes[sleepLane]; l != nil && ev.Since < l.until {
			u.extendLane(l, ev.Since+HolderTTL)
		}
	}
}

// endLane ends a lease immediately. The cores of commands that are suspended as a result count as free.
func (u *uplink) endLane(l *lane) {
	if l.key != 0 && u.now < l.until {
		u.emit(Leash{l.key, u.now})
	}
	l.until = 0
	u.lendAsleep(l, true)
}

// lendAsleep makes the cores of the sleep lane's commands count as free if on is set, and as used otherwise. It ignores
// other lanes.
func (u *uplink) lendAsleep(l *lane, on bool) {
	if l.key == 0 || l != u.lanes[sleepLane] {
		return
	}
	for _, h := range u.order {
		for k := range h.slots {
			if q := &h.slots[k]; q.lane == l && q.state == ClaimRunning {
				if on || !u.core.halted(h.piece(q)) { // a halted command does not resume
					u.core.lendPiece(h.piece(q), on)
				}
			}
		}
	}
}

// endAsleep kills the suspended commands held from u, because they have waited too long or this node is leaving.
func (u *uplink) endAsleep() {
	for _, h := range u.order {
		for k := range h.slots {
			if q := &h.slots[k]; q.state == ClaimRunning && u.sleeps(h) && !q.lane.mayRun(u.now) {
				u.core.halt(h.piece(q))
			}
		}
	}
}
