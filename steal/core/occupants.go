package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file is a busy member's part in reclaiming cores (reclaim.go). It tells a home node that has invited it which
// jobs occupy its cores, starts the tasks that it gets without a second wait, and returns any that cannot start.

// reasonNotEntitled is why a task that came for occupied cores is handed back.
const reasonNotEntitled = "the job already has its fair share of that machine"

// An Occupant is a root job that has tasks on the machine that makes an offer.
type Occupant struct {
	JobService
	Yields task.Amount // cores that a much less served job may use beside its tasks, or in their place
	Uses   task.Amount // cores that its own tasks can use on that machine now
}

// A reclaimLink is the state of a channel to a home node that reclaims cores of this node.
type reclaimLink struct {
	job        JobService    // from the last invitation
	until      time.Duration // the offer is withdrawn at this time; 0 if there is no invitation
	lookAt     time.Duration // the occupants are not listed again before this time
	occupants  []Occupant    // for the current offer
	replaced   uint64        // the offer that the current one has replaced; a grant for it may be under way
	freeStarts []freeStart   // starts within the last entitledAfter, with or without an invitation
}

// A freeStart records when a task of a job last started on a free core.
type freeStart struct {
	job JobID
	at  time.Duration
}

// A presence sums up the runs of one root job on this machine.
type presence struct {
	root      JobID
	terms     *Terms
	all       task.Amount // cores of all runs
	recent    task.Amount // cores of runs that started after the engine's last report
	brief     task.Amount // cores of runs that are expected to end soon
	beside    task.Amount // cores of long commands that other tasks may start beside
	freezable task.Amount // cores of long commands that are or may be frozen
}

// presences returns the root jobs that run on this machine, largest first.
func (c *machine) presences(reportedAt time.Duration) (all []presence) {
	index := make(map[JobID]int)
	for piece, r := range c.runs {
		if r.tenant == nil || r.halted || r.taken {
			continue
		}
		root := r.tenant.terms.root(piece.Job)
		k, ok := index[root]
		if !ok {
			k, index[root], all = len(all), len(all), append(all, presence{root: root, terms: r.tenant.terms})
		}
		p, age := &all[k], c.now-r.since
		if p.all += r.cores; r.since >= reportedAt {
			p.recent += r.cores
		}
		if r.tenant.terms.Nice < p.terms.Nice {
			p.terms = r.tenant.terms
		}
		switch {
		case r.function:
			if max(age, r.lasts) <= refusalLasts {
				p.brief += r.cores
			}
		case age < entitledAfter:
			p.brief += r.cores
		case r.yield >= task.YieldFreeze && !r.gang:
			p.freezable += r.cores
		default:
			p.beside += r.cores
		}
	}
	slices.SortFunc(all, func(a, b presence) int {
		return cmp.Or(cmp.Compare(b.all, a.all), cmp.Compare(a.root.Home, b.root.Home), cmp.Compare(a.root.Seq, b.root.Seq))
	})
	return all
}

// occupants lists the running jobs, and how many cores each yields to the job that has sent an invitation. Long
// commands yield as on one machine. Calls yield if they spawn children, since the engine switches between jobs at each
// join. Brief tasks end by themselves, so they yield only to children, which cannot wait in a queue for a thief.
func (r *reclaimer) occupants(to *JobService) (all []Occupant) {
	c := r.c
	list := c.presences(c.families.reportedAt)
	for _, p := range list[:min(len(list), maxJobReports)] {
		o := Occupant{Uses: p.all, Yields: p.beside + task.Count((p.freezable / 2).Ceil())}
		f := c.families.byRoot[p.root]
		if to.Spawns {
			o.Yields += p.brief
		}
		switch o.Yields = min(o.Yields, task.Count(c.cores)); {
		case f != nil && f.waiting:
			o.Uses, o.Yields = task.Count(callsPerWorker*c.cores), task.Count(callsPerWorker*c.cores)
		case f != nil: // calls that wait for children elsewhere use no core
			o.Uses = min(p.all, f.cores+p.recent)
		}
		var known bool
		if o.JobService, known = c.jobService(p.root); !known {
			// The job holds at least the cores of its local runs. A job that must stay on this machine keeps them.
			least := serviceOf(float64(p.all) / float64(task.One))
			o.JobService = JobService{Job: p.root, TenantService: least, Service: least, Nice: p.terms.Nice}
			if p.root.Home == c.cfg.ID {
				o.Yields = 0
			}
		}
		all = append(all, o)
	}
	return all
}

// invited handles an invitation to reclaim cores. The node stays silent unless the job may reclaim some of its own.
func (r *reclaimer) invited(from PeerID, job *JobService) {
	c := r.c
	if _, member := c.near.find(from); !member || c.cores == 0 || !c.full() || c.takesNone() != "" {
		return
	}
	if job.Calls && !job.Spawns && !slices.Contains(c.kindsBeside(), task.KindFunc) {
		return
	}
	if _, occupant := job.reclaimable(r.occupants(job)); occupant != nil {
		u := c.uplinkTo(from)
		l := &u.reclaim
		if l.until == 0 {
			l.lookAt = 0
		}
		l.job, l.until = *job, c.now+invitationLasts
		if h := u.held(job.Job); h != nil && h.hasUnstarted() {
			u.cameToReclaim(h, false)
		}
	}
}

