package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file is a busy member's part in reclaiming cores (reclaim.go). It tells a home node that has invited it which
// jobs occupy its cores, starts the tasks that it gets without a second wait, and returns any that cannot start.

// An Occupant is a job that has tasks, its own or spawned ones, on the machine that makes an offer.
type Occupant struct {
	JobService
	Yields task.Amount // the cores that a much less served job may use beside this job's tasks, or in their place
	Uses   task.Amount // the cores that this job's tasks can use on the offering machine now
}

// A reclaimOfferState is the state of a channel to a home node that wants cores of this node for a job which is far below its
// share.
type reclaimOfferState struct {
	job           JobService    // the job that wants cores, from the last invitation
	expiresAt     time.Duration // when the invitation ends and the offer is withdrawn; 0 if there is no invitation
	nextCheckAt   time.Duration // the earliest time at which the jobs on this node's cores are listed again
	occupants     []Occupant    // the jobs on this node's cores, as listed in the current offer
	replacedOffer uint64        // the offer that the current one has replaced; a grant for it may be under way
	// recentFreeCoreStarts is the list of starts on free cores within the last oversubscribeDelay, with or without an invitation.
	recentFreeCoreStarts []freeCoreStart
}

// A freeCoreStart records when a task of a job last started on a free core.
type freeCoreStart struct {
	job       JobID
	startedAt time.Duration
}

// A jobCoreUse sums up the cores that one job's tasks, including spawned tasks, hold on this machine.
type jobCoreUse struct {
	root                   JobID
	terms                  *Terms
	totalCores             task.Amount // the cores of all started tasks of the job
	coresSinceEngineReport task.Amount // the cores of tasks that started after the engine last reported on its workers
	soonFreedCores         task.Amount // the cores of tasks that are expected to end soon
	longCommandCores       task.Amount // cores of long commands that other tasks may start beside
	freezableCores         task.Amount // cores of long commands that are or may be frozen
}

// coreUseByJob returns the cores held by each job that runs on this machine, including its spawned tasks, largest
// first.
func (c *machine) coreUseByJob(reportedAt time.Duration) (all []jobCoreUse) {
	index := make(map[JobID]int)
	for piece, r := range c.runs {
		if r.tenant == nil || r.halted || r.preempted {
			continue
		}
		root := r.tenant.terms.rootJob(piece.Job)
		k, ok := index[root]
		if !ok {
			k, index[root], all = len(all), len(all), append(all, jobCoreUse{root: root, terms: r.tenant.terms})
		}
		p, age := &all[k], c.now-r.startedAt
		if p.totalCores += r.cores; r.startedAt >= reportedAt {
			p.coresSinceEngineReport += r.cores
		}
		if r.tenant.terms.Nice < p.terms.Nice {
			p.terms = r.tenant.terms
		}
		switch {
		case r.isFunction:
			if max(age, r.expectedRunTime) <= refusalTTL {
				p.soonFreedCores += r.cores
			}
		case age < oversubscribeDelay:
			p.soonFreedCores += r.cores
		case r.yieldPolicy >= task.YieldFreeze && !r.isGangMember:
			p.freezableCores += r.cores
		default:
			p.longCommandCores += r.cores
		}
	}
	slices.SortFunc(all, func(a, b jobCoreUse) int {
		return cmp.Or(cmp.Compare(b.totalCores, a.totalCores), cmp.Compare(a.root.Home, b.root.Home), cmp.Compare(a.root.Seq, b.root.Seq))
	})
	return all
}

