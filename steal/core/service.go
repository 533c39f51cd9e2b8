package core

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file measures service at a home node. A home node knows how many cores its jobs hold anywhere in the cluster,
// and that number divided by their weight is their service. The home node grants its least-served job first, tenants
// before jobs, and reports its service in grants and acknowledgements so that thieves can compare home nodes
// (rivals.go). Tasks that a middle lends on need no accounting, because their home node counts them already.

// usageDecayTime is the time in which past use of cores, and reports of service, decay to 1/e of their value.
const usageDecayTime = 4 * time.Second

// Service is the number of cores that jobs hold, divided by their weight. A job of nice 0 has weight 1. The value is
// in thousandths of a core, plus one, so that zero can mean that the sender reports no service.
type Service uint32

// encodeService encodes a number of cores per unit of weight.
func encodeService(cores float64) Service { return Service(min(1000*cores, math.MaxUint32-1)) + 1 }

// cores returns the cores per unit of weight that s encodes.
func (s Service) cores() float64 { return float64(max(s, 1)-1) / 1000 }

// Weight is the weight with which a home node's jobs share the cluster, in thousandths. Zero means 1, the usual weight.
type Weight uint32

// value returns the weight that w encodes.
func (w Weight) value() float64 { return float64(cmp.Or(w, 1000)) / 1000 }

// decayFactor returns the factor by which a measurement has decayed after d.
func decayFactor(d time.Duration) float64 { return math.Exp(-float64(d) / float64(usageDecayTime)) }

// A jobUsage records the recent run time of a job's tasks. All three sums decay over usageDecayTime.
type jobUsage struct {
	runSeconds     float64       // run time of the tasks that have ended
	endedTasks     float64       // the number of tasks that have ended
	elapsedSeconds float64       // the seconds since the first task ended
	decayedAt      time.Duration // when runSeconds, endedTasks and elapsedSeconds were last decayed
	lastEndAt      time.Duration // when a task last ended

	descendantCores float64 // the cores that the job holds beyond its leases because of spawned tasks (descendants.go)
	spawnsChildren  bool    // the job's calls have spawned tasks

	account              *tenantAccount // the account of the job's top-level tenant
	inAccountList        bool           // the job is in tenantAccount.jobsWithCores
	highestInviteService Service        // the highest service at which the job has invited thieves
}

func (u *jobUsage) decayTo(now time.Duration) {
	if d := now - u.decayedAt; d > usageDecayTime/64 {
		f := decayFactor(d)
		u.runSeconds, u.endedTasks, u.decayedAt = u.runSeconds*f, u.endedTasks*f, now
		u.elapsedSeconds = u.elapsedSeconds*f + (1-f)*usageDecayTime.Seconds()
	}
}

// recordUsage records that n tasks have ended after running for a total time of ran.
func (j *job) recordUsage(ran time.Duration, n uint64) {
	if ran <= 0 {
		return
	}
	u := &j.usage
	if u.endedTasks == 0 {
		u.elapsedSeconds, u.decayedAt = 0, j.now
	}
	u.decayTo(j.now)
	u.runSeconds, u.endedTasks, u.lastEndAt = u.runSeconds+min(ran, maxRunTimeSample).Seconds(), u.endedTasks+float64(n), j.now
	u.account.cacheStale = true
}

// coresHeld estimates how many cores the job holds in the cluster. Long tasks count by their leases. Thieves fetch
// short tasks ahead of time, so most leased ones are waiting; they count by their recent run time instead.
func (j *job) coresHeld() float64 {
	u, n := &j.usage, float64(j.outstanding)
	beyondLeases := u.descendantCores
	if !u.spawnsChildren {
		// The reports then only subtract calls that wait for a worker, which the run times have never included.
		n, beyondLeases = n+beyondLeases/j.taskCores(), 0
	}
	if u.endedTasks > 0 {
		u.decayTo(j.now)
		each := max(u.runSeconds/max(u.endedTasks, 1e-300), (j.now - u.lastEndAt).Seconds())
		n = (n*each + u.runSeconds) / (each + u.elapsedSeconds)
	}
	return max(0, n*j.taskCores()+beyondLeases)
}

// taskCores returns the cores that one task of the job needs.
func (j *job) taskCores() float64 { return float64(j.terms.taskCores()) / float64(task.One) }

// weight returns the job's weight relative to nice 0.
func (j *job) weight() float64 {
	return relativeWeight(int(j.terms.Nice))
}

// service returns the figure by which the jobs of one tenant are ordered. A new job starts with half a core that
// decays, because a stream of new jobs would otherwise starve the old ones.
func (j *job) service() float64 {
	return (j.coresHeld() + decayFactor(j.now-j.submittedAt)/2) / j.weight()
}

