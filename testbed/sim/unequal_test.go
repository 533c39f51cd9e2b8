package sim

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// This file measures jobs on clusters of unequal machines (make unequal). No node announces a speed, so a speed is
// known only if an earlier job has shown it.

// An unequalCase is a job on an unequal cluster. The first machine is the job's home node.
type unequalCase struct {
	machines []scaleMachine
	tasks    uint64
	mean     time.Duration // a task's mean run time on a fast core
	sigma    float64
	calls    bool // the tasks may run twice
	unknown  bool // no earlier job has shown the speeds
	latency  time.Duration
	seed     uint64
}

func (c unequalCase) String() string {
	text := ""
	for _, m := range c.machines {
		text += fmt.Sprintf("%d×1/%v ", m.cores, m.slowdown)
	}
	return fmt.Sprintf("%s| %d tasks of %v, σ %v, calls %v, latency %v, seed %d", text, c.tasks, c.mean, c.sigma, c.calls, c.latency, c.seed)
}

// workload returns the job of the case, before it is submitted.
func (c unequalCase) workload() *workload {
	return &workload{name: "work", mean: c.mean, sigma: c.sigma, n: c.tasks, isCommand: !c.calls, salt: c.seed}
}

// run returns how long the job takes. The times at which machines are throttled count from its submission.
func (c unequalCase) run(t *testing.T) time.Duration {
	t.Helper()
	machines, cores := slices.Clone(c.machines), 0
	for k := range machines {
		machines[k].throttledAt = 0
		cores += machines[k].cores
	}
	w := newScaleWorld(scaleConfig{nodes: len(machines), machines: machines, cores: cores/len(machines) + 1, nodesPerRack: len(machines), racksPerZone: 1, extraLatency: c.latency, mayStarve: true, seed: c.seed})
	start := 5 * time.Second
	if !c.unknown { // the earlier job has tasks of another size
		earlier := w.addBag("work", 0, start, uint64(40*cores), 300*time.Millisecond, 0.05)
		earlier.isCommand = true
		w.run(time.Hour)
		start = w.now + 12*time.Second
	}
	for k, m := range c.machines {
		if m.throttledAt > 0 {
			machines[k].throttledAt = start + m.throttledAt
		}
	}
	job := c.workload()
	w.scheduleSubmit(job, start)
	if w.run(1000 * time.Hour); w.violation != "" || job.committed != job.n {
		t.Fatalf("%v: %d tasks have ended: %s", c, job.committed, w.violation)
	}
	return job.finishedAt - job.submittedAt
}

// central returns the makespan under a central scheduler without overhead that knows the speeds and the mean length of
// the tasks, but not their own lengths. An idle core gets the next task unless faster cores are expected to finish all
// waiting tasks before it. For tasks of one length, that is the best possible schedule.
func (c unequalCase) central(machines []scaleMachine) time.Duration {
	type core struct {
		machine    *scaleMachine
		began, end time.Duration
	}
	var cores []core
	for k := range machines {
		cores = append(cores, slices.Repeat([]core{{machine: &machines[k]}}, machines[k].cores)...)
	}
	job, now, makespan := c.workload(), time.Duration(0), time.Duration(0)
	for next := uint64(0); next < c.tasks; {
		each := func(x core) time.Duration { return x.machine.runTime(now, 1<<20) * c.mean >> 20 }
		slices.SortStableFunc(cores, func(a, b core) int { return int(each(a) - each(b)) })
		soonest := time.Duration(math.MaxInt64)
		for k := range cores {
			x := &cores[k]
			if x.end <= now && next < c.tasks {
				finished := uint64(0)
				for _, faster := range cores {
					left := time.Duration(0)
					if faster.end > now {
						left = max(faster.began+each(faster)-now, time.Duration(min(c.sigma, 1)*float64(each(faster))))
					}
					if each(faster) < each(*x) && left < each(*x) {
						finished += uint64((each(*x) - left) / each(faster))
					}
				}
				if finished < c.tasks-next {
					x.began, x.end = now, now+x.machine.runTime(now, lognormal(job.seed(next), c.mean, c.sigma))
					makespan = max(makespan, x.end)
					next++
				}
			}
			if x.end > now {
				soonest = min(soonest, x.end)
			}
		}
		now = soonest
	}
	return makespan
}

// fastestAlone returns the makespan on the machine that would finish the job first on its own, without overhead.
func (c unequalCase) fastestAlone() time.Duration {
	best := time.Duration(math.MaxInt64)
	for k := range c.machines {
		best = min(best, c.central(c.machines[k:k+1]))
	}
	return best
}

