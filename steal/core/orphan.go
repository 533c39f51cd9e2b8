package core

import "slices"

// orphan moves the started pieces of a lane to the channel with their root home node, because the middle has vanished,
// does not know them, or cannot extend the lease. If mark is set, they stay in the middle's set as ClaimGoneUp, so that
// the middle stops waiting for them. If a piece's home node is reachable only through this middle, the piece stays and
// waits for the middle.
func (c *Core) orphan(u *uplink, l *lane, mark bool) {
	for _, h := range slices.Clone(u.order) {
		if h.id.Home == u.peer || c.portless(h.id.Home) {
			continue
		}
		keep := h.slots[:0]
		for _, q := range h.slots {
			started := q.state == ClaimRunning && !h.terms.fences() || q.state == ClaimEnded
			if q.lane == l && started {
				c.moveUp(u, h, q)
				if !mark {
					continue
				}
				q.state, q.out = ClaimGoneUp, nil
				q.lot = &lot{attempt: q.attempt, warrant: q.warrant, lane: q.lane, depth: q.depth}
			}
			keep = append(keep, q)
		}
		clear(h.slots[len(keep):])
		h.slots = keep
		h.recount()
	}
	u.tidy()
}

// portless reports whether a home can be reached only through its node. That is the case for a `filch run` attached to
// a node of the first release.
func (c *holder) portless(home PeerID) bool { return c.cfg.Guests != nil && c.cfg.Guests(home) }

// moveUp claims one started piece directly from its root home node. It is never called for a running fenced command,
// which its lease deadline has stopped or is about to stop.
func (c *Core) moveUp(u *uplink, h *heldJob, q slot) {
	root := c.uplinkTo(h.id.Home)
	rh := root.hold(h.id, &h.terms)
	// Remove the ends of earlier attempts, which the root has given up on; see occupied.
	rh.slots = slices.DeleteFunc(rh.slots, func(o slot) bool {
		_, ok := o.meet(q.Span)
		return ok && !o.live() && o.state != ClaimEnded && h.terms.single() && o.attempt.Before(q.attempt)
	})
	for k := rh.find(q.Lo); k < len(rh.slots) && rh.slots[k].Lo < q.Hi; k++ {
		c.halt(h.piece(&q)) // the root has already granted this node a newer attempt
		return
	}
	q.lot = &lot{attempt: q.attempt, warrant: q.warrant, lane: root.lane(0), depth: 1, born: q.born}
	q.flags = 0
	if q.out != nil {
		o := *q.out
		q.out = &o
	}
	rh.add(q)
	c.note("%v: asks its home, %s is gone", h.piece(&q), u.peer)
	c.closeLink(root) // the next Hello claims the piece
	root.redialAt = c.now
	c.alarm(c.now)
}

// gone handles a grantor's answer that it does not know some pieces. A piece that has started moves to the root home
// node. A piece that has not started, or cannot move, is dropped.
func (c *Core) gone(u *uplink, pieces []Piece) {
	for _, p := range pieces {
		h := u.held(p.Job)
		if h == nil || p.Job.Home == u.peer {
			continue
		}
		for k := h.find(p.Lo); k < len(h.slots) && h.slots[k].Lo < p.Hi; k++ {
			if q := &h.slots[k]; q.state == ClaimEnded && q.attempt == p.Attempt { // outcomes are never split
				p.Lo, p.Hi = min(p.Lo, q.Lo), max(p.Hi, q.Hi)
			}
		}
		h.each(p.Span, p.Attempt, func(q *slot) bool {
			switch q.state {
			case ClaimRunning:
				if h.terms.fences() || c.portless(p.Job.Home) { // its leash is the old lease, which cannot be extended
					q.flags |= slotDrop
					c.halt(h.piece(q))
					return true
				}
				c.moveUp(u, h, *q)
			case ClaimEnded:
				if !c.portless(p.Job.Home) {
					c.moveUp(u, h, *q)
				}
			case ClaimSub:
				c.cutBelow(h.piece(q), q)
			}
			return false
		})
	}
	u.tidy()
}

// newGrantor records the incarnation of u's peer and handles a restart. The new incarnation does not know the
// sub-grants of its predecessor, so these leases end and their tasks turn to their home nodes. Leases for the peer's
// own jobs continue, because it may adopt the tasks if the job is durable.
func (c *Core) newGrantor(u *uplink, inc uint64) {
	was := u.inc
	u.inc = inc
	if was == 0 || was == inc {
		return
	}
	former := u.lanes
	u.lanes = map[uint32]*lane{}
	for _, n := range []uint32{0, sleepLane} { // the lanes of the peer's own jobs
		if l := former[n]; l != nil {
			u.lanes[n] = l
		}
	}
	for _, l := range slices.Clone(u.laneList) {
		if l == u.lanes[0] || l == u.lanes[sleepLane] {
			continue
		}
		c.lapse(u, l)
		c.orphan(u, l, false)
	}
	u.laneList = slices.DeleteFunc(u.laneList, func(l *lane) bool { return l != u.lanes[0] && l != u.lanes[sleepLane] })
}
