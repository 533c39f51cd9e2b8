package sim

import (
	"cmp"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/testbed/steady"
)

var (
	flagFull      = flag.Bool("full", false, "run the tests of fair shares and unequal machines at their full sizes")
	flagMayStarve = flag.Bool("may-starve", false, "measure fair shares without checking for starvation")
)

// sized returns full with -full, and otherwise cheap.
func sized[T any](cheap, full T) T {
	if *flagFull {
		return full
	}
	return cheap
}

// fairShape returns the usual shape with the seed of -from.
func fairShape(nodes int) scaleConfig {
	s := atScale(nodes)
	s.seed, s.mayStarve = *flagFrom, *flagMayStarve
	return s
}

// mustRun runs the world and ends the test at the first violation.
func (p *scaleWorld) mustRun(t *testing.T, until time.Duration) {
	t.Helper()
	if p.run(until); p.violation != "" {
		t.Fatalf("seed %d: %s", p.seed, p.violation)
	}
}

// framesPerTask returns the frames that were sent for each committed task.
func (p *scaleWorld) framesPerTask() float64 {
	frames := uint64(0)
	for _, n := range p.frames {
		frames += n
	}
	return float64(frames) / float64(p.tasks-p.uncommitted)
}

// A contender is a job that never runs out of tasks.
type contender struct {
	home int
	part float64       // its ideal share, relative to the other contenders
	mean time.Duration // of its tasks; 0 means a second
	nice int8
	as   string
	most uint32 // tasks that may run at once; 0 means any number
	on   []int  // the only nodes that may run it; empty means all
}

// A contest is a cluster in which contenders compete. The first is the largest, and the others arrive 10 s after it.
type contest struct {
	name                  string
	nodes, cores, perRack int // 0 means 16, 4 and 40
	jobs                  []contender
	lockstep              bool    // all tasks of a job take the same time, so that the cores of a node come free together
	machines              []int   // the cores of each node, if they differ
	commands              bool    // the tasks are commands, which can oversubscribe cores
	fullOnly              bool    // it is too costly for a plain go test
	tolerance             float64 // of each job's mean, as a fraction of all cores; 0 means 0.05
	jain                  float64 // the least value of Jain's index; 0 means 0.99
}

