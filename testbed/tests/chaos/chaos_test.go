//go:build system && linux

// Package chaos breaks a cluster of real processes while it works, and checks that every task still had exactly
// one outcome, the right one. "make chaos" does ROUNDS rounds from SEED on; FILCH_CHAOS=n does n. It needs
// Linux, root, ip and iptables; a skipped test names what is missing.
//
// # A round
//
// There are three nodes, each in a network namespace of its own, all with the same files. On one of them "filch
// run" starts a job of commands, as a guest of that node; in every round of TestChaosFunctions another node
// calls functions at the same time. Meanwhile faults come at random moments, all from the round's seed
// (faults_test.go): a node ends and is restarted, with its disk or without, or is stopped for up to 30 s and continued; its
// whole machine stands still, or loses its network; two nodes cannot reach each other, in both
// directions or in one. In half of the rounds a node in the middle is killed as soon as it has lent on another
// home's tasks: the host of a run, or a peer between two nodes that cannot reach each other; without functions,
// a peer while it runs commands of that run.
//
// # What is checked
//
//   - the output is byte for byte that of a sequential run, in order, and the exit code 0;
//   - if filch run was killed, in every other round a second one with --resume runs the tasks that the log of the first one lacks;
//   - every task has one line in the job log, and ran to its end somewhere; every call returns once to its caller, with the right
//     result, and ran to its end somewhere (the log has the number of calls that began more than once);
//   - no command ran twice at the same time (each keeps appending to a file of its own). One exception: the successor of a
//     command on a machine that stands still may begin meanwhile, and the old one may live until its supervisor has read the clock;
//   - when the job has ended no process of it is left, and when filch run or a node was
//     killed, no process of theirs is left once their leases are over;
//   - the processes below a killed node end at once;
//   - afterwards every node reports that it runs nothing, holds no core and waits for nothing.
//
// # A round with a submitted job
//
// In TestChaosSubmitted "filch submit" leaves the job with a node, its home, which is killed every few seconds, in a third of the rounds for the first
// time as soon as the job has its name. Now and then the home is frozen or cut off instead, or another node is killed. "filch wait", "attach" and "logs -f"
// follow the job all the time, and jobs of one command are submitted beside it. In a quarter of the rounds the job is cancelled.
// In one of eight no task can end between the blows, so that the job comes back paused, and in another one all members have the job (--copies), and one of them takes
// it in the end while the home is down or cut off. In TestChaosTakeovers that happens in every round, without "filch take".
// Beside the above it is checked that
//
//   - each outcome that the home has shown is the same after each restart and at the next home, and its command does not run again;
//   - the commands that follow the job print all outputs once and in order, and end with the right code;
//   - the tasks of a cancelled job that had no outcome end as cancelled;
//   - each small job of which the name was printed is done in the end;
//   - a job comes back paused only if its home ended three times without an outcome of it.
//
// In TestChaosLeft a job is left with another node together with its files, and either of the two nodes fails: the results come back whole, each once.
// In half of these rounds, files in the home node's snapshots are altered, truncated or deleted. No wrong result may arrive, and
// a result may be missing only if the job has no replicas and "filch fetch" names its task.
//
// The moments are wall-clock times, and processes run freely in between: a seed repeats the plan of a round,
// not its every step. The simulator (testbed/sim) repeats steps.
package chaos

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// Environment variables: the number of rounds, and the seed of the first one.
const (
	roundsVariable = "FILCH_CHAOS"
	seedVariable   = "FILCH_CHAOS_SEED"
)

const (
	// perRound bounds a round: a frozen node, two leases, and the work.
	perRound = 3 * time.Minute
	// settle bounds the life of a killed home's tasks on other nodes: a lease, a check of it, and the grace.
	settle = 15 * time.Second
	// lapse bounds the life of a killed node's children: the supervisor's grace, and some reserve.
	lapse = 5 * time.Second
	// duePatience bounds the wait until a node lends tasks on, or has work; if that does not happen it is not killed.
	duePatience = 10 * time.Second
)

