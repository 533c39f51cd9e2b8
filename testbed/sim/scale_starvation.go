package sim

import (
	"cmp"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// This file checks the large simulation for starvation: a job with waiting tasks must not stay far below its share of
// the cluster for long while another job is far above its own. The checker computes the shares in its own way, from
// what really runs, by handing out the cluster in small portions as a central scheduler would.

const (
	// starvationInterval is the time between two checks.
	starvationInterval = 250 * time.Millisecond
	// starvationLimit is how long a job may be starved, in addition to the time that cores need to come free. Functions
	// are not preempted, so that time is counted as twice the mean run time of the slowest running job.
	starvationLimit = 10 * time.Second
	// A job is far below its share with less than starvedFactor times the share, and far above it with more than
	// aheadFactor times the share. In both cases the difference must also be at least one core.
	starvedFactor, aheadFactor = 0.5, 1.1
	// sharePortions is the number of portions in which the checker hands out the cluster.
	sharePortions = 512
)

// A shareGroup is a home node or a declared tenant. The groups share the cluster by weight.
type shareGroup struct {
	weight, cores float64
	homes         map[int32]float64 // the group's cores, split by home node
	jobs          []*workload
}

// niceWeight returns the weight of a nice value relative to nice 0. Each step is a factor of 1.25.
func niceWeight(nice int8) float64 {
	w := 1.0
	for range nice {
		w /= 1.25
	}
	for range -nice {
		w *= 1.25
	}
	return w
}

// demand returns how many cores a bag could use now.
func (p *scaleWorld) demand(l *workload) float64 {
	n := l.n - l.committed
	if most := l.where.MaxRunning; most > 0 {
		n = min(n, uint64(most))
	}
	if on := len(l.where.On); on > 0 {
		n = min(n, uint64(on*p.cores))
	}
	return float64(n)
}

// shareGroups sorts jobs into groups that each share one weight.
func (p *scaleWorld) shareGroups(jobs []*workload) (all []*shareGroup) {
	type key struct {
		home   core.PeerID
		tenant string
	}
	byKey := make(map[key]*shareGroup)
	for _, l := range jobs {
		k, weight := key{p.nodes[l.home].id, l.tenant}, 1.0
		if l.tenant == "" {
			weight = min(1, niceWeight(l.nice))
		}
		for _, s := range p.shares {
			if s.Tenant == l.tenant {
				k.home, weight = "", s.Weight
			}
		}
		if byKey[k] == nil {
			byKey[k] = &shareGroup{homes: make(map[int32]float64)}
			all = append(all, byKey[k])
		}
		byKey[k].weight, byKey[k].jobs = max(byKey[k].weight, weight), append(byKey[k].jobs, l)
	}
	return all
}

// neediestJob returns the job that gets the group's next portion, or nil if all of its jobs have enough.
func (p *scaleWorld) neediestJob(of *shareGroup) (best *workload) {
	for _, l := range of.jobs {
		if l.share < p.demand(l) && (best == nil || cmp.Or(cmp.Compare(of.homes[l.home], of.homes[best.home]),
			cmp.Compare(l.share/niceWeight(l.nice), best.share/niceWeight(best.nice))) < 0) {
			best = l
		}
	}
	return best
}

// setShares computes each job's fair share of the cores and stores it in workload.share.
func (p *scaleWorld) setShares(jobs []*workload) {
	for _, l := range jobs {
		l.share = 0
	}
	parties, left := p.shareGroups(jobs), float64(len(p.nodes)*p.cores)
	for portion := left / sharePortions; left > 0 && len(parties) > 0; {
		next := 0
		for k, x := range parties {
			if x.cores/x.weight < parties[next].cores/parties[next].weight {
				next = k
			}
		}
		x := parties[next]
		l := p.neediestJob(x)
		if l == nil {
			parties = append(parties[:next], parties[next+1:]...)
			continue
		}
		n := min(portion, p.demand(l)-l.share)
		l.share, x.cores, x.homes[l.home], left = l.share+n, x.cores+n, x.homes[l.home]+n, left-n
	}
}

// checkStarvation fails the run if a bag has been starved for too long. Trees are left out, because their children
// run in place of their parents.
func (p *scaleWorld) checkStarvation() {
	p.queue.add(scaleEvent{at: p.now + starvationInterval, kind: onCheck})
	var jobs []*workload
	for _, l := range p.loads {
		if l.tree == nil && l.committed < l.n {
			jobs = append(jobs, l)
		}
	}
	if len(jobs) < 2 {
		return
	}
	p.setShares(jobs)
	var ahead *workload
	limit := starvationLimit
	for _, l := range jobs {
		if held := float64(l.running); held > aheadFactor*l.share && held >= l.share+1 {
			ahead = l
		}
		if l.running > 0 {
			limit = max(limit, starvationLimit+2*l.mean)
		}
	}
	for _, l := range jobs {
		if held := float64(l.running); ahead == nil || held >= starvedFactor*l.share || held > l.share-1 {
			l.starvedFor = 0
			continue
		}
		l.starvedFor += starvationInterval
		if p.longestStarved = max(p.longestStarved, l.starvedFor); l.starvedFor > limit && !p.mayStarve {
			p.fail("starvation: %s at %s has run on %d cores of its share of %.1f for %v, while %s at %s has %d of %.1f",
				l.name, p.nodes[l.home].id, l.running, l.share, l.starvedFor, ahead.name, p.nodes[ahead.home].id, ahead.running, ahead.share)
		}
	}
}