func contests() []contest {
	const s, ms = time.Second, time.Millisecond
	var eight, mixed []contender
	for k := range 8 {
		eight = append(eight, contender{home: 4 * k, part: 1})
		mixed = append(mixed, contender{home: 4 * k, part: 1, mean: []time.Duration{s, 50 * ms, 10 * s, 300 * ms}[k%4]})
	}
	a, b := contender{home: 3, part: 1}, contender{home: 11, part: 1}
	lab := func(home int, part float64) contender { return contender{home: home, part: part, as: "lab"} }
	team := func(home int, part float64) contender { return contender{home: home, part: part, as: "team"} }
	return []contest{
		{name: "one-home", jobs: []contender{a, a}},
		{name: "two-homes", jobs: []contender{a, b}},
		{name: "single-cores", nodes: 6, cores: 1, jobs: []contender{{home: 0, part: 1}, a}},
		{name: "nice-one-home", fullOnly: true, jobs: []contender{{home: 3, part: 1024}, {home: 3, part: 335, nice: 5}}},
		{name: "nice-two-homes", jobs: []contender{{home: 3, part: 1024}, {home: 11, part: 335, nice: 5}}},
		{name: "negative-nice-takes-nothing", fullOnly: true, jobs: []contender{{home: 3, part: 1, nice: -10}, b}},
		{name: "tenant", fullOnly: true, jobs: []contender{a, lab(11, 3)}},
		{name: "tenant-at-three-homes", jobs: []contender{{home: 3, part: 3}, team(7, 1), team(11, 1), team(15, 1)}},
		{name: "two-spread-tenants", fullOnly: true, jobs: []contender{team(0, 1), team(3, 1), lab(3, 2), lab(7, 2), lab(11, 2)}},
		{name: "tenant-with-a-narrow-job", jobs: []contender{{home: 3, part: 32}, team(7, 28), {home: 11, part: 4, as: "team", most: 4}}},
		{name: "three-against-one", jobs: []contender{a, a, a, {home: 11, part: 3}}},
		// The confined job runs only while its machines make room for it, so it stays about a core below its share.
		{name: "confined-to-busy-homes", nodes: 8, jain: 0.95, jobs: []contender{{home: 0, part: 2}, {home: 1, part: 2}, {home: 2, part: 2}, a, {home: 3, part: 1, on: []int{0, 1, 2}}}},
		{name: "confined-to-workers", fullOnly: true, jobs: []contender{{home: 11, part: 2}, a, {home: 3, part: 1, on: []int{4, 5, 6, 7, 8, 9}}}},
		// One long command with a tiny weight must not let a confined job of its home node take another user's cores.
		{name: "confined-beside-a-nice-job", nodes: 8, jobs: []contender{
			{home: 0, part: 14.2, nice: 1}, {home: 1, part: 1, nice: 19, most: 1, mean: 1000 * s}, {home: 1, part: 16.8, on: []int{1, 2, 3, 4, 5, 6, 7}},
		}},
		{name: "lengths-one-home", fullOnly: true, jobs: []contender{a, {home: 3, part: 1, mean: 10 * s}}},
		{name: "lengths-two-homes", jobs: []contender{a, {home: 11, part: 1, mean: 10 * s}}},
		{name: "lockstep-one-home", fullOnly: true, nodes: 5, lockstep: true, jobs: []contender{a, {home: 3, part: 1, mean: 10 * s}}},
		// A core that the long tasks gain by chance stays theirs for ten times as long, so they hold slightly more.
		{name: "lockstep-two-homes", nodes: 5, lockstep: true, jobs: []contender{a, {home: 1, part: 1, mean: 10 * s}}},
		// The short commands must not run beside the long ones on the small home node while they have their share elsewhere.
		{name: "lockstep-commands", nodes: 5, machines: []int{2, 2, 4, 4, 4}, lockstep: true, commands: true, jobs: []contender{
			{home: 0, part: 1}, {home: 0, part: 1, mean: 10 * s},
		}},
		{name: "short-and-long", fullOnly: true, jobs: []contender{{home: 3, part: 1, mean: 10 * s}, {home: 11, part: 1, mean: 20 * ms}}},
		// The nearer home node may have a quarter more than the farther one.
		{name: "far-home", nodes: 17, perRack: 16, jobs: []contender{{home: 3, part: 1.25}, {home: 16, part: 1}}},
		// A node gives up its own cores only to a home node that has a tenth less service, and never more than half.
		{name: "only-homes", nodes: 2, cores: 8, jobs: []contender{{home: 0, part: 1024}, {home: 1, part: 335, nice: 5}}},
		{name: "more-jobs-than-cores", nodes: 4, cores: 2, jain: 0.98, jobs: slices.Repeat([]contender{{home: 0, part: 1}}, 20)},
		{name: "eight-homes", nodes: 32, fullOnly: true, jobs: eight},
		{name: "eight-lengths", nodes: 32, jobs: mixed},
		{name: "200-nodes", nodes: 200, tolerance: 0.0125, jobs: []contender{{home: 3, part: 1, mean: sized(4*s, s)}, {home: 11, part: 1, mean: sized(4*s, s)}}},
	}
}

// TestJobsShareTheCluster checks that jobs which all want more cores divide the whole cluster by their weights.
func TestJobsShareTheCluster(t *testing.T) {
	skipInQuickRun(t)
	t.Parallel()
	for _, c := range contests() {
		t.Run(c.name, func(t *testing.T) {
			steady.OnRequest(t, !c.fullOnly || *flagFull, "make fair")
			c.play(t, *flagFrom)
		})
	}
}

// play runs and checks the contest. It returns the largest error of a share as a fraction of all cores, and the frames per task.
func (c contest) play(t *testing.T, seed uint64) (worst, frames float64) {
	s := fairShape(cmp.Or(c.nodes, 16))
	s.seed = seed
	s.cores, s.nodesPerRack = cmp.Or(c.cores, s.cores), cmp.Or(c.perRack, s.nodesPerRack)
	s.shares = []task.Share{{Tenant: "lab", Weight: 3}, {Tenant: "team", Weight: 1}}
	for _, n := range c.machines {
		s.machines = append(s.machines, scaleMachine{cores: n, slowdown: 1})
	}
	p, cores := newScaleWorld(s), 0.0
	for node := range s.nodes {
		cores += float64(s.coresOf(node))
	}
	const step, second = 100 * time.Millisecond, settled + 10*time.Second
	var loads []*workload
	var parts float64
	for k, j := range c.jobs {
		at, work := second, 200*time.Second*time.Duration(cores)
		if k == 0 {
			at, work = settled, 3*work
		}
		mean := cmp.Or(j.mean, time.Second)
		l := p.addBag(fmt.Sprint("job", k), j.home, at, uint64(work/mean), mean, 0.5)
		l.nice, l.tenant, l.where.MaxRunning, l.isCommand = j.nice, j.as, j.most, c.commands
		for _, n := range j.on {
			l.where.On = append(l.where.On, p.nodes[n].id)
		}
		if c.lockstep {
			l.sigma = 0
		}
		loads, parts = append(loads, l), parts+j.part
	}

	from := second + sized(15*time.Second, 20*time.Second)
	until := from + sized(30*time.Second, 100*time.Second)
	held, last := make([]float64, len(loads)), len(loads)-1
	var caughtUp time.Duration // when the last job first had four fifths of its share
	for at := second + step; at <= until; at += step {
		p.mustRun(t, at)
		if caughtUp == 0 && float64(loads[last].running) >= 0.8*cores*c.jobs[last].part/parts {
			caughtUp = at
		}
		for k, l := range loads {
			if at > from {
				held[k] += float64(l.running) / float64((until-from)/step)
			}
		}
	}

	var sum, squares float64
	for k, j := range c.jobs {
		sum, squares = sum+held[k]/j.part, squares+held[k]*held[k]/(j.part*j.part)
		ideal := cores * j.part / parts
		worst = max(worst, math.Abs(held[k]-ideal)/cores)
		if math.Abs(held[k]-ideal) > cmp.Or(c.tolerance, 0.05)*cores {
			t.Errorf("share: job %d holds %.1f cores, and should hold %.1f", k, held[k], ideal)
		}
	}
	jain := sum * sum / (float64(len(held)) * squares)
	if jain < cmp.Or(c.jain, 0.99) {
		t.Errorf("share: Jain's index is %.3f", jain)
	}
	t.Logf("%s: cores %.1f; Jain's index %.3f; four fifths of the share after %s; %.1f frames a task", c.name, held, jain, since(caughtUp, loads[last]), p.framesPerTask())
	return worst, p.framesPerTask()
}

