package sim

import (
	"container/heap"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// hugeJobs is the number of huge jobs in the workload of planShortBesideHuge.
const hugeJobs = 4

// planShortBesideHuge plans a load of 90 % for a time. Four huge jobs, which come first in the result, make two thirds
// of the work. The rest is short jobs of 8 to 64 one-second tasks, which arrive at random at the given home nodes.
func (p *scaleWorld) planShortBesideHuge(lasts time.Duration, homes []int) (loads []*workload) {
	rng, cores := rand.New(rand.NewPCG(p.seed, 1)), float64(len(p.nodes)*p.cores)
	for k := range hugeJobs {
		at, tasks := settled+lasts*time.Duration(k)/hugeJobs, uint64(0.6*cores*lasts.Seconds()/hugeJobs/2)
		loads = append(loads, p.addBag("huge", k*len(p.nodes)/hugeJobs, at, tasks, 2*time.Second, 0.5))
	}
	for at := settled; at < settled+lasts; at += time.Duration(rng.ExpFloat64() * 36 / (0.3 * cores) * float64(time.Second)) {
		loads = append(loads, p.addBag("short", homes[rng.IntN(len(homes))], at, 8+rng.Uint64N(57), time.Second, 0.5))
	}
	return loads
}

// everyNth returns every nth of a number of nodes.
func everyNth(n, nodes int) (list []int) {
	for k := 0; k < nodes; k += n {
		list = append(list, k)
	}
	return list
}

// againstCentral returns the median and the 90th percentile of the short jobs' response times, each divided by that of
// a central fair scheduler on the same tasks.
func (p *scaleWorld) againstCentral(t *testing.T, loads []*workload) (median, p90 float64) {
	var got []time.Duration
	for _, l := range loads {
		got = append(got, l.finishedAt-l.submittedAt)
	}
	summarize := func(name string, took []time.Duration) (median, p90 float64) {
		short := slices.Sorted(slices.Values(took[hugeJobs:]))
		median, p90 = short[len(short)/2].Seconds(), short[len(short)*9/10].Seconds()
		t.Logf("%s: %d short jobs take %.2f s at the median and %.2f s at the 90th percentile; the huge jobs take %.1f s on average",
			name, len(short), median, p90, (took[0]+took[1]+took[2]+took[3]).Seconds()/hugeJobs)
		return median, p90
	}
	median, p90 = summarize("filch", got)
	idealMedian, idealP90 := summarize("central", central(loads, len(p.nodes)*p.cores))
	t.Logf("ratio: %.3f at the median, %.3f at the 90th percentile", median/idealMedian, p90/idealP90)
	return median / idealMedian, p90 / idealP90
}

// TestShortJobsBesideHugeOnes checks that short jobs finish almost as soon as under a central fair scheduler. On 32
// simulated nodes at 90 % load, they may take at most 1.15 times as long.
func TestShortJobsBesideHugeOnes(t *testing.T) {
	t.Parallel()
	skipInQuickRun(t)
	s := fairShape(32)
	p := newScaleWorld(s)
	loads := p.planShortBesideHuge(sized(160*time.Second, 600*time.Second), everyNth(1, s.nodes))
	p.mustRun(t, 24*time.Hour)
	if median, p90 := p.againstCentral(t, loads); max(median, p90) > 1.15 {
		t.Errorf("short jobs take %.2f times as long as under a central scheduler, and %.2f times at the 90th percentile", median, p90)
	}
	t.Logf("%.1f frames a task; the longest starvation lasted %v", p.framesPerTask(), p.longestStarved)
}

// TestSmallHomeNodesStayInTheirRacks measures the traffic across racks when a hundred of 200 nodes are the home nodes
// of small jobs. Arguments are small, so the traffic is mostly the cost of the protocol itself. Fair sharing must less
// than double that traffic.
func TestSmallHomeNodesStayInTheirRacks(t *testing.T) {
	t.Parallel()
	skipInQuickRun(t)
	homes := everyNth(2, 200)
	for _, c := range []struct {
		name     string
		before   float64 // megabytes with release 331f348, which has no fair shares, and seed 1
		fullOnly bool
		plan     func(*scaleWorld) []*workload
	}{
		{"all-at-once", 15.1, false, func(p *scaleWorld) []*workload {
			for k, home := range homes {
				p.addBag("small", home, settled+time.Duration(k)*10*time.Millisecond, 200, time.Second, 0.5)
			}
			return nil
		}},
		{"steady", 10.3, true, func(p *scaleWorld) []*workload {
			for _, home := range homes {
				p.addBag("small", home, settled, 600, time.Second, 0.5)
			}
			return nil
		}},
		{"arriving", 54.5, true, func(p *scaleWorld) []*workload {
			rng := rand.New(rand.NewPCG(p.seed, 2))
			for at := settled; at < settled+30*time.Second; at += time.Duration(rng.ExpFloat64() * 36 / 720 * float64(time.Second)) {
				p.addBag("small", homes[rng.IntN(len(homes))], at, 8+rng.Uint64N(57), time.Second, 0.5)
			}
			return nil
		}},
		{"beside-huge", 54.3, true, func(p *scaleWorld) []*workload { return p.planShortBesideHuge(40*time.Second, homes) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			steady.OnRequest(t, !c.fullOnly || *flagFull, "make fair")
			s := fairShape(200)
			s.nodesPerRack, s.racksPerZone = 20, 5
			p := newScaleWorld(s)
			loads := c.plan(p)
			p.mustRun(t, settled-1)
			idle := p.scaleStats
			p.mustRun(t, 24*time.Hour)
			crossed := p.bytes[levelZone] + p.bytes[levelRemote] - idle.bytes[levelZone] - idle.bytes[levelRemote]
			megabytes := float64(crossed) / 1e6
			t.Logf("%.1f MB across racks, %.2f times as much as without fair shares; %d dials; over after %v",
				megabytes, megabytes/c.before, p.dials-idle.dials, (p.now - settled).Round(time.Millisecond))
			if megabytes >= 2*c.before {
				t.Errorf("traffic: %.1f MB cross racks, and %.1f MB did without fair shares", megabytes, c.before)
			}
			if loads != nil {
				p.againstCentral(t, loads)
			}
		})
	}
}

// central returns the response time of each job under a central fair scheduler without latency. It gives each free core
// to the home node that holds the fewest cores, and there to the job that holds the fewest.
func central(loads []*workload, cores int) []time.Duration {
	took, next, held, homes := make([]time.Duration, len(loads)), make([]uint64, len(loads)), make([]int, len(loads)), make(map[int32]int)
	var busy taskEndHeap
	for now := time.Duration(0); ; {
		best, comes := -1, time.Duration(math.MaxInt64)
		for k, l := range loads {
			switch {
			case l.submittedAt > now:
				comes = min(comes, l.submittedAt)
			case next[k] == l.n:
			case best < 0, homes[l.home] < homes[loads[best].home], l.home == loads[best].home && held[k] < held[best]:
				best = k
			}
		}
		switch {
		case best >= 0 && len(busy) < cores:
			l := loads[best]
			heap.Push(&busy, taskEnd{at: now + lognormal(l.seed(next[best]), l.mean, l.sigma), seed: uint64(best)})
			next[best]++
			held[best]++
			homes[l.home]++
		case len(busy) > 0 && busy[0].at <= comes:
			e := heap.Pop(&busy).(taskEnd)
			l := loads[e.seed]
			now, took[e.seed] = e.at, e.at-l.submittedAt
			held[e.seed]--
			homes[l.home]--
		case comes < math.MaxInt64:
			now = comes
		default:
			return took
		}
	}
}

// skipInQuickRun leaves a slow test to CI and to runs with -full. It is for tests that mean nothing in a smaller or shorter world.
func skipInQuickRun(t *testing.T) {
	t.Helper()
	steady.OnRequest(t, *flagFull || steady.IsCI(), "set CI=true, or give -full")
}