// offerOccupied keeps an offer with the current occupants at a home node that reclaims cores, until that node has had
// no use for it for invitationLasts.
func (u *uplink) offerOccupied() {
	c, l := u.core, &u.reclaim
	if l.until == 0 {
		return
	}
	if c.now >= l.until {
		l.until = 0
		u.withdrawOccupied()
		return
	}
	c.alarm(l.until)
	if len(l.occupants) > 0 && u.offer.tasks == 0 { // the offer was answered, or an ordinary one has replaced it
		l.occupants, l.lookAt = nil, 0
	}
	if !c.full() {
		if c.thief.laid != 0 { // the node has run out of work, and a lifeline needs its ordinary offer
			u.withdrawOccupied()
		}
		return
	}
	if u.offer.n != 0 && !u.offer.standing {
		return // an ordinary offer is waiting for its answer
	}
	if c.now < l.lookAt {
		c.alarm(l.lookAt)
		return
	}
	if u.unstarted() >= maxUnasked || l.job.Spawns && u.holdsWaitingChild(l.job.Job) {
		return
	}
	occupants := c.reclaimer.occupants(&l.job)
	l.lookAt = c.now + BeatEvery
	c.alarm(l.lookAt)
	if !slices.ContainsFunc(occupants, func(o Occupant) bool { return o.Yields > 0 }) {
		u.withdrawOccupied()
		return
	}
	if len(l.occupants) > 0 {
		l.replaced = u.offer.n
	}
	l.occupants = occupants
	tasks := uint32(2 * c.cores)
	if l.job.Calls {
		tasks = max(tasks, u.window)
	}
	c.layAt(u, tasks)
}

// withdrawOccupied withdraws the offer that lists occupants, if there is one, and restores the ordinary offer if the
// peer is a lifeline.
func (u *uplink) withdrawOccupied() {
	if len(u.reclaim.occupants) > 0 && u.offer.tasks > 0 {
		u.takeUp()
	}
	u.reclaim.occupants = nil
}

// holdsWaitingChild reports whether a descendant of a root job was granted over this channel and has not started. A
// descendant of another job does not count, because it may wait for as long as that job occupies the cores.
func (u *uplink) holdsWaitingChild(root JobID) bool {
	return slices.ContainsFunc(u.order, func(h *heldJob) bool { return h.terms.Root == root && h.unstarted > 0 })
}

// answersOccupants reports whether a grant for offer n is meant for occupied cores.
func (u *uplink) answersOccupants(n uint64) bool {
	return n != 0 && (u.offer.n == n || u.reclaim.replaced == n) && u.offer.tasks > 0 && len(u.reclaim.occupants) > 0
}

// cameToReclaim handles waiting tasks that were granted for occupied cores, or were fetched ahead for the job that has
// sent the invitation. The job has waited at its home node already, so they start at once, unless the job has just had
// a free core on this machine and may soon get the next.
func (u *uplink) cameToReclaim(h *heldJob, forOccupied bool) {
	if forOccupied {
		u.reclaim.renew(u.now)
		u.alarm(u.now + refusalLasts)
	} else if u.reclaim.until == 0 || u.reclaim.job.Job != h.id {
		return
	}
	recent := func(s freeStart) bool { return s.job == h.id && u.now-s.at < entitledAfter }
	if !slices.ContainsFunc(u.reclaim.freeStarts, recent) {
		u.core.skipWait(h.tenant)
	}
}

// renew extends the invitation, because a reclaimed task has come or ended. A standing offer remains valid, unless it
// is for children: only the offer tells the grantor how many cores they use on this machine.
func (l *reclaimLink) renew(now time.Duration) {
	if l.until = now + invitationLasts; len(l.occupants) == 0 || l.job.Spawns {
		l.lookAt = 0
	}
}

// startedFree records that a task of a job has started on a free core.
func (l *reclaimLink) startedFree(now time.Duration, id JobID) {
	for k := range l.freeStarts {
		if s := &l.freeStarts[k]; s.job == id {
			s.at = now
			return
		}
	}
	l.freeStarts = slices.DeleteFunc(l.freeStarts, func(s freeStart) bool { return now-s.at >= entitledAfter })
	l.freeStarts = append(l.freeStarts, freeStart{id, now})
}

// returnReclaimed hands back tasks that came for occupied cores and have not started in time, because the weights or
// the memory of this machine allow the job less than its home node assumed. The node then makes no offer until another
// reclaimed task ends or the invitation runs out.
func (u *uplink) returnReclaimed() {
	if u.reclaim.until == 0 {
		return
	}
	for _, h := range u.order {
		var back []Piece
		for _, q := range h.waiting() {
			if at := q.born + refusalLasts; q.reclaimed && u.now < at {
				u.alarm(at)
			} else if q.reclaimed {
				back = append(back, h.piece(q))
			}
		}
		if len(back) == 0 {
			continue
		}
		u.withdrawOccupied()
		u.reclaim.lookAt = u.reclaim.until
		u.handBack(h, back, reasonNotEntitled)
	}
	u.tidy()
}