// TestNoJobStarves runs random mixes of jobs on random clusters. The world checks for starvation as it runs. No job may
// stay below half of its share for more than 10 s plus two run times of the slowest job, while another job is well
// above its share.
func TestNoJobStarves(t *testing.T) {
	t.Parallel()
	longest := time.Duration(0)
	seeds := []uint64{
		8500014, // a job is confined to busy home nodes, and another job of its home node runs elsewhere
		52,      // a job is confined to nodes that seem unequal, and other jobs' short tasks keep their cores filled
	}
	for k := range sized[uint64](6, 100) {
		seeds = append(seeds, *flagFrom+k)
	}
	for _, seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 3))
		s := fairShape(4 + rng.IntN(20))
		s.seed, s.cores, s.nodesPerRack = seed, 1+rng.IntN(4), 4+rng.IntN(20)
		s.shares = []task.Share{{Tenant: "lab", Weight: float64(1 + rng.IntN(3))}}
		p, cores := newScaleWorld(s), s.nodes*s.cores
		for k := range 2 + rng.IntN(5) {
			mean := []time.Duration{300 * time.Millisecond, time.Second, time.Second, 5 * time.Second}[rng.IntN(4)]
			work := time.Duration(cores*(10+rng.IntN(60))) * time.Second
			l := p.addBag(fmt.Sprint("job", k), rng.IntN(s.nodes), settled+time.Duration(k*rng.IntN(5000))*time.Millisecond, uint64(work/mean), mean, 0.5)
			l.nice, l.tenant = []int8{0, 0, 0, 5, -5}[rng.IntN(5)], []string{"", "", "lab"}[rng.IntN(3)]
			switch {
			case k == 1 && rng.IntN(2) == 0: // only one job is confined, so that its share is easy to compute
				for _, n := range rng.Perm(s.nodes)[:s.nodes/2] {
					l.where.On = append(l.where.On, p.nodes[n].id)
				}
			case rng.IntN(6) == 0:
				l.where.MaxRunning = uint32(1 + rng.IntN(cores))
			}
		}
		if p.run(settled + time.Minute); p.violation != "" {
			t.Errorf("seed %d: %s", seed, p.violation)
		}
		longest = max(longest, p.longestStarved)
	}
	t.Logf("the longest starvation lasted %v", longest)
}

// TestThievesReturnToTheirRacks starts a job in each of three racks, one just after the other. The first job briefly has
// the whole cluster, and its neighbours must return to it although they remember that.
func TestThievesReturnToTheirRacks(t *testing.T) {
	const argBytes = 64 << 10
	for seed := range uint64(10) {
		s := atScale(9)
		s.seed, s.cores, s.nodesPerRack, s.argBytes = seed+1, 1, 3, argBytes
		p := newScaleWorld(s)
		for rack := range 3 {
			p.addBag("bag", 3*rack, settled+time.Duration(rack)*time.Millisecond, 600, 60*time.Millisecond, 0.01)
		}
		p.mustRun(t, time.Hour)
		crossed := (p.bytes[levelZone] + p.bytes[levelRemote]) / argBytes
		if crossed > p.tasks/15 {
			t.Errorf("seed %d: the arguments of %d of %d tasks have crossed racks", s.seed, crossed, p.tasks)
		}
	}
}
