package core

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file decides what happens to a request that machines cannot meet. A task waits for a machine with as many cores
// as it asks for, and runs on fewer only while no such machine is available. A task that is above a ceiling wherever it
// could run is refused.

// newJobPeriod is how long a job counts as new after its first task has become ready to start.
const newJobPeriod = 3 * LeaseTTL

var tooFewCores = placementCause(string(task.BarCores))

// isAvailableFor reports whether another member could run a job's tasks in full, as far as this node knows.
func (c *Core) isAvailableFor(m *Member, j *job) bool {
	t := &j.terms
	if m.Peer == c.cfg.ID || m.Cores == 0 || m.IsClosed || !m.mayRun(t) || slices.Contains(j.failures.avoidedNodes, m.Peer) {
		return false
	}
	d := c.downlinks[m.Peer]
	if d == nil {
		return true
	}
	if s := d.bids.standingOf(j.id); s != nil && (s.Why.Is(cause.AboveCeiling) || s.Why.Is(cause.UnknownFunction)) {
		return false
	}
	if why := d.lastOffer.cannotRunReason(m.Peer, t); d.lastOffer.N > 0 && why != cause.None && !why.Is(cause.NotFree) {
		return false
	}
	return d.missingDirReason(j.id, t) == cause.None && !d.ignoresChallenges(j.id, t)
}

func (c *Core) hasAvailableMember(j *job) bool {
	for k := range c.cluster.members {
		if c.isAvailableFor(&c.cluster.members[k], j) {
			return true
		}
	}
	return false
}

// hasMachineFor reports whether any machine could run a job's tasks if it had room.
func (c *Core) hasMachineFor(j *job) bool {
	return j.ceilingExcess() == cause.None && (c.cores > 0 && c.jobExclusionReason(j) == cause.None || c.hasAvailableMember(j))
}

// hasFewerCores reports whether a node is known to have fewer than n cores.
func (c *Core) hasFewerCores(p PeerID, n task.Amount) bool {
	if n <= task.One {
		return false
	}
	m, _ := c.cluster.find(p)
	cores := int(m.Cores)
	if p == c.cfg.ID {
		cores = max(cores, c.cores)
	}
	return cores > 0 && task.Count(cores) < n
}

// minCoresFor returns how many cores a machine must have in order to get tasks of a job now, or 0 if any will do. A
// spawned task never waits for a larger machine, because its parent may hold the cores of that machine.
func (c *Core) minCoresFor(j *job) task.Amount {
	t, need := &j.terms, j.terms.taskCores()
	if need <= task.One || t.Child || t.Where.Local {
		return 0
	}
	fitsLocally := c.canRunLocally(t) && !c.hasFewerCores(c.cfg.ID, need) && !c.cordoned && !j.failures.avoidsLocalNode
	// A node that has just restarted may not have found the other members yet.
	mayFindMembers := j.id.Seq>>32 != c.cfg.Incarnation && c.now < c.startTime+LeaseTTL
	if fitsLocally || mayFindMembers || c.hasAvailableMember(j) {
		return need
	}
	return 0
}

// updateMinCores brings job.minCores up to date for a job and the rest of its cohort.
func (c *Core) updateMinCores(j *job) {
	n := c.minCoresFor(j)
	if n == j.minCores {
		return
	}
	jobs := []*job{j}
	if j.cohort != nil {
		jobs = slices.Clone(j.cohort.members)
	}
	for _, o := range slices.Backward(jobs) {
		o.leaveCohort()
		o.minCores = n
		c.wakeJob(o)
	}
	c.wakeAt(c.now)
}

// waitsForLargerMachine reports whether this node is too small for a local job, which can run in full elsewhere.
func (c *Core) waitsForLargerMachine(j *job) bool {
	return c.hasFewerCores(c.cfg.ID, j.minCores) && !j.hasTriedTaskQueued()
}

// isTooSmallFor reports whether waiting tasks must not go to a peer because of its size. A middle passes tasks to a
// small peer only if their home node has already settled for a small machine. A task that has failed to start may go to
// a peer of any size, because the larger machines may be those on which it failed.
func (c *Core) isTooSmallFor(p PeerID, src *taskSource) bool {
	if src.job != nil {
		return src.tried == nil && c.hasFewerCores(p, src.job.minCores) && !src.job.hasOnlyTriedTasksQueued()
	}
	need := src.terms.taskCores()
	return c.hasFewerCores(p, need) && !c.hasFewerCores(c.cfg.ID, need)
}

