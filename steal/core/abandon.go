package core

import (
	"slices"

	"github.com/filchsched/filch/exec/task"
)

// This file handles grantors that have been silent for a long time or have left the cluster. Their tasks are stopped,
// except for tasks of durable jobs that have already started. The outcomes of these tasks are kept for the grantor's
// return.

// abandonGrantorIfSilent abandons a grantor once it has been silent for so long (Config.GiveUp) that no home node can still
// want its tasks. If the grantor comes back, it may see this node as a new incarnation; see abandonGrantor.
func (c *Core) abandonGrantorIfSilent(u *uplink) {
	if u.holdsNothing() {
		return
	}
	for _, l := range u.laneList {
		if l.isValidAt(c.now) {
			return
		}
	}
	at := u.lastAckAt + c.cfg.GiveUp
	if u.abandoned {
		at = u.ackedBeatSentAt + outcomeRetention
		if tired := u.ackedBeatSentAt + maxSuspendTime; c.now >= tired {
			u.killSuspended()
		} else {
			c.wakeAt(tired)
		}
	}
	if c.now < at {
		c.wakeAt(at)
		return
	}
	c.abandonGrantor(u)
}

// abandonGrantor stops the tasks of a silent grantor. Started tasks of the grantor's durable jobs are kept, because it
// has these jobs on disk and wants the outcomes when it comes back. Their sub-granted tasks are kept too, if the
// commands may outlive the home node.
//
// If abandonGrantor forgets a task that may still be running, it starts a new session. The grantor then treats this
// node as a new incarnation, and waits for the old lease to expire before it grants the task again.
func (c *Core) abandonGrantor(u *uplink) {
	c.logf("%s is silent for too long: its work is stopped", u.peer)
	over, forgets := u.abandoned && c.now >= u.ackedBeatSentAt+outcomeRetention, false
	for _, h := range u.jobList {
		keep := h.slots[:0]
		for k := range h.slots {
			q := h.slots[k]
			switch {
			case h.terms.Durable && h.id.Home == u.peer && !over && (q.state == ClaimRunning || q.state == ClaimEnded || q.state == ClaimKilled):
				keep = append(keep, q)
				continue
			case q.state == ClaimSub && u.suspendsOnExpiry(h) && !over:
				c.forwardRecall(h.pieceOf(&q), &q)
				keep = append(keep, q)
				continue
			case q.state == ClaimRunning:
				c.haltRun(h.pieceOf(&q))
			case q.state == ClaimSub:
				c.abandonSubGrant(h.pieceOf(&q), &q)
			}
			forgets = forgets || q.state != ClaimUnstarted
		}
		clear(h.slots[len(keep):])
		h.slots = keep
		h.recount()
	}
	u.pruneEmptyJobs()
	u.abandoned = !u.holdsNothing()
	for _, l := range u.laneList {
		// The lease on commands that can be suspended (suspendableLaneNumber) lasts until it expires or the home node is back,
		// because a home node that has left is no longer running.
		if l != u.lanes[suspendableLaneNumber] {
			u.endLane(l)
		}
	}
	c.closeLink(u)
	if forgets {
		u.session++
	}
	u.lastAckAt = c.now
}

// handlePeerLeft handles a peer that has left the cluster permanently, and stops the tasks held from it. If the peer
// holds only calls of functions, its lease ends at once. That is safe even if the news is stale, because a function may
// run twice at the same time. A command must wait for the end of the lease.
func (c *Core) handlePeerLeft(p PeerID) {
	if u := c.uplinks[p]; u != nil {
		c.abandonGrantor(u)
	}
	if d := c.downlinks[p]; d != nil {
		d.offers, d.disconnected = nil, true
		notCalls := func(id JobID) bool { return c.jobs[id] == nil || c.jobs[id].terms.Kind != task.KindFunc }
		if !d.holdsNothing() && !slices.ContainsFunc(d.jobIDs, notCalls) {
			c.expireHolder(d)
		}
	}
	c.thief.forgetPeer(p)
	c.recheckStartFailuresSoon()
}