// TestChaos: commands return the right result, one copy at a time, while nodes fail.
func TestChaos(t *testing.T) {
	chaos(t, func(r *rig, t *testing.T, seed uint64) { r.round(t, newPlan(seed, false)) }, "../../../cmd/filch", "./work")
}

// TestChaosFunctions runs commands and functions at the same time, on nodes that register the functions.
func TestChaosFunctions(t *testing.T) {
	chaos(t, func(r *rig, t *testing.T, seed uint64) { r.round(t, newPlan(seed, true)) }, "../../../cmd/filch", "./work", "../../nodes/program")
}

// TestChaosLeases has rounds in which only leases prevent a wrong result. testbed/tests/plantedfaults breaks the leases, and requires that they fail.
func TestChaosLeases(t *testing.T) {
	chaos(t, func(r *rig, t *testing.T, seed uint64) { r.round(t, newLeasePlan(seed)) }, "../../../cmd/filch", "./work")
}

// TestChaosOutages: a long command survives a short outage, and starts only once.
func TestChaosOutages(t *testing.T) {
	limitRounds(t)
	chaos(t, func(r *rig, t *testing.T, seed uint64) { r.round(t, newOutagePlan(seed)) }, "../../../cmd/filch", "./work")
}

// TestChaosSubmitted: submitted jobs outlive their home.
func TestChaosSubmitted(t *testing.T) {
	chaos(t, func(r *rig, t *testing.T, seed uint64) { r.besiege(t, newSiege(seed)) }, "../../../cmd/filch", "./work")
}

// TestChaosTakeovers: a job with replicas moves by itself, and its old home node follows it there.
func TestChaosTakeovers(t *testing.T) {
	limitRounds(t)
	chaos(t, func(r *rig, t *testing.T, seed uint64) { r.besiege(t, newUnattendedSiege(seed)) }, "../../../cmd/filch", "./work")
}

// maxLongRounds limits the tests in which each round takes a minute. It covers each of their faults at least twice.
const maxLongRounds = 12

func limitRounds(t *testing.T) {
	if rounds, _ := strconv.Atoi(os.Getenv(roundsVariable)); rounds > maxLongRounds {
		t.Setenv(roundsVariable, strconv.Itoa(maxLongRounds))
	}
}

// chaos does rounds with a cluster. The last of three packages is a program that the nodes are, instead of filch.
func chaos(t *testing.T, round func(*rig, *testing.T, uint64), packages ...string) {
	chaosWith(t, func(_ testing.TB, start ...string) []string { return start }, round, packages...)
}

// chaosWith is like chaos, but wrap can change the command line that starts the nodes.
func chaosWith(t *testing.T, wrap func(testing.TB, ...string) []string, round func(*rig, *testing.T, uint64), packages ...string) {
	rounds, _ := strconv.Atoi(os.Getenv(roundsVariable))
	steady.OnRequest(t, rounds > 0, "make chaos")
	seed, err := strconv.ParseUint(os.Getenv(seedVariable), 10, 64)
	if err != nil {
		seed = uint64(time.Now().UnixNano()) % 1e6
	}
	spaces.Isolated(t, time.Duration(rounds+1)*perRound, func(t *testing.T, programs []string) {
		r := &rig{filch: programs[0], work: programs[1], sum: make(map[string]int)}
		start := []string{programs[0], "up", "--no-mdns", "--accept", "exec", "--workers", "2"}
		if len(programs) > 2 {
			start = []string{programs[2], "--workers", "2"}
		}
		for i := range members {
			m := nodes.Add(t, i, wrap(t, start...)...)
			r.members, r.joins = append(r.members, m), append(r.joins, "")
			r.start(t, i)
		}
		defer func() {
			for _, k := range slices.Sorted(maps.Keys(r.sum)) {
				t.Logf("sum: %7d %s", r.sum[k], k)
			}
		}()
		for k := range uint64(rounds) {
			t.Run(fmt.Sprint("seed ", seed+k), func(t *testing.T) { round(r, t, seed+k) })
			if t.Failed() {
				t.Fatalf("again with %s=1 %s=%d -run %s", roundsVariable, seedVariable, seed+k, t.Name())
			}
		}
	}, packages...)
}