// noteReduction records the notice for a job's first task that goes to a node with too few cores.
func (c *Core) noteReduction(j *job, p PeerID) {
	need := j.terms.taskCores()
	if j.notice != "" || j.terms.Child || !c.hasFewerCores(p, need) {
		return
	}
	j.notice = fmt.Sprintf("tasks that ask for %v cores run with fewer on %s, because no larger machine was available for this job", need, c.nameOf(p))
	if c.cfg.Warn != nil {
		c.cfg.Warn(fmt.Sprintf("job %s: %s", c.jobName(j.id), j.notice))
	}
}

// Notice returns a message for the submitter if tasks of a local job have got less than they asked for, or "".
func (c *home) Notice(id JobID) string {
	if j := c.jobs[id]; j != nil {
		return j.notice
	}
	return ""
}

// ceilingShortfall returns the reason why a task of the given home node is above a ceiling on this machine, or
// cause.None.
func (c *machine) ceilingShortfall(home PeerID, t *Terms) cause.Cause {
	for i := range c.lines {
		l := &c.lines[i]
		if l.ceiling == nil || t.Child {
			break
		}
		need, most := c.resourceNeed(t, l.resource), task.Amount(l.ceiling.Ceiling(l.resource))
		if need > most && c.tenantGroup(home, t).IsIn(l.ceiling) {
			return aboveCeiling("the task", need, l.ceiling.Name()+" on "+c.provider.nameOf(c.cfg.ID), task.Need{Name: c.resources[l.resource].name, Amount: most})
		}
	}
	return cause.None
}

// ceilingExcess returns the reason why a task or gang of the job is above a cluster-wide ceiling, or cause.None.
func (j *job) ceilingExcess() cause.Cause {
	for _, x := range j.ceilings {
		if need := x.needAtOnce(&j.terms); need > x.limit.Amount && j.terms.Gang > 1 {
			return aboveCeiling(fmt.Sprintf("a gang of %d tasks", j.terms.Gang), need, x.share.Tenant, x.limit)
		} else if need > x.limit.Amount {
			return aboveCeiling("the task", need, x.share.Tenant, x.limit)
		}
	}
	return cause.None
}

func aboveCeiling(who string, need task.Amount, tenant string, most task.Need) cause.Cause {
	return cause.AboveCeiling.With(fmt.Sprintf("%s: %s needs %s, but the ceiling of tenant %s is %s, so it can never start: request less, or raise the ceiling with filch up --share",
		most.Name, who, formatAmount(most.Name, need), tenant, formatAmount(most.Name, most.Amount)))
}

// Refusal returns the reason why ceilings would keep a new job with these terms from ever starting, or cause.None. The
// ceilings of other machines become known only through bids, and the job's tasks then fail with the same reason.
func (c *Core) Refusal(t *Terms) cause.Cause {
	return c.hopelessReason(&job{terms: *t, ceilings: c.ceilingsFor(t), id: JobID{Seq: c.cfg.Incarnation << 32}})
}

// hopelessReason returns the reason why ceilings keep a job's tasks from ever starting, or cause.None. The ceilings of
// single machines count only for a new job, because an older one may be waiting for a machine to come back.
func (c *Core) hopelessReason(j *job) cause.Cause {
	hasWaitedLong := j.newUntil > 0 && c.now >= j.newUntil
	isNew := j.id.Seq>>32 == c.cfg.Incarnation && !hasWaitedLong && j.committedCount+j.outstanding == 0
	if why := cmp.Or(j.refusal, j.ceilingExcess()); why != cause.None || !isNew {
		return why
	}
	why := cause.None
	if c.canRunLocally(&j.terms) && !c.hasFewerCores(c.cfg.ID, j.terms.taskCores()) {
		if why = c.ceilingShortfall(c.cfg.ID, &j.terms); why == cause.None {
			return why
		}
	}
	for k := range c.cluster.members {
		m := &c.cluster.members[k]
		if m.Peer == c.cfg.ID || !m.mayRun(&j.terms) {
			continue
		}
		d := c.downlinks[m.Peer]
		if d == nil {
			return cause.None
		}
		s := d.bids.standingOf(j.id)
		if s == nil || !s.Why.Is(cause.AboveCeiling) {
			return cause.None
		}
		why = s.Why
	}
	return why
}

// refuseIfHopeless fails the queued tasks of a job that can never start.
func (c *Core) refuseIfHopeless(j *job) {
	if j.refusal = c.hopelessReason(j); j.refusal == cause.None {
		return
	}
	for _, r := range slices.Collect(j.queue.Runs()) {
		c.commit(j, Commit{Piece: Piece{j.id, r.Span, j.issueAttempt(0)}, State: task.Failed, Reason: j.refusal, Host: c.cfg.ID})
	}
	c.bidSoon()
}
