package core

import "github.com/filchsched/filch/exec/task"

// This file presents waiting work, both local jobs and tasks held for other home nodes, to the machine. See claimant
// and board.

// ownWork is the claimant for a local job.
type ownWork struct {
	tenant tenant
	c      *Core
	j      *job
}

func (w *ownWork) pending() bool { return w.j.queued() && !w.j.paused }
func (w *ownWork) ready() bool {
	return w.j.queued() && w.c.spareHere(w.j) > 0 && w.c.barredJob(w.j) == ""
}
func (w *ownWork) start() bool {
	w.j.leaveCohort() // the job may be set aside if it does not start
	return w.c.startOwn(w.j)
}
func (w *ownWork) blocked() bool {
	return w.pending() && !w.j.missing.away && !w.c.keptOut(&w.j.terms) && w.c.barredBy(&w.j.terms) == ""
}

// most returns the number of queued tasks, limited by the job's terms, its ceilings and the resources in Config.Has.
func (w *ownWork) most() uint64 {
	c, j, t := w.c, w.j, &w.j.terms
	n := j.queue.Len()
	if n == 0 || c.keptOut(t) || j.missing.away || c.barredBy(t) != "" {
		return 0
	}
	for _, x := range j.ceilings {
		n = min(n, uint64(x.of.Amount/x.need(t)))
	}
	for _, s := range c.cfg.Has {
		if need := t.Needs.Of(s.Name); need > 0 {
			n = min(n, uint64(s.Amount/need))
		}
	}
	for _, most := range []uint32{t.Where.MaxRunning, t.Here} {
		if most > 0 {
			n = min(n, uint64(most))
		}
	}
	return n
}

func (w *ownWork) asked() int     { return 0 }
func (w *ownWork) answered() bool { return false }
func (w *ownWork) reserved()      { w.j.leaveCohort() }

// heldWork is the claimant for the tasks of one job that are held from one grantor.
type heldWork struct {
	tenant tenant
	c      *Core
	u      *uplink
	h      *heldJob
}

func (w *heldWork) pending() bool  { return w.h.hasUnstarted() }
func (w *heldWork) most() uint64   { return 0 }
func (w *heldWork) start() bool    { return w.c.startHeld(w.u, w.h) }
func (w *heldWork) blocked() bool  { return w.h.hasUnstarted() }
func (w *heldWork) reserved()      {}
func (w *heldWork) asked() int     { return w.h.asked }
func (w *heldWork) answered() bool { return w.h.allowed() }

// ready reports whether a waiting task has a valid lease. A suspect counts while its home node is being asked, because
// the home node charges the start when it answers. If it does not answer, the channel is closed or the held tasks are
// dropped.
func (w *heldWork) ready() bool {
	for _, q := range w.h.waiting() {
		if w.c.leased(w.h, q) && (!q.suspect || q.flags&slotAllowed != 0 || w.u.state == linkOpen) {
			return true
		}
	}
	return false
}

// heldClaims returns the tenants of other home nodes' jobs that have tasks waiting on this node.
func (c *holder) heldClaims() (all []*tenant) {
	for _, u := range c.upOrder {
		for _, h := range u.order {
			if !h.hasUnstarted() {
				h.tenant.count()
			} else if h.tenant != nil {
				all = append(all, h.tenant)
			}
		}
	}
	return all
}

// callOverdue is how long a held call waits before it may start out of turn. Calls that were fetched ahead normally
// start sooner.
const callOverdue = 3 * takeAhead

// startOwedCall starts a call of another home node out of turn, if it has waited for callOverdue and its job is owed a
// core. The tenant tree charges a long task when it ends, even for time in which no other tenant wanted the core, so a
// tenant can be far in debt. A command would then oversubscribe the cores (entitled.go), but a call needs a free
// worker. Its home node cannot help either, because it counts the waiting call as served.
func (c *Core) startOwedCall() bool {
	for _, u := range c.upOrder {
		for _, h := range u.order {
			overdue := false
			for _, next := range h.waiting() {
				overdue = c.now-next.born >= callOverdue
				break
			}
			if overdue && h.terms.Kind == task.KindFunc && c.owed(h.tenant) {
				if started, _ := c.startOf(h.tenant); started {
					return true
				}
			}
		}
	}
	return false
}

// wakeJob notifies the machine and waiting peers that a local job has queued tasks.
func (c *Core) wakeJob(j *job) {
	if !j.listed {
		j.reclaim.beginWait(c.now)
		c.enqueue(j)
		j.uninvited, c.inviter.fresh, c.inviter.newest = true, true, j
	}
	c.inviter.noteDirected(c, j)
	j.activate()
	c.claimOf(j).want()
	c.stir()
	c.serveSoon()
}

// claimOf returns the tenant of a local job, creating it if necessary.
func (c *Core) claimOf(j *job) *tenant {
	if j.tenant == nil {
		w := &ownWork{c: c, j: j}
		j.tenant = c.newTenant(&w.tenant, w, j.id, &j.terms)
	}
	return j.tenant
}

// wakeHeld notifies the machine and waiting peers that a held job has unstarted tasks.
func (c *Core) wakeHeld(u *uplink, h *heldJob) {
	if h.tenant == nil {
		w := &heldWork{c: c, u: u, h: h}
		h.tenant = c.newTenant(&w.tenant, w, h.id, &h.terms)
	}
	h.tenant.want()
	c.stir()
	c.serveSoon()
}

// queued reports whether the job has queued tasks.
func (j *job) queued() bool { return j.queue.Len() > 0 }

// hasUnstarted reports whether any held task has yet to start.
func (h *heldJob) hasUnstarted() bool { return h.unstarted > 0 }
