package core

import (
	"iter"
	"slices"
)

// This file shows the machine what waits here: jobs of ours, and what is held of others (see claimant and board).

// ownWork is a job of ours as the machine sees it.
type ownWork struct {
	tenant tenant
	c      *Core
	j      *job
}

func (w *ownWork) pending() bool { return w.j.queued() && !w.j.paused }
func (w *ownWork) ready() bool {
	return w.j.queued() && w.c.spareHere(w.j) > 0 && w.c.barredJob(w.j) == ""
}
func (w *ownWork) start() bool { return w.c.startOwn(w.j) }
func (w *ownWork) blocked() bool {
	return w.pending() && !w.j.missing.away && w.c.barredBy(&w.j.terms) == ""
}

// most: as many as there are, and its terms, ceilings and the resources of the whole cluster allow.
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

// heldWork is what we hold of a job.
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
func (w *heldWork) asked() int     { return w.h.asked }
func (w *heldWork) answered() bool { return w.h.allowed() }

// ready: a suspect counts while its home is being asked. The home charges the start when it answers. A home that does not answer loses the channel,
// or what is held of it.
func (w *heldWork) ready() bool {
	for _, q := range w.h.waiting() {
		if w.c.leased(w.h, q) && (!q.suspect || q.flags&slotAllowed != 0 || w.u.state == linkOpen) {
			return true
		}
	}
	return false
}

// claims returns the tenants that have something waiting here.
func (c *Core) claims() (all []*tenant) {
	for j := range c.queuedJobs() {
		if j.tenant != nil {
			all = append(all, j.tenant)
		}
	}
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

// wakeJob says that a job of ours has something queued, for this machine or for peers.
func (c *Core) wakeJob(j *job) {
	if !j.listed {
		j.listed = true
		c.queued = append(c.queued, j)
		j.uninvited, c.inviter.fresh = true, true
	}
	c.claimOf(j).want()
	c.stir()
	c.serveSoon()
}

// claimOf returns the tenant of a job of ours.
func (c *Core) claimOf(j *job) *tenant {
	if j.tenant == nil {
		w := &ownWork{c: c, j: j}
		j.tenant = c.newTenant(&w.tenant, w, j.id, &j.terms)
	}
	return j.tenant
}

// wakeHeld says that we hold something unstarted of a job.
func (c *Core) wakeHeld(u *uplink, h *heldJob) {
	if h.tenant == nil {
		w := &heldWork{c: c, u: u, h: h}
		h.tenant = c.newTenant(&w.tenant, w, h.id, &h.terms)
	}
	h.tenant.want()
	c.stir()
	c.serveSoon()
}

// queued tells whether anything of the job waits.
func (j *job) queued() bool { return j.queue.Len() > 0 }

// queuedJobs goes through those of our jobs that have something in the queue and are not paused: every step looks at them, and a home
// remembers thousands that have ended or start tomorrow.
func (c *home) queuedJobs() iter.Seq[*job] {
	return func(yield func(*job) bool) {
		for k := 0; k < len(c.queued); {
			j := c.queued[k]
			if !j.queued() || j.paused {
				j.listed = false
				c.queued = slices.Delete(c.queued, k, k+1)
				j.tenant.count()
				continue
			}
			if !yield(j) {
				return
			}
			k++
		}
	}
}

// hasUnstarted tells whether anything is held that may start here.
func (h *heldJob) hasUnstarted() bool { return h.unstarted > 0 }
