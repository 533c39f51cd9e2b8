//go:build system && linux

// Package fairshares measures how two jobs divide a cluster of real nodes. "make shares" runs it. It needs Linux, root, ip
// and iptables, because each cluster lives in a network namespace of its own.
//
// A cluster has 16 workers: two laptops with two each and three servers with four each. The first job has the cluster
// to itself for five seconds, and then the second job arrives. Tasks sleep and record when they start and end, so the
// figures do not depend on filch's own accounting, and several clusters can run side by side on a small machine.
//
// The cases in gpus_test.go have two servers with GPUs instead.
//
// Set FILCH_SHARES to 1 for all cases, or to a regular expression that selects cases by name.
package fairshares

import (
	"math"
	"os"
	"regexp"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { os.Exit(steady.WaitingTests(m).Run()) }

const casesVariable = "FILCH_SHARES"

const (
	headStart = 5 * time.Second  // for which the first job is alone
	settling  = 10 * time.Second // from the arrival of the second job to the start of the measurement
	window    = 30 * time.Second // over which the workers of each job are averaged

	tolerance = 0.05 * allWorkers // by which a job's mean may differ from its ideal share
)

// isolated skips the test unless it was asked for. Otherwise it builds this tree and calls inside in new namespaces.
func isolated(t *testing.T, inside func(t *testing.T, program string)) {
	t.Helper()
	steady.OnRequest(t, os.Getenv(casesVariable) != "", "make shares")
	spaces.Isolated(t, 30*time.Minute, func(t *testing.T, programs []string) { inside(t, programs[0]) }, "../../../cmd/filch")
}

// selected reports whether the case with that name was asked for.
func selected(t *testing.T, name string) bool {
	t.Helper()
	pattern := os.Getenv(casesVariable)
	matches, err := regexp.MatchString(pattern, name)
	if err != nil {
		t.Fatalf("%s: %v", casesVariable, err)
	}
	return pattern == "1" || matches
}

// seats limits the clusters that run at once. The processes of one cluster use a fifth of a core, in bursts, and time
// that they spend waiting for a core counts against the shares.
var seats = make(chan struct{}, runtime.NumCPU()+1)

// takeSeat makes a test parallel, and waits until its cluster may start.
func takeSeat(t *testing.T) {
	t.Parallel()
	seats <- struct{}{}
	t.Cleanup(func() { <-seats }) // after the cleanups that end the cluster
}

// sideBySide runs a selected case in parallel with the others.
func sideBySide(t *testing.T, name string, test func(t *testing.T)) {
	t.Helper()
	if selected(t, name) {
		t.Run(name, func(t *testing.T) {
			takeSeat(t)
			test(t)
		})
	}
}

// largeJob is a job of one-second tasks at the first laptop.
var largeJob = load{length: time.Second, tasks: 5000}

// compete runs the first job and then the second job beside it. It returns the mean number of workers that each held.
// If fault is not nil, it happens to the cluster as the second job arrives.
func compete(t *testing.T, m mix, first, second load, fault func(*testing.T, *cluster)) (workers [2]float64) {
	t.Helper()
	c := startCluster(t, m)
	runs := []*run{c.start(t, first)}
	time.Sleep(headStart)
	arrival := uptime(t)
	runs = append(runs, c.start(t, second))
	if fault != nil {
		fault(t, c)
	}
	time.Sleep(settling + window)
	from := arrival + settling.Seconds()
	to := from + window.Seconds()
	for i, r := range runs {
		select {
		case <-r.exited:
			t.Errorf("job %d exited during the measurement: %v", i+1, r.err)
		default:
		}
		tasks := r.timeline(t)
		workers[i] = tasks.mean(from, to)
		t.Logf("job %d, every 2 s from the arrival of job 2: %s", i+1, tasks.series(arrival, to, 2))
	}
	return workers
}

func killServer(_ *testing.T, c *cluster) { c.servers[0].Kill() }
func stopServer(t *testing.T, c *cluster) { c.servers[0].Signal(t, syscall.SIGSTOP) }

// TestRealNodesShareTheClusterFairly checks that each of two jobs holds its ideal share of the workers, give or take
// 5 % of all workers. The same must hold after a node is killed or stopped.
func TestRealNodesShareTheClusterFairly(t *testing.T) {
	isolated(t, func(t *testing.T, program string) {
		for _, c := range []struct {
			name   string
			second load
			fault  func(*testing.T, *cluster)
			ideal  [2]float64
		}{
			{"one home node", load{length: time.Second}, nil, [2]float64{8, 8}},
			{"two home nodes", load{home: 1, length: time.Second}, nil, [2]float64{8, 8}},
			{"nice 0 and 5 at one home node", load{nice: 5, length: time.Second}, nil, [2]float64{12, 4}},
			{"nice 0 and 5 at two home nodes", load{home: 1, nice: 5, length: time.Second}, nil, [2]float64{12, 4}},
			{"1 s and 10 s at one home node", load{length: 10 * time.Second}, nil, [2]float64{8, 8}},
			{"1 s and 10 s at two home nodes", load{home: 1, length: 10 * time.Second}, nil, [2]float64{8, 8}},
			{"a server is killed", load{home: 1, length: time.Second}, killServer, [2]float64{6, 6}},
			{"a server is stopped", load{home: 1, length: time.Second}, stopServer, [2]float64{6, 6}},
		} {
			sideBySide(t, c.name, func(t *testing.T) {
				got := compete(t, uniform(program), largeJob, c.second, c.fault)
				t.Logf("RESULT %s: %.1f : %.1f workers, ideally %g : %g", c.name, got[0], got[1], c.ideal[0], c.ideal[1])
				for i := range got {
					if math.Abs(got[i]-c.ideal[i]) > tolerance {
						t.Errorf("job %d held %.2f workers, want %g ± %g", i+1, got[i], c.ideal[i], tolerance)
					}
				}
			})
		}
	})
}
