package core

import (
	"slices"

	"github.com/filchsched/filch/exec/task"
)

// This file handles grantors that have been silent for a long time or have left the cluster. Their tasks are stopped,
// except for tasks of durable jobs that have already started. The outcomes of these tasks are kept for the grantor's
// return.

// giveUpDue abandons a grantor once it has been silent for so long (Config.GiveUp) that no home node can still want its
// tasks. If the grantor comes back, it may see this node as a new incarnation; see abandon.
func (c *Core) giveUpDue(u *uplink) {
	if u.empty() {
		return
	}
	for _, l := range u.laneList {
		if l.mayRun(c.now) {
			return
		}
	}
	at := u.heard + c.cfg.GiveUp
	if u.away {
		at = u.ackedAt + keepOutcomes
		if tired := u.ackedAt + sleepAtMost; c.now >= tired {
			u.endAsleep()
		} else {
			c.alarm(tired)
		}
	}
	if c.now < at {
		c.alarm(at)
		return
	}
	c.abandon(u)
}

// abandon stops the tasks of a silent grantor. Started tasks of the grantor's durable jobs are kept, because it has
// these jobs on disk and wants the outcomes when it comes back. Their sub-granted tasks are kept too, if the commands
// may outlive the home node.
//
// If abandon forgets a task that may still be running, it starts a new session. The grantor then treats this node as a
// new incarnation, and waits for the old lease to expire before it grants the task again.
func (c *Core) abandon(u *uplink) {
	c.note("%s is silent for too long: its work is stopped", u.peer)
	over, forgets := u.away && c.now >= u.ackedAt+keepOutcomes, false
	for _, h := range u.order {
		keep := h.slots[:0]
		for k := range h.slots {
			q := h.slots[k]
			switch {
			case h.terms.Durable && h.id.Home == u.peer && !over && (q.state == ClaimRunning || q.state == ClaimEnded || q.state == ClaimKilled):
				keep = append(keep, q)
				continue
			case q.state == ClaimSub && u.sleeps(h) && !over:
				c.recallBelow(h.piece(&q), &q)
				keep = append(keep, q)
				continue
			case q.state == ClaimRunning:
				c.halt(h.piece(&q))
			case q.state == ClaimSub:
				c.cutBelow(h.piece(&q), &q)
			}
			forgets = forgets || q.state != ClaimUnstarted
		}
		clear(h.slots[len(keep):])
		h.slots = keep
		h.recount()
	}
	u.tidy()
	u.away = !u.empty()
	for _, l := range u.laneList {
		// The sleep lane lasts until it expires or the home node is back, because a home node that has left is no
		// longer running.
		if l != u.lanes[sleepLane] {
			u.endLane(l)
		}
	}
	c.closeLink(u)
	if forgets {
		u.session++
	}
	u.heard = c.now
}

// left handles a peer that has left the cluster permanently, and stops the tasks held from it. If the peer holds only
// calls of functions, its lease ends at once. That is safe even if the news is stale, because a function may run twice
// at the same time. A command must wait for the end of the lease.
func (c *Core) left(p PeerID) {
	if u := c.ups[p]; u != nil {
		c.abandon(u)
	}
	if d := c.downs[p]; d != nil {
		d.offers, d.cut = nil, true
		notCalls := func(id JobID) bool { return c.jobs[id] == nil || c.jobs[id].terms.Kind != task.KindFunc }
		if !d.empty() && !slices.ContainsFunc(d.order, notCalls) {
			c.expire(d)
		}
	}
	c.thief.forget(p)
	c.lookElsewhere()
}
