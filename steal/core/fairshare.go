package core

import (
	"cmp"
	"slices"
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
				if j := c.jobs[id]; j == first || j != nil && j.cohort != nil && j.cohort == first.cohort {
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
	slices.SortFunc(all, func(a, b JobShare) int { return cmp.Compare(c.jobs[a.Job].creationOrder, c.jobs[b.Job].creationOrder) })
	return all
}

// competingJobs returns the jobs that share the cluster now, with only the first of each group of interchangeable jobs
// (cohort).
func (c *home) competingJobs() (jobs jobSet) {
	add := func(list []*job) {
		for _, j := range list {
			if j.competesForShare() && j.isActive() && (j.cohort == nil || j.cohort.members[0] == j) {
				jobs.add(j)
			}
		}
	}
	add(c.representativeQueue)
	for _, a := range c.accounts {
		add(a.jobsWithCores)
	}
	return jobs
}

// estimateShares returns the held cores and the fair share of each of the given jobs.
func (c *Core) estimateShares(jobs []*job) []JobShare {
	if len(jobs) == 0 {
		return nil
	}
	var accounts []*tenantAccount
	members := make(map[*tenantAccount][]int) // the indices into jobs of each tenant's jobs
	for i, j := range jobs {
		a := j.usage.account
		if members[a] == nil {
			accounts = append(accounts, a)
		}
		members[a] = append(members[a], i)
	}

	// This node's tenants divide the cluster with the other home nodes.
	total, held := c.clusterCores(), 0.0
	var siblings []remoteHomeCores // other home nodes with jobs of the same declared tenants
	var siblingWeight float64
	tenants, wants := make([]shareDemand, len(accounts)), make([]shareDemand, len(jobs))
	for k, a := range accounts {
		tenants[k].weight = c.localPartOfTenantWeight(a)
		siblingWeight += c.accountWeight(a) - tenants[k].weight
		siblings = append(siblings, a.remoteCores...)
		held += a.coresHeld()
		for _, i := range members[a] {
			j, n := jobs[i], float64(jobs[i].representedJobCount())
			wants[i] = shareDemand{weight: n * j.weight(), demand: n * float64(j.outstanding+min(j.queue.Len(), c.allowedTasks(j))) * j.taskCores()}
			tenants[k].demand += wants[i].demand
		}
	}
	rivals, strongest := c.otherHomeDemands(total, siblings)
	tenants = append(append(tenants, rivals...), shareDemand{weight: siblingWeight, demand: total})
	divideFairly(total, tenants)

	shares, fair := make([]JobShare, len(jobs)), 0.0
	for k, a := range accounts {
		var parts []shareDemand
		for _, i := range members[a] {
			parts = append(parts, wants[i])
		}
		divideFairly(tenants[k].fairCores, parts)
		for n, i := range members[a] {
			shares[i] = JobShare{Job: jobs[i].id, Held: jobs[i].coresHeld(), Fair: parts[n].fairCores / float64(jobs[i].representedJobCount())}
		}
		fair += tenants[k].fairCores
	}

	// A waiting job is behind the party that is furthest above its own share: a local job, or the other home nodes.
	byExcess := slices.SortedStableFunc(slices.Values(shares), func(a, b JobShare) int { return cmp.Compare(b.Held-b.Fair, a.Held-a.Fair) })
	for i, j := range jobs {
		ahead := byExcess[0]
		if ahead.Job == j.id && len(byExcess) > 1 {
			ahead = byExcess[1]
		}
		switch excess := ahead.Held - ahead.Fair; {
		case !j.hasQueuedTasks() || c.allowedTasks(j) == 0:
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
	total := float64(c.cores)
	for k := range c.cluster.members {
		if m := &c.cluster.members[k]; m.Peer != c.cfg.ID {
			total += float64(m.Cores)
		}
	}
	return total
}

// otherHomeDemands returns the demands of the other home nodes for cores, and the home node that holds the most cores. A
// home node with waiting tasks is assumed to want all of the cluster's cores, and any other only its current cores. A
// node that has not reported its weight counts as 1. The home nodes in siblings get no entry, because they share the
// weight of a tenant with this node.
func (c *peerSelector) otherHomeDemands(total float64, siblings []remoteHomeCores) (rivals []shareDemand, strongest PeerID) {
	var best *victimInfo
	held := func(b *victimInfo) float64 { return b.service.cores() * b.weight.value() }
	for k := range c.thief.victims {
		b := &c.thief.victims[k]
		waits := b.Surplus > 0 && c.now-b.updatedAt <= victimInfoTTL
		if !b.isHome || b.Peer == c.cfg.ID || !waits && (b.service == 0 || c.now-b.reportedAt >= victimInfoTTL) {
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(held(b), held(best)), cmp.Compare(b.Surplus, best.Surplus)) > 0 {
			best, strongest = b, b.Peer
		}
		switch {
		case slices.ContainsFunc(siblings, func(s remoteHomeCores) bool { return s.home == b.Peer }):
		case waits:
			rivals = append(rivals, shareDemand{weight: b.weight.value(), demand: total})
		default:
			rivals = append(rivals, shareDemand{weight: b.weight.value(), demand: held(b)})
		}
	}
	return rivals, strongest
}

// otherHomesWeight returns the total weight of the other home nodes that hold or want cores, except those in siblings, which
// share a tenant with this node.
func (c *peerSelector) otherHomesWeight(siblings []remoteHomeCores) (sum float64) {
	rivals, _ := c.otherHomeDemands(0, siblings)
	for _, r := range rivals {
		sum += r.weight
	}
	return sum
}

// A shareDemand is one party's claim on cores that are divided by weight.
type shareDemand struct {
	weight, demand float64
	fairCores      float64 // the party's share of the cores, as computed by divideFairly
}

// divideFairly gives each party its weighted max-min fair part of total: a party that wants less than its share gets
// its demand, and the remaining parties divide the rest.
func divideFairly(total float64, parties []shareDemand) {
	var order []*shareDemand
	weights := 0.0
	for k := range parties {
		if p := &parties[k]; p.weight > 0 {
			order, weights = append(order, p), weights+p.weight
		}
	}
	slices.SortStableFunc(order, func(a, b *shareDemand) int { return cmp.Compare(a.demand/a.weight, b.demand/b.weight) })
	for _, p := range order {
		p.fairCores = min(p.demand, total*p.weight/max(weights, p.weight))
		total, weights = total-p.fairCores, weights-p.weight
	}
}
