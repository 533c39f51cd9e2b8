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

// usageWindow is the time in which past use of cores, and reports of service, decay to 1/e of their value.
const usageWindow = 4 * time.Second

// reasonService is a home node's answer to a conditional offer if its service is not below the limit.
const reasonService = "another home node is further below its share"

// Service is the number of cores that jobs hold, divided by their weight. A job of nice 0 has weight 1. The value is
// in thousandths of a core, plus one, so that zero can mean that the sender reports no service.
type Service uint32

// serviceOf encodes a number of cores per unit of weight.
func serviceOf(cores float64) Service { return Service(min(1000*cores, math.MaxUint32-1)) + 1 }

// cores returns the cores per unit of weight that s encodes.
func (s Service) cores() float64 { return float64(max(s, 1)-1) / 1000 }

// Weight is the weight with which a home node's jobs share the cluster, in thousandths. Zero means 1, the usual weight.
type Weight uint32

// value returns the weight that w encodes.
func (w Weight) value() float64 { return float64(cmp.Or(w, 1000)) / 1000 }

// decay returns the factor by which a measurement has decayed after d.
func decay(d time.Duration) float64 { return math.Exp(-float64(d) / float64(usageWindow)) }

// A usage records the recent run time of a job's tasks. All three sums decay over usageWindow.
type usage struct {
	seconds   float64       // run time of the tasks that have ended
	tasks     float64       // number of those tasks
	elapsed   float64       // seconds since the first of them ended
	decayedAt time.Duration // when the sums were last decayed
	lastEnd   time.Duration // when a task last ended

	descendants float64 // cores that the job holds beyond its leases (descendants.go)
	spawns      bool    // its calls have spawned children

	account   *account // of the job's top-level tenant
	listed    bool     // the job is in account.holding
	invitedAt Service  // the highest service at which the job has invited thieves
}

func (u *usage) decayTo(now time.Duration) {
	if d := now - u.decayedAt; d > usageWindow/64 {
		f := decay(d)
		u.seconds, u.tasks, u.decayedAt = u.seconds*f, u.tasks*f, now
		u.elapsed = u.elapsed*f + (1-f)*usageWindow.Seconds()
	}
}

// recordUsage records that n tasks have ended after running for a total time of ran.
func (j *job) recordUsage(ran time.Duration, n uint64) {
	if ran <= 0 {
		return
	}
	u := &j.usage
	if u.tasks == 0 {
		u.elapsed, u.decayedAt = 0, j.now
	}
	u.decayTo(j.now)
	u.seconds, u.tasks, u.lastEnd = u.seconds+min(ran, maxEstimate).Seconds(), u.tasks+float64(n), j.now
	u.account.stale = true
}

// coresHeld estimates how many cores the job holds in the cluster. Long tasks count by their leases. Thieves fetch
// short tasks ahead of time, so most leased ones are waiting; they count by their recent run time instead.
func (j *job) coresHeld() float64 {
	u, n := &j.usage, float64(j.out)
	if u.tasks > 0 {
		u.decayTo(j.now)
		each := max(u.seconds/max(u.tasks, 1e-300), (j.now - u.lastEnd).Seconds())
		n = (n*each + u.seconds) / (each + u.elapsed)
	}
	return max(0, n*j.taskCores()+u.descendants)
}

// taskCores returns the cores that one task of the job needs.
func (j *job) taskCores() float64 { return float64(j.terms.cores()) / float64(task.One) }

// weight returns the job's weight relative to nice 0.
func (j *job) weight() float64 { return float64(weight(int(j.terms.Nice))) / float64(weight(0)) }

// service returns the figure by which the jobs of one account are ordered. A new job starts with half a core that
// decays, because a stream of new jobs would otherwise starve the old ones.
func (j *job) service() float64 { return (j.coresHeld() + decay(j.now-j.since)/2) / j.weight() }

// runTimeUnknown reports whether nothing is known about the run time of the job's tasks. Earlier runs of the same
// program do not count, since the program may be a shell.
func (j *job) runTimeUnknown() bool {
	return j.usage.tasks == 0 && (j.terms.Kind != task.KindFunc || j.est.known(j.terms.Name) == 0)
}

