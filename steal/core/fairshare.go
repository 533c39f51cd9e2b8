package core

import (
	"cmp"
	"slices"

	"github.com/filchsched/filch/steal/internal/share"
	"github.com/filchsched/filch/steal/internal/thief"
)

// This file estimates each job's fair share of the cluster. Grants do not depend on the estimate: they follow from
// comparisons of service. It is for people, and for rules that must know whether a job is far below its share.

// A JobShare compares the cores that a job holds in the whole cluster with its fair share.
type JobShare struct {
	Job  JobID
	Held float64 // the cores that the job holds; for short tasks, an average over the last few seconds
	Fair float64 // the estimated cores that a central fair scheduler would give the job; never more than it can use

	// If the job has waiting tasks, at most one of BehindJob and BehindHome names its main competitor.
	BehindJob  JobID  // the competing job, if it belongs to this home node
	BehindHome PeerID // the competing home node, if it is another node
}

// JobShares returns the shares of this home node's jobs that hold cores or wait for some, oldest job first. Jobs of
// spawned tasks and jobs that must stay on this machine are left out. If only is not empty, so are all jobs that it
// does not list.
func (c *Core) JobShares(only ...JobID) (all []JobShare) {
	jobs := c.competingJobs()
	for i, share := range c.estimateShares(jobs) {
		switch first := jobs[i]; {
		case len(only) > 0:
			for _, id := range only {
				if j := c.localJob(id); j == first || j != nil && j.cohort != nil && j.cohort == first.cohort {
					share.Job = id
					all = append(all, share)
				}
			}
		case first.cohort != nil:
			for _, j := range first.cohort.members {
				share.Job = j.id
				all = append(all, share)
			}
		default:
			all = append(all, share)
		}
	}
	slices.SortFunc(all, func(a, b JobShare) int {
		return cmp.Compare(c.localJob(a.Job).creationOrder, c.localJob(b.Job).creationOrder)
	})
	return all
}

// competingJobs returns the jobs that share the cluster now, with only the first of each group of interchangeable jobs
// (cohort).
func (c *home) competingJobs() (jobs jobSet) {
	add := func(list ...*job) {
		for _, j := range list {
			if j.competesForShare() && j.IsActive() && (j.cohort == nil || j.cohort.members[0] == j) {
				jobs.add(j)
			}
		}
	}
	add(c.representativeQueue...)
	for id := range c.shares.JobsWithCores {
		add(c.localJob(id))
	}
	return jobs
}

// estimateShares returns the held cores and the fair share of each of the given jobs.
func (c *Core) estimateShares(jobs []*job) []JobShare {
	if len(jobs) == 0 {
		return nil
	}
	var accounts []*share.Account
	members := make(map[*share.Account][]int) // the indices into jobs of each tenant's jobs
	for i, j := range jobs {
		a := j.usage.Account
		if members[a] == nil {
			accounts = append(accounts, a)
		}
		members[a] = append(members[a], i)
	}

	// This node's tenants divide the cluster with the other home nodes.
	total, held := c.clusterCores(), 0.0
	var siblings []share.RemoteHomeCores // other home nodes with jobs of the same declared tenants
	var siblingWeight float64
	tenants, wants := make([]share.Demand, len(accounts)), make([]share.Demand, len(jobs))
	for k, a := range accounts {
		tenants[k].Weight = c.shares.LocalPartOfTenantWeight(a)
		siblingWeight += c.shares.AccountWeight(a) - tenants[k].Weight
		siblings = append(siblings, a.RemoteCores...)
		held += a.CoresHeld()
		for _, i := range members[a] {
			j, n := jobs[i], float64(jobs[i].representedJobCount())
			wants[i] = share.Demand{Weight: n * j.usage.Weight(), Demand: n * float64(j.Outstanding()+min(j.QueuedCount(), c.allowedTasks(j))) * j.usage.TaskCores()}
			tenants[k].Demand += wants[i].Demand
		}
	}
	rivals, strongest := c.otherHomeDemands(total, siblings)
	tenants = append(append(tenants, rivals...), share.Demand{Weight: siblingWeight, Demand: total})
	share.DivideFairly(total, tenants)

	shares, fair := make([]JobShare, len(jobs)), 0.0
	for k, a := range accounts {
		var parts []share.Demand
		for _, i := range members[a] {
			parts = append(parts, wants[i])
		}
		share.DivideFairly(tenants[k].FairCores, parts)
		for n, i := range members[a] {
			shares[i] = JobShare{Job: jobs[i].id, Held: jobs[i].usage.CoresHeld(), Fair: parts[n].FairCores / float64(jobs[i].representedJobCount())}
		}
		fair += tenants[k].FairCores
	}

	// A waiting job is behind the party that is furthest above its own share: a local job, or the other home nodes.
	byExcess := slices.SortedStableFunc(slices.Values(shares), func(a, b JobShare) int { return cmp.Compare(b.Held-b.Fair, a.Held-a.Fair) })
	for i, j := range jobs {
		ahead := byExcess[0]
		if ahead.Job == j.id && len(byExcess) > 1 {
			ahead = byExcess[1]
		}
		switch excess := ahead.Held - ahead.Fair; {
		case !j.HasQueuedTasks() || c.allowedTasks(j) == 0:
		case ahead.Job != j.id && ahead.Held > 0 && (strongest == "" || excess > max(0.5, fair-held)):
			shares[i].BehindJob = ahead.Job
		default:
			shares[i].BehindHome = strongest
		}
	}
	return shares
}

// clusterCores returns the cores of all members, this node included.
func (c *Core) clusterCores() float64 {
	total := float64(c.machine.Cores())
	for k := range c.step.Cluster.Members {
		if m := &c.step.Cluster.Members[k]; m.Peer != c.step.Config.ID {
			total += float64(m.Cores)
		}
	}
	return total
}

// otherHomeDemands returns the demands of the other home nodes for cores, and the home node that holds the most cores. A
// home node with waiting tasks is assumed to want all of the cluster's cores, and any other only its current cores. A
// node that has not reported its weight counts as 1. The home nodes in siblings get no entry, because they share the
// weight of a tenant with this node.
func (c *Core) otherHomeDemands(total float64, siblings []share.RemoteHomeCores) (rivals []share.Demand, strongest PeerID) {
	var best thief.OtherHome
	for k, h := range c.thief.OtherHomes() {
		if k == 0 || cmp.Or(cmp.Compare(h.Cores, best.Cores), cmp.Compare(h.Surplus, best.Surplus)) > 0 {
			best = h
		}
		switch {
		case slices.ContainsFunc(siblings, func(s share.RemoteHomeCores) bool { return s.Home == h.Peer }):
		case h.IsWaiting:
			rivals = append(rivals, share.Demand{Weight: h.Weight, Demand: total})
		default:
			rivals = append(rivals, share.Demand{Weight: h.Weight, Demand: h.Cores})
		}
	}
	return rivals, best.Peer
}

// otherHomesWeight returns the total weight of the other home nodes that hold or want cores, except those in siblings, which
// share a tenant with this node.
func (c *Core) otherHomesWeight(siblings []share.RemoteHomeCores) (sum float64) {
	rivals, _ := c.otherHomeDemands(0, siblings)
	for _, r := range rivals {
		sum += r.Weight
	}
	return sum
}