// A ratios collects one ratio for each case.
type ratios struct {
	values []float64
	cases  []unequalCase
}

func (r *ratios) add(c unequalCase, a, b time.Duration) {
	r.values, r.cases = append(r.values, float64(a)/float64(b)), append(r.cases, c)
}

// check logs the median and the worst ratio, and fails if they exceed their limits.
func (r *ratios) check(t *testing.T, what string, medianLimit, worstLimit float64) {
	t.Helper()
	sorted := slices.Sorted(slices.Values(r.values))
	median, worst := sorted[len(sorted)/2], sorted[len(sorted)-1]
	t.Logf("%s, %d cases: median %.3f, worst %.3f (%v)", what, len(sorted), median, worst, r.cases[slices.Index(r.values, worst)])
	if median > medianLimit {
		t.Errorf("%s: the median is above %v", what, medianLimit)
	}
	for k, ratio := range r.values {
		if ratio > worstLimit {
			t.Errorf("%s: %.3f is above %v: %v", what, ratio, worstLimit, r.cases[k])
		}
	}
}

// unequalClusters returns clusters whose slow machines have the given slowdown. Those with a slow home node come last.
func unequalClusters(slowdown float64) (fastHome, slowHome [][]scaleMachine) {
	fast := func(cores int) scaleMachine { return scaleMachine{cores: cores, slowdown: 1} }
	slow := func(cores int) scaleMachine { return scaleMachine{cores: cores, slowdown: slowdown} }
	middling := scaleMachine{cores: 2, slowdown: 1.5}
	fastHome = [][]scaleMachine{{fast(2), slow(1)}, {fast(4), slow(4), slow(4)}, {fast(4), middling, slow(4), slow(1), fast(2), slow(4), slow(2)}}
	slowHome = [][]scaleMachine{{slow(4), fast(8)}, {slow(1), slow(4), middling, fast(4), slow(2)}}
	return fastHome, slowHome
}

// forEachUnequalCase calls f for every combination of a cluster, a number of tasks and their length.
func forEachUnequalCase(base unequalCase, withSlowHomes bool, f func(unequalCase)) {
	counts, lengths, latencies := []uint64{2, 3, 9, 40}, []time.Duration{6 * time.Second}, []time.Duration{0}
	if *flagFull {
		counts = []uint64{2, 3, 4, 5, 7, 10, 15, 25, 40, 70, 100, 300, 1000}
		lengths, latencies = []time.Duration{time.Second, 6 * time.Second, time.Minute}, []time.Duration{0, 2500 * time.Microsecond}
	}
	// A quick run tries every third case. Since there are four counts, it still meets each count and each cluster.
	stride := uint64(sized(steady.Rounds(3, 1), 1))
	for _, slowdown := range []float64{2, 5, 20} {
		clusters, slowHomes := unequalClusters(slowdown)
		if withSlowHomes {
			clusters = append(clusters, slowHomes...)
		}
		for _, base.machines = range clusters {
			for _, base.tasks = range counts {
				for _, base.mean = range lengths {
					for _, base.latency = range latencies {
						base.seed++
						if base.seed%stride != 0 {
							continue
						}
						if base.mean < time.Minute || base.tasks <= 15 { // heartbeats make long jobs slow to simulate
							f(base)
						}
					}
				}
			}
		}
	}
}

// TestASlowMachineNeverDelaysAJob runs commands and calls of one length on machines whose speeds are known.
func TestASlowMachineNeverDelaysAJob(t *testing.T) {
	t.Parallel()
	for _, calls := range []bool{false, true} {
		var toAlone, toBest ratios
		forEachUnequalCase(unequalCase{calls: calls}, true, func(c unequalCase) {
			took := c.run(t)
			toAlone.add(c, took, c.fastestAlone())
			toBest.add(c, took, c.central(c.machines))
		})
		toAlone.check(t, fmt.Sprintf("calls %v: time ÷ the fastest machine alone", calls), 1.05, 1.05)
		toBest.check(t, fmt.Sprintf("calls %v: time ÷ the best schedule", calls), 1.05, 1.15)
	}
}