// A rig is the cluster.
type rig struct {
	filch, work string
	members     []*nodes.Process
	ends        func(member int) // called when a fault ends the process of a member

	mu    sync.Mutex
	sum   map[string]int // number of events by name, over all rounds; guarded by mu
	naps  []nap          // guarded by mu
	joins []string       // the join string of each member; guarded by mu
}

// start starts a member, which joins through the others.
func (r *rig) start(t *testing.T, i int) {
	r.mu.Lock()
	others := slices.Clone(r.joins)
	r.mu.Unlock()
	others = slices.DeleteFunc(slices.Delete(others, i, i+1), func(join string) bool { return join == "" })
	join := r.members[i].Start(t, strings.Join(others, ","))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.joins[i] = join
}

// count adds to a sum.
func (r *rig) count(what string, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sum[what] += n
}

func (r *rig) round(t *testing.T, p *plan) {
	t.Log(p)
	dir := filepath.Join(t.TempDir(), fmt.Sprint("round", p.seed))
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	nodes.Assemble(t, r.members, nil)
	r.ends = func(int) {}
	var mend func()
	if p.cut {
		mend = r.begin(t, fault{kind: apart, a: p.home, b: p.caller})
	}
	begun := time.Now()
	jobs := []*job{r.run(t, p, dir)}
	if len(p.calls) > 0 {
		jobs = append(jobs, r.call(t, p, dir))
	}
	r.ends = func(member int) {
		for _, j := range jobs {
			if !isOver(j) && j.diesWith == member {
				j.lost.Store(true)
			}
		}
	}
	if !r.inflict(t, p, jobs, mend) {
		t.Fatal("a job hangs")
	}
	t.Logf("took %v", time.Since(begun).Round(time.Millisecond))
	r.nothingLeft(t, dir, settle)
	for _, j := range jobs {
		j.judge(t)
	}
	r.neverTwice(t, dir)
	r.waitIdle(t)
	r.count("rounds", 1)
}

// inflict applies the plan's faults until all jobs are over. Later faults are left out; those under way are ended. mend ends one that has begun already; nil: there is none.
// It returns false if a job hangs.
func (r *rig) inflict(t *testing.T, p *plan, jobs []*job, mend func()) bool {
	over := make(chan struct{})
	pause := func(d time.Duration) bool {
		select {
		case <-time.After(d):
			return true
		case <-over:
			return false
		}
	}
	var all sync.WaitGroup
	defer all.Wait()
	if mend != nil {
		all.Go(func() { pause(perRound / 2); mend() })
	}
	for _, f := range p.faults {
		all.Go(func() {
			if !pause(f.at) {
				return
			}
			if f.kind == abandons {
				r.count(f.kind.String(), 1)
				jobs[0].abandon()
			} else if r.due(t, f, over) {
				end := r.begin(t, f)
				pause(f.lasts)
				end()
			}
		})
	}
	defer close(over)
	late := time.After(p.patience)
	for _, j := range jobs {
		select {
		case <-j.over:
		case <-late:
			for _, j := range jobs {
				j.abandon()
			}
			return false
		}
	}
	return true
}

// due waits for the moment of a fault that has one, and reports whether it came while jobs were running.
func (r *rig) due(t *testing.T, f fault, over <-chan struct{}) bool {
	m := r.members[f.a]
	is := func() bool { return true }
	switch f.kind {
	case middle: // it has lent tasks of other homes; the node is no home itself
		before, err := m.Total(t, "granted")
		is = func() bool {
			now, errNow := m.Total(t, "granted")
			return err == nil && errNow == nil && now > before
		}
	case atWork:
		long := fmt.Sprint(" ", longTask.Milliseconds())
		is = func() bool {
			return slices.ContainsFunc(nodes.Alive(m.Below()), func(line string) bool { return strings.Contains(line, long) })
		}
	}
	for late := time.After(duePatience); !is(); {
		select {
		case <-time.After(5 * time.Millisecond): // there is no event for it
			continue
		case <-late:
		case <-over:
		}
		r.count("middles that lent nothing, and peers that got no work", 1)
		return false
	}
	return true
}
