package core

import (
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file presents waiting work, both local jobs and tasks held for other home nodes, to the machine. See tenantWork
// and workProvider.

// localWork is the tenantWork of a local job.
type localWork struct {
	tenant tenant
	core   *Core
	job    *job
}

func (w *localWork) hasPendingTasks() bool { return w.job.hasQueuedTasks() && !w.job.paused }
func (w *localWork) isReadyToStart() bool {
	if w.core.keepsForThieves(w.job) {
		return false
	}
	return w.job.hasQueuedTasks() && w.core.allowedLocally(w.job) > 0 && w.core.jobExclusionReason(w.job) == cause.None && !w.job.isHomePassedOver()
}
func (w *localWork) startNext() bool {
	w.job.leaveCohort() // if no task starts, the job may come to differ from the rest of its cohort
	return w.core.startLocalTask(w.job)
}
func (w *localWork) isBlockedOnRoom() bool {
	if w.core.waitsForLargerMachine(w.job) {
		return false
	}
	return w.hasPendingTasks() && !w.job.failures.avoidsLocalNode && !w.core.isCordonedFor(&w.job.terms) && w.core.localExclusionReason(&w.job.terms) == cause.None
}

// maxConcurrent returns the number of queued tasks, limited by the job's terms, its tenant's limits and the resources
// in Config.Has.
func (w *localWork) maxConcurrent() uint64 {
	c, j, t := w.core, w.job, &w.job.terms
	n := j.queue.Len()
	if n == 0 || c.waitsForLargerMachine(j) || c.isCordonedFor(t) || j.failures.avoidsLocalNode || c.localExclusionReason(t) != cause.None {
		return 0
	}
	for _, x := range j.ceilings {
		n = min(n, uint64(x.limit.Amount/x.taskNeed(t)))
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

func (w *localWork) mayReserve() bool        { return true }
func (w *localWork) pendingStartAsks() int   { return 0 }
func (w *localWork) hasAllowedSuspect() bool { return false }
func (w *localWork) beforeReserve()          { w.job.leaveCohort() }

// heldWork is the tenantWork of the tasks of one job that are held from one grantor.
type heldWork struct {
	tenant tenant
	core   *Core
	uplink *uplink
	held   *heldJob
}

func (w *heldWork) hasPendingTasks() bool   { return w.held.hasUnstarted() }
func (w *heldWork) maxConcurrent() uint64   { return 0 }
func (w *heldWork) startNext() bool         { return w.core.startHeld(w.uplink, w.held) }
func (w *heldWork) isBlockedOnRoom() bool   { return w.held.hasUnstarted() }
func (w *heldWork) beforeReserve()          {}
func (w *heldWork) mayReserve() bool        { return true }
func (w *heldWork) pendingStartAsks() int   { return w.held.pendingStartAsks }
func (w *heldWork) hasAllowedSuspect() bool { return w.held.hasAllowedSuspect() }

// isReadyToStart reports whether a waiting task has a valid lease. A task that needs permission to start counts while
// its home node is being asked, because the home node charges the start when it answers. If it does not answer, the
// channel is closed or the held tasks are dropped.
func (w *heldWork) isReadyToStart() bool {
	for _, q := range w.held.unstartedSlots() {
		if w.core.hasLeaseToStart(w.held, q) && (!q.suspect || q.flags&slotStartAllowed != 0 || w.uplink.state == linkOpen) {
			return true
		}
	}
	return false
}

// waitingHeldTenants returns the tenants of other home nodes' jobs that have tasks or bids waiting on this node.
func (c *holder) waitingHeldTenants() (all []*tenant) {
	for _, u := range c.activeUplinks {
		for _, h := range u.jobList {
			if !h.hasUnstarted() {
				h.tenant.clearDemandIfNoTasks()
			} else if h.tenant != nil {
				all = append(all, h.tenant)
			}
		}
		for _, w := range u.bids.list {
			all = append(all, &w.tenant)
		}
	}
	return all
}

// outOfTurnCallDelay is how long a held call waits before it may start out of turn. Calls that were fetched ahead
// normally start sooner.
const outOfTurnCallDelay = 3 * prefetchHorizon

// startOwedCall starts a call of another home node out of turn, if it has waited for outOfTurnCallDelay and its job is
// owed a core. The tenant tree charges a long task when it ends, even for time in which no other tenant wanted the
// core, so a tenant can be far in debt. A command would then oversubscribe the cores (oversubscribe.go), but a call
// needs a free worker. Its home node cannot help either, because it counts the waiting call as served.
func (c *Core) startOwedCall() bool {
	for _, u := range c.activeUplinks {
		for _, h := range u.jobList {
			overdue := false
			for _, next := range h.unstartedSlots() {
				overdue = c.now-next.receivedAt >= outOfTurnCallDelay
				break
			}
			if overdue && h.terms.Kind == task.KindFunc && c.isOwedRun(h.tenant) {
				if started, _ := c.startNextTask(h.tenant); started {
					return true
				}
			}
		}
	}
	return false
}

// wakeJob notifies the machine and waiting peers that a local job has queued tasks.
func (c *Core) wakeJob(j *job) {
	if !j.inQueueList {
		j.reclaim.beginWait(c.now)
		c.enqueue(j)
		j.minCores = c.minCoresFor(j)
		j.needsInviteRound, c.inviter.hasNewJobs, c.inviter.lastExtendedJob = true, true, j
	}
	if j.newUntil == 0 && !j.paused && j.hasQueuedTasks() {
		j.newUntil = c.now + newJobPeriod
	}
	c.inviter.noteSingleTargetJob(c, j)
	if j.terms.needsBids() || j.ceilingExcess() != cause.None {
		c.bidSoon()
	}
	j.markActive()
	c.tenantForJob(j).markWantsCore()
	c.recheckEntitlement()
	c.serveOffersSoon()
}

// tenantForJob returns the tenant of a local job, creating it if necessary.
func (c *Core) tenantForJob(j *job) *tenant {
	if j.tenant == nil {
		w := &localWork{core: c, job: j}
		j.tenant = c.newTenant(&w.tenant, w, j.id, &j.terms)
	}
	return j.tenant
}

// wakeHeldJob notifies the machine and waiting peers that a held job has unstarted tasks.
func (c *Core) wakeHeldJob(u *uplink, h *heldJob) {
	if h.tenant == nil {
		w := &heldWork{core: c, uplink: u, held: h}
		h.tenant = c.newTenant(&w.tenant, w, h.id, &h.terms)
	}
	h.tenant.markWantsCore()
	c.recheckEntitlement()
	c.serveOffersSoon()
}

// hasQueuedTasks reports whether the job has queued tasks.
func (j *job) hasQueuedTasks() bool { return j.queue.Len() > 0 }

// hasUnstarted reports whether any held task has yet to start.
func (h *heldJob) hasUnstarted() bool { return h.unstartedCount > 0 }