// TestALongJobUsesEveryMachine compares the throughput with the sum of all speeds.
func TestALongJobUsesEveryMachine(t *testing.T) {
	skipInQuickRun(t)
	t.Parallel()
	var r ratios
	for _, slowdown := range []float64{2, 5, 20} {
		for _, machines := range slices.Concat(unequalClusters(slowdown)) {
			speed := 0.0
			for _, m := range machines {
				speed += float64(m.cores) / m.slowdown
			}
			for _, mean := range []time.Duration{50 * time.Millisecond, time.Second} {
				c := unequalCase{machines: machines, tasks: uint64(200 * speed), mean: mean, unknown: mean < time.Second, seed: 1}
				r.add(c, c.run(t), time.Duration(float64(c.tasks)*float64(c.mean)/speed))
			}
		}
	}
	r.check(t, "the sum of all speeds ÷ throughput", 1/0.97, 1/0.97)
}

// TestTasksThatMayRunTwiceNeedNoKnownSpeeds relies on second attempts. These need a finished task on a fast machine as
// evidence, so the home node is fast.
func TestTasksThatMayRunTwiceNeedNoKnownSpeeds(t *testing.T) {
	var r ratios
	forEachUnequalCase(unequalCase{calls: true, unknown: true}, false, func(c unequalCase) { r.add(c, c.run(t), c.fastestAlone()) })
	r.check(t, "time ÷ the fastest machine alone", 1.2, 1.2)
}

// TestHeavyTailsAndThrottledMachines compares sums over several seeds, because luck decides where the longest task runs.
func TestHeavyTailsAndThrottledMachines(t *testing.T) {
	skipInQuickRun(t)
	t.Parallel()
	seeds, slowdowns, counts := uint64(3), []float64{5}, []uint64{20}
	if *flagFull {
		seeds, slowdowns, counts = 40, []float64{2, 5, 20}, []uint64{20, 40, 200}
	}
	for _, calls := range []bool{false, true} {
		var heavy, throttled ratios
		for _, slowdown := range slowdowns {
			for _, machines := range slices.Concat(unequalClusters(slowdown)) {
				for _, tasks := range counts {
					compare := func(r *ratios, c unequalCase) {
						var took, central time.Duration
						for c.seed = 1; c.seed <= seeds; c.seed++ {
							took += c.run(t)
							central += c.central(c.machines)
						}
						r.add(c, took, central)
						if *flagFull {
							t.Logf("%.3f %v", float64(took)/float64(central), c)
						}
					}
					c := unequalCase{machines: machines, tasks: tasks, mean: 2 * time.Second, sigma: 1.2, calls: calls}
					compare(&heavy, c)

					// The slow machines are as fast as the others until half of the job is done.
					c.machines, c.sigma = slices.Clone(machines), 0.1
					for k := range c.machines {
						c.machines[k].slowdown = min(c.machines[k].slowdown, 1.5)
					}
					half := c.central(c.machines) / 2
					for k := range c.machines {
						if machines[k].slowdown == slowdown {
							c.machines[k].throttledAt, c.machines[k].throttledTo = half, slowdown
						}
					}
					compare(&throttled, c)
				}
			}
		}
		heavy.check(t, fmt.Sprintf("calls %v, heavy tail: time ÷ a central scheduler", calls), 1.25, 1.25)
		// The central scheduler is told of the throttling at once. filch sees it only in a task, and by then a short job
		// may have given the machine another.
		throttled.check(t, fmt.Sprintf("calls %v, throttled: time ÷ a central scheduler", calls), 1.05, 1.3)
	}
}

// TestAnOfferThatCrossesAGrantGetsNoSecondGrant runs a case in which the fastest node's steal request is on its way when
// its standing offer is answered. Tasks for both would queue there, and be passed on behind the home node's back.
func TestAnOfferThatCrossesAGrantGetsNoSecondGrant(t *testing.T) {
	_, slowHomes := unequalClusters(20)
	c := unequalCase{machines: slowHomes[1], tasks: 15, mean: time.Second, latency: 2500 * time.Microsecond, seed: 1130}
	var r ratios
	r.add(c, c.run(t), c.central(c.machines))
	r.check(t, "time ÷ the best schedule", 1.05, 1.05)
}

// TestASlowNodeIsRelievedBeforeLongTasksAreHedged runs calls that all seem hung, because earlier ones were much shorter.
func TestASlowNodeIsRelievedBeforeLongTasksAreHedged(t *testing.T) {
	machines := []scaleMachine{{cores: 1, slowdown: 5}, {cores: 4, slowdown: 5}, {cores: 2, slowdown: 1.5}, {cores: 4, slowdown: 1}, {cores: 2, slowdown: 5}}
	c := unequalCase{machines: machines, tasks: 10, mean: time.Minute, calls: true, seed: 737}
	var toBest ratios
	toBest.add(c, c.run(t), c.central(machines))
	toBest.check(t, "time ÷ the best schedule", 1.15, 1.15)
}