// listOccupants lists the running jobs, and how many cores each yields to the job that has sent an invitation. Long
// commands yield as on one machine. Calls yield if they spawn tasks (children), since the engine switches between jobs
// at each join. Brief tasks end by themselves, so they yield only to children, which cannot wait in a queue for a
// thief.
func (r *reclaimer) listOccupants(to *JobService) (all []Occupant) {
	c := r.core
	list := c.coreUseByJob(c.descendants.engineReportedAt)
	for _, p := range list[:min(len(list), maxJobsPerMessage)] {
		o := Occupant{Uses: p.totalCores, Yields: p.longCommandCores + task.Count((p.freezableCores / 2).Ceil())}
		f := c.descendants.byRoot[p.root]
		if to.Spawns {
			o.Yields += p.soonFreedCores
		}
		switch o.Yields = min(o.Yields, task.Count(c.cores)); {
		case f != nil && f.hasWaitingChildren:
			o.Uses, o.Yields = task.Count(callsPerWorker*c.cores), task.Count(callsPerWorker*c.cores)
		case f != nil: // calls that wait for spawned tasks on other nodes use no core
			o.Uses = min(p.totalCores, f.workerCores+p.coresSinceEngineReport)
		}
		var known bool
		if o.JobService, known = c.jobService(p.root); !known {
			// The job holds at least the cores of its tasks on this machine. A job that must stay on this machine keeps
			// them.
			least := encodeService(float64(p.totalCores) / float64(task.One))
			o.JobService = JobService{Job: p.root, TenantService: least, Service: least, Nice: p.terms.Nice}
			if p.root.Home == c.cfg.ID {
				o.Yields = 0
			}
		}
		all = append(all, o)
	}
	return all
}

// handleInvite handles an invitation from a job that wants cores which better served jobs occupy. This node stays
// silent unless the job may take some of its cores.
func (r *reclaimer) handleInvite(from PeerID, job *JobService) {
	c := r.core
	if _, member := c.cluster.find(from); !member || c.cores == 0 || !c.hasNoFreeCore() || c.noWorkReason() != cause.None {
		return
	}
	if job.Calls && !job.Spawns && !slices.Contains(c.oversubscribableKinds(), task.KindFunc) {
		return
	}
	if _, occupant := job.reclaimableCores(r.listOccupants(job)); occupant != nil {
		u := c.uplinkTo(from)
		l := &u.reclaim
		if l.expiresAt == 0 {
			l.nextCheckAt = 0
		}
		l.job, l.expiresAt = *job, c.now+busyOfferTTL
		if h := u.findJob(job.Job); h != nil && h.hasUnstarted() {
			u.expediteReclaimingTasks(h, false)
		}
	}
}

// updateReclaimOffer keeps an offer, which lists the jobs on this node's cores, at a home node that wants some of these
// cores, until that node has had no use for it for busyOfferTTL.
func (u *uplink) updateReclaimOffer() {
	c, l := u.core, &u.reclaim
	if l.expiresAt == 0 {
		return
	}
	if c.now >= l.expiresAt {
		l.expiresAt = 0
		u.withdrawReclaimOffer()
		return
	}
	c.wakeAt(l.expiresAt)
	if len(l.occupants) > 0 && u.offer.busyTaskLimit == 0 { // the offer was answered, or an ordinary one has replaced it
		l.occupants, l.nextCheckAt = nil, 0
	}
	if !c.hasNoFreeCore() {
		if c.thief.lifelineOffer != 0 { // the node has run out of work, and a lifeline needs its ordinary offer
			u.withdrawReclaimOffer()
		}
		return
	}
	if u.offer.number != 0 && !u.offer.standing {
		return // an ordinary offer is waiting for its answer
	}
	if c.now < l.nextCheckAt {
		c.wakeAt(l.nextCheckAt)
		return
	}
	if u.unstartedTasks() >= maxUnsolicitedTasks || l.job.Spawns && u.holdsWaitingChild(l.job.Job) {
		return
	}
	occupants := c.reclaimer.listOccupants(&l.job)
	l.nextCheckAt = c.now + BeatEvery
	c.wakeAt(l.nextCheckAt)
	if !slices.ContainsFunc(occupants, func(o Occupant) bool { return o.Yields > 0 }) {
		u.withdrawReclaimOffer()
		return
	}
	if len(l.occupants) > 0 {
		l.replacedOffer = u.offer.number
	}
	l.occupants = occupants
	tasks := uint32(2 * c.cores)
	if l.job.Calls {
		tasks = max(tasks, u.stealWindow)
	}
	c.placeBusyOffer(u, tasks)
}

