package core

import (
	"cmp"
	"math"
	"slices"

	"github.com/filchsched/filch/steal/internal/thief"
)

// This file orders grants by service. A home node knows how many cores its jobs hold anywhere in the cluster,
// and that number divided by their weight is their service. The home node grants its least-served job first, tenants
// before jobs, and reports its service in grants and acknowledgements so that thieves can compare home nodes
// (thief/rivals.go). Tasks that a middle lends on need no accounting, because their home node counts them already.

// competesForShare reports whether j is a local job that shares the cluster by weight. j may be nil.
func (j *job) competesForShare() bool { return j != nil && j.usage.CompetesForShare() }

// IsActive reports whether the job holds cores or waits for some.
func (j *job) IsActive() bool { return j.Outstanding() > 0 || j.HasQueuedTasks() && !j.paused }

// lowestServiceHeldBy returns the lowest service among the jobs of which a peer holds tasks, or 0 if it holds none.
func (c *home) lowestServiceHeldBy(d *downlink) (least Service) {
	for id := range d.Jobs() {
		if j := c.localJob(id); j.competesForShare() {
			least = min(cmp.Or(least, math.MaxUint32), c.shares.CompetingService(&j.usage))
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
			s.tenantService, s.jobService, all = c.shares.CompetingService(&s.job.usage), s.job.usage.Service(), append(all, s)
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
		service := c.shares.MarginalService(&s.job.usage)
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
func (c *home) noteCompetition() { c.competingUntil = c.step.Now + thief.VictimInfoTTL }