// runTimeUnknown reports whether nothing is known about the run time of the job's tasks. Earlier runs of the same
// program do not count, since the program may be a shell.
func (j *job) runTimeUnknown() bool {
	return j.usage.endedTasks == 0 && (j.terms.Kind != task.KindFunc || j.estimator.sampleCount(j.terms.Name) == 0)
}

// competesForShare reports whether j is a job of this home node that shares the cluster by weight. Jobs of spawned
// tasks do not, because the job that spawned them is charged. A job that must stay on its home node does once its calls
// spawn tasks. j may be nil.
func (j *job) competesForShare() bool {
	return j != nil && !j.terms.Child && !j.terms.isDescendant() && (!j.terms.Where.Local || j.usage.spawnsChildren)
}

// isActive reports whether the job holds cores or waits for some.
func (j *job) isActive() bool { return j.outstanding > 0 || j.hasQueuedTasks() && !j.paused }

// lowestServiceHeldBy returns the lowest service among the jobs of which a peer holds tasks, or 0 if it holds none.
func (c *home) lowestServiceHeldBy(d *downlink) (least Service) {
	for _, id := range d.jobIDs {
		if j := c.jobs[id]; j.competesForShare() {
			least = min(cmp.Or(least, math.MaxUint32), c.competingService(j))
		}
	}
	return least
}

// hasCompetingJobs reports whether the waiting tasks in sources belong to more than one competing job.
func hasCompetingJobs(sources []taskSource) bool {
	var first *job
	for k := range sources {
		if j := sources[k].job; j.competesForShare() {
			if first = cmp.Or(first, j); j != first || sources[k].cohort != nil {
				return true
			}
		}
	}
	return false
}

// leastServedFirst returns the waiting work of the jobs that share the cluster, ordered by the service of their tenants
// and then by their own.
func (c *home) leastServedFirst(sources []taskSource) []taskSource {
	var all []*taskSource
	for k := range sources {
		if s := &sources[k]; s.job.competesForShare() {
			s.tenantService, s.jobService, all = c.competingService(s.job), s.job.service(), append(all, s)
		}
	}
	slices.SortStableFunc(all, func(a, b *taskSource) int {
		return cmp.Or(cmp.Compare(a.tenantService, b.tenantService), cmp.Compare(a.jobService, b.jobService))
	})
	sorted := make([]taskSource, len(all))
	for k, s := range all {
		sorted[k] = *s
	}
	return sorted
}

// sortByService reorders the waiting work of the jobs that share the cluster in place, least served first. Other
// entries keep their places.
func (c *home) sortByService(sources []taskSource) {
	sorted := c.leastServedFirst(sources)
	for k := range sources {
		if sources[k].job.competesForShare() {
			sources[k], sorted = sorted[0], sorted[1:]
		}
	}
}

// sourcesBelowService returns the waiting work of the jobs with less service than an offer's limit, least served first,
// and the lowest service among the jobs that are not below the limit.
func (c *home) sourcesBelowService(sources []taskSource, limit Service) (below []taskSource, lowest Service) {
	below = slices.DeleteFunc(c.leastServedFirst(sources), func(s taskSource) bool {
		service := c.marginalService(s.job)
		if service >= limit {
			lowest = cmp.Or(lowest, service)
		}
		return service >= limit
	})
	return below, lowest
}

// orderSources puts the waiting work (sources) in the order in which it is granted. If the offer has a service limit,
// it returns only the sources that are below the limit, and the lowest service among the remaining sources.
func (c *home) orderSources(sources []taskSource, limit Service) (_ []taskSource, lowest Service) {
	switch {
	case limit > 0:
		c.noteCompetition()
		return c.sourcesBelowService(sources, limit)
	case hasCompetingJobs(sources):
		c.noteCompetition()
		c.sortByService(sources)
	}
	return sources, 0
}

// noteCompetition records that this home node's jobs compete for thieves, with each other or with other home nodes.
func (c *home) noteCompetition() { c.competingUntil = c.now + victimInfoTTL }

// forbidsPrefetch reports whether the thief gets only as many of a job's tasks as it can start at once. While jobs
// compete, that holds for tasks of unknown run time and for tasks that are long compared with a round trip. Prefetched
// tasks would take the thief's next free cores whichever job is behind by then, and would wait at the thief while other
// nodes could start them. A thief without a free core is making room (offerToUnderserved), and needs a few tasks to
// divide its cores.
func (s *grantBuilder) forbidsPrefetch(j *job, each time.Duration) bool {
	c := s.core
	return c.now < c.competingUntil && (j.runTimeUnknown() || s.offer.Cores > 0 && each > maxPrefetchTaskRTTs*(c.rttTo(s.link.peer)+prefetchMargin))
}