// withdrawReclaimOffer withdraws the offer that lists the jobs on this node's cores, if there is one, and restores the
// ordinary offer if the peer is a lifeline.
func (u *uplink) withdrawReclaimOffer() {
	if len(u.reclaim.occupants) > 0 && u.offer.busyTaskLimit > 0 {
		u.withdrawBusyOffer()
	}
	u.reclaim.occupants = nil
}

// holdsWaitingChild reports whether a task spawned by the job with the ID root was granted over this channel and has
// not started. A task spawned by another job does not count, because it may wait for as long as that job occupies the
// cores.
func (u *uplink) holdsWaitingChild(root JobID) bool {
	return slices.ContainsFunc(u.jobList, func(h *heldJob) bool { return h.terms.Root == root && h.unstartedCount > 0 })
}

// isReclaimOffer reports whether a grant for offer n is meant for cores that other jobs occupy.
func (u *uplink) isReclaimOffer(n uint64) bool {
	return n != 0 && (u.offer.number == n || u.reclaim.replacedOffer == n) && u.offer.busyTaskLimit > 0 && len(u.reclaim.occupants) > 0
}

// expediteReclaimingTasks handles waiting tasks that were granted for occupied cores, or were fetched ahead for the job that
// has sent the invitation. The job has waited at its home node already, so they start at once, unless the job has just
// had a free core on this machine and may soon get the next.
func (u *uplink) expediteReclaimingTasks(h *heldJob, forOccupied bool) {
	if forOccupied {
		u.reclaim.extendInvitation(u.now)
		u.wakeAt(u.now + refusalTTL)
	} else if u.reclaim.expiresAt == 0 || u.reclaim.job.Job != h.id {
		return
	}
	recent := func(s freeCoreStart) bool { return s.job == h.id && u.now-s.startedAt < oversubscribeDelay }
	if !slices.ContainsFunc(u.reclaim.recentFreeCoreStarts, recent) {
		u.core.skipOversubscribeDelay(h.tenant)
	}
}

// extendInvitation extends the invitation, because a task that was granted for occupied cores has arrived or ended. A
// standing offer remains valid, unless it is for spawned tasks: only the offer tells the grantor how many cores they
// use on this machine.
func (l *reclaimOfferState) extendInvitation(now time.Duration) {
	if l.expiresAt = now + busyOfferTTL; len(l.occupants) == 0 || l.job.Spawns {
		l.nextCheckAt = 0
	}
}

// recordFreeCoreStart records that a task of a job has started on a free core.
func (l *reclaimOfferState) recordFreeCoreStart(now time.Duration, id JobID) {
	for k := range l.recentFreeCoreStarts {
		if s := &l.recentFreeCoreStarts[k]; s.job == id {
			s.startedAt = now
			return
		}
	}
	l.recentFreeCoreStarts = slices.DeleteFunc(l.recentFreeCoreStarts, func(s freeCoreStart) bool { return now-s.startedAt >= oversubscribeDelay })
	l.recentFreeCoreStarts = append(l.recentFreeCoreStarts, freeCoreStart{id, now})
}

// handBackLateReclaimTasks hands back tasks that came for occupied cores and have not started in time, because the weights or
// the memory of this machine allow the job less than its home node assumed. The node then makes no offer until another
// reclaimed task ends or the invitation runs out.
func (u *uplink) handBackLateReclaimTasks() {
	if u.reclaim.expiresAt == 0 {
		return
	}
	for _, h := range u.jobList {
		var back []Piece
		for _, q := range h.unstartedSlots() {
			if at := q.receivedAt + refusalTTL; q.forOccupiedCores && u.now < at {
				u.wakeAt(at)
			} else if q.forOccupiedCores {
				back = append(back, h.pieceOf(q))
			}
		}
		if len(back) == 0 {
			continue
		}
		u.withdrawReclaimOffer()
		u.reclaim.nextCheckAt = u.reclaim.expiresAt
		u.handBack(h, back, cause.NotEntitled)
	}
	u.pruneEmptyJobs()
}