// competes reports whether j is a job of this home node that shares the cluster by weight. Descendants do not,
// because their root job is charged for them. A local job does once its calls spawn children. j may be nil.
func (j *job) competes() bool {
	return j != nil && !j.terms.Child && !j.terms.descends() && (!j.terms.Where.Local || j.usage.spawns)
}

// active reports whether the job holds cores or waits for some.
func (j *job) active() bool { return j.out > 0 || j.queued() && !j.paused }

// serviceAt returns the lowest service among the jobs of which a peer holds tasks, or 0 if it holds none.
func (c *home) serviceAt(d *downlink) (least Service) {
	for _, id := range d.order {
		if j := c.jobs[id]; j.competes() {
			least = min(cmp.Or(least, math.MaxUint32), c.claimedService(j))
		}
	}
	return least
}

// severalCompete reports whether the sources belong to more than one competing job.
func severalCompete(sources []source) bool {
	var first *job
	for k := range sources {
		if j := sources[k].job; j.competes() {
			if first = cmp.Or(first, j); j != first || sources[k].cohort != nil {
				return true
			}
		}
	}
	return false
}

// leastServedFirst returns the sources of competing jobs, ordered by the service of their tenants and then by their
// own.
func (c *home) leastServedFirst(sources []source) []source {
	var all []*source
	for k := range sources {
		if s := &sources[k]; s.job.competes() {
			s.tenant, s.service, all = c.claimedService(s.job), s.job.service(), append(all, s)
		}
	}
	slices.SortStableFunc(all, func(a, b *source) int {
		return cmp.Or(cmp.Compare(a.tenant, b.tenant), cmp.Compare(a.service, b.service))
	})
	sorted := make([]source, len(all))
	for k, s := range all {
		sorted[k] = *s
	}
	return sorted
}

// sortByService reorders the sources of competing jobs in place, least served first. Other sources keep their places.
func (c *home) sortByService(sources []source) {
	sorted := c.leastServedFirst(sources)
	for k := range sources {
		if sources[k].job.competes() {
			sources[k], sorted = sorted[0], sorted[1:]
		}
	}
}

// servedBelow returns the sources that a conditional offer may have, least served first, and the lowest service among
// the jobs that are not below the limit.
func (c *home) servedBelow(sources []source, limit Service) (below []source, lowest Service) {
	below = slices.DeleteFunc(c.leastServedFirst(sources), func(s source) bool {
		service := c.nextService(s.job)
		if service >= limit {
			lowest = cmp.Or(lowest, service)
		}
		return service >= limit
	})
	return below, lowest
}

// orderFor puts the sources in the order in which an offer gets them. If the offer has a limit, it returns only the
// sources that are below the limit, and the lowest service among the remaining sources.
func (c *home) orderFor(sources []source, limit Service) (_ []source, lowest Service) {
	switch {
	case limit > 0:
		c.noteContest()
		return c.servedBelow(sources, limit)
	case severalCompete(sources):
		c.noteContest()
		c.sortByService(sources)
	}
	return sources, 0
}

// noteContest records that this home node's jobs compete for thieves, with each other or with other home nodes.
func (c *home) noteContest() { c.contestedUntil = c.now + beliefLasts }

// noPrefetch reports whether the thief gets only as many of a job's tasks as it can start at once. While jobs compete,
// that holds for tasks of unknown run time and for tasks that are long compared with a round trip. Prefetched tasks
// would take the thief's next free cores whichever job is behind by then, and would wait at the thief while other nodes
// could start them. A thief without a free core is making room (makeRoom), and needs a few tasks to divide its cores.
func (s *share) noPrefetch(j *job, each time.Duration) bool {
	c := s.c
	return c.now < c.contestedUntil && (j.runTimeUnknown() || s.o.Cores > 0 && each > aheadWorth*(c.rtt(s.d.peer)+askSlack))
}
