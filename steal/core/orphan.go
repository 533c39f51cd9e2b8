package core

import "slices"

// redirectLaneToHome moves the started pieces under one lease (lane) from a middle to the channel with their job's home
// node, because the middle has vanished, does not know them, or cannot extend the lease. If mark is set, they stay in
// the list of pieces reported to the middle as ClaimGoneUp, so that the middle stops waiting for them. If a piece's
// home node is reachable only through this middle, the piece stays and waits for the middle.
func (c *Core) redirectLaneToHome(u *uplink, l *leaseLane, mark bool) {
	for _, h := range slices.Clone(u.jobList) {
		if h.id.Home == u.peer || c.isUndialable(h.id.Home) {
			continue
		}
		keep := h.slots[:0]
		for _, q := range h.slots {
			started := q.state == ClaimRunning && !h.terms.needsFencing() || q.state == ClaimEnded
			if q.lane == l && started {
				c.claimFromHome(u, h, q)
				if !mark {
					continue
				}
				q.state, q.outcome = ClaimGoneUp, nil
				q.grantInfo = &grantInfo{attempt: q.attempt, warrant: q.warrant, lane: q.lane, leaseDepth: q.leaseDepth}
			}
			keep = append(keep, q)
		}
		clear(h.slots[len(keep):])
		h.slots = keep
		h.recount()
	}
	u.pruneEmptyJobs()
}

// isUndialable reports whether a process that holds jobs can be reached only through the node to which it is attached.
// That is the case for a `filch run` attached to a node of the first release.
func (c *holder) isUndialable(home PeerID) bool { return c.cfg.Guests != nil && c.cfg.Guests(home) }

// claimFromHome claims one started piece directly from its job's home node. It is never called for a running command
// that must end with its lease (needsFencing), because the deadline has stopped that command or is about to.
func (c *Core) claimFromHome(u *uplink, h *heldJob, q slot) {
	root := c.uplinkTo(h.id.Home)
	rh := root.ensureJob(h.id, &h.terms)
	// Remove the unacknowledged ends of earlier attempts, which the home node has given up on; see alreadyHolds.
	rh.slots = slices.DeleteFunc(rh.slots, func(o slot) bool {
		_, ok := o.intersect(q.Span)
		return ok && !o.isLive() && o.state != ClaimEnded && h.terms.forbidsDuplicates() && o.attempt.Before(q.attempt)
	})
	for k := rh.searchSlot(q.Lo); k < len(rh.slots) && rh.slots[k].Lo < q.Hi; k++ {
		c.haltRun(h.pieceOf(&q)) // the home node has already granted this node a newer attempt
		return
	}
	q.grantInfo = &grantInfo{attempt: q.attempt, warrant: q.warrant, lane: root.ensureLane(0), leaseDepth: 1, receivedAt: q.receivedAt}
	q.flags = 0
	if q.outcome != nil {
		o := *q.outcome
		q.outcome = &o
	}
	rh.addSlot(q)
	c.logf("%v: asks its home, %s is gone", h.pieceOf(&q), u.peer)
	c.closeLink(root) // reconnect, so that the next Hello claims the piece
	root.redialAt = c.now
	c.wakeAt(c.now)
}

// handleGone handles a grantor's answer that it does not know some pieces. A piece that has started moves to the job's
// home node. A piece that has not started, or cannot move, is dropped.
func (c *Core) handleGone(u *uplink, pieces []Piece) {
	for _, p := range pieces {
		h := u.findJob(p.Job)
		if h == nil || p.Job.Home == u.peer {
			continue
		}
		for k := h.searchSlot(p.Lo); k < len(h.slots) && h.slots[k].Lo < p.Hi; k++ {
			if q := &h.slots[k]; q.state == ClaimEnded && q.attempt == p.Attempt { // outcomes are never split
				p.Lo, p.Hi = min(p.Lo, q.Lo), max(p.Hi, q.Hi)
			}
		}
		h.updateSlots(p.Span, p.Attempt, func(q *slot) bool {
			switch q.state {
			case ClaimRunning:
				if h.terms.needsFencing() || c.isUndialable(p.Job.Home) {
					// The command's leash is the old lease, which cannot be extended.
					q.flags |= slotDropPending
					c.haltRun(h.pieceOf(q))
					return true
				}
				c.claimFromHome(u, h, *q)
			case ClaimEnded:
				if !c.isUndialable(p.Job.Home) {
					c.claimFromHome(u, h, *q)
				}
			case ClaimSub:
				c.abandonSubGrant(h.pieceOf(q), q)
			}
			return false
		})
	}
	u.pruneEmptyJobs()
}

// updateGrantorIncarnation records which process (incarnation) of u's peer is connected, and handles a restart. The new
// process does not know the sub-grants of its predecessor, so these leases end and their tasks turn to their home
// nodes. Leases for the peer's own jobs continue, because it may adopt the tasks if the job is durable.
func (c *Core) updateGrantorIncarnation(u *uplink, inc uint64) {
	was := u.peerIncarnation
	u.peerIncarnation = inc
	if was == 0 || was == inc {
		return
	}
	former := u.lanes
	u.lanes = map[uint32]*leaseLane{}
	for _, n := range []uint32{0, suspendableLaneNumber} { // keep the leases that cover the peer's own jobs
		if l := former[n]; l != nil {
			u.lanes[n] = l
		}
	}
	for _, l := range slices.Clone(u.laneList) {
		if l == u.lanes[0] || l == u.lanes[suspendableLaneNumber] {
			continue
		}
		c.expireLane(u, l)
		c.redirectLaneToHome(u, l, false)
	}
	u.laneList = slices.DeleteFunc(u.laneList, func(l *leaseLane) bool { return l != u.lanes[0] && l != u.lanes[suspendableLaneNumber] })
}
