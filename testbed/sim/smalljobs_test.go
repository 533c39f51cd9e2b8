package sim

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file measures small jobs of commands on a laptop with slower machines beside it (make unequal). Commands get no
// second attempts, so one wrong placement decides the time of such a job.

// newLaptopWorld returns an idle cluster of machines with one core each. The first is the laptop, which is the home node.
func newLaptopWorld(seed uint64, slowdowns ...float64) *world {
	w := calm(2*seed, len(slowdowns), 1) // an odd seed would make the nodes behave as in a large cluster
	for k, n := range w.nodes {
		n.slowdown = slowdowns[k]
	}
	w.hasScriptedNews = true
	w.announceSurpluses()
	w.advance(5 * time.Second)
	return w
}

// runCommands runs a job whose commands take the given seconds on the laptop, changed by log-normal noise. It returns the
// job's time as a multiple of the time that the laptop alone would need. files may be nil.
func (w *world) runCommands(t *testing.T, seconds []float64, noise float64, files []core.Files) float64 {
	t.Helper()
	spec, alone := &jobSpec{home: w.nodes[0], terms: core.Terms{Name: "work", Kind: task.KindProc}}, time.Duration(0)
	for _, s := range seconds {
		duration := time.Duration(s * math.Exp(noise*w.rng.NormFloat64()) * float64(time.Second))
		spec.behaviors = append(spec.behaviors, taskBehavior{duration: duration})
		alone += duration
	}
	w.advance(time.Second / 2)
	w.specs[core.JobID{Seq: 1}] = spec
	start := w.now
	spec.home.step(core.Submit{Ref: 1, Terms: spec.terms, N: uint64(len(seconds)), Files: files})
	w.awaitAllJobs()
	if w.check.violation != "" {
		t.Fatalf("seed %d: %s", w.seed/2, w.check.violation)
	}
	return float64(w.now-start) / float64(alone)
}

// checkDelayedJobs logs the results of runCommands, and fails if more than the given share of the jobs took over 1.1 times
// as long as on the laptop alone.
func checkDelayedJobs(t *testing.T, what string, results []float64, mostDelayed float64) {
	t.Helper()
	sum, delayed, count := 0.0, 0.0, float64(len(results))
	for _, r := range results {
		sum += r
		if r > 1.1 {
			delayed++
		}
	}
	t.Logf("%s: time ÷ the laptop alone: mean %.3f, worst %.2f, above 1.1 in %v of %v jobs", what, sum/count, slices.Max(results), delayed, count)
	if delayed > mostDelayed*count {
		t.Errorf("%s: more than %v %% of the jobs are delayed", what, 100*mostDelayed)
	}
}

func laptopSeeds() uint64 {
	if *flagFull {
		return 100
	}
	return 20
}

// TestASlowMachineIsKnownAfterItsFirstTask runs the first job of a cluster. The job lasts longer than the first task of
// each board, so only a second task on a board can delay it.
func TestASlowMachineIsKnownAfterItsFirstTask(t *testing.T) {
	var results []float64
	for _, slowdown := range []float64{4, 8, 20, 40} {
		for tasks := int(slowdown) + 2; tasks < 3*int(slowdown); tasks += int(slowdown) / 4 {
			w := newLaptopWorld(uint64(tasks), 1, slowdown, slowdown)
			results = append(results, w.runCommands(t, slices.Repeat([]float64{2}, tasks), 0.01, nil))
		}
	}
	checkDelayedJobs(t, "the first job", results, 0)
}

// xzSeconds has the CPU times that xz -6 has needed for the files of testbed/benchmarks/unequal, which are all of one size.
var xzSeconds = []float64{1.18, 0.74, 0.38, 0.51, 0.58, 0.72, 1.06, 0.95, 0.90, 0.75, 0.61, 0.57, 0.74, 0.86, 0.82, 0.89, 0.85, 1.03, 0.96, 0.87}

// TestASlowMachineRarelyDelaysSmallJobs repeats the compression jobs of testbed/benchmarks/unequal.
func TestASlowMachineRarelyDelaysSmallJobs(t *testing.T) {
	counts, results := []int{2, 3, 6, 20}, make(map[int][]float64)
	for seed := range laptopSeeds() {
		w := newLaptopWorld(seed, 1, 2, 5)
		w.runCommands(t, xzSeconds, 0.1, nil)
		for _, tasks := range counts {
			for range 5 {
				results[tasks] = append(results[tasks], w.runCommands(t, xzSeconds[:tasks], 0.1, nil))
			}
		}
	}
	for _, tasks := range counts {
		checkDelayedJobs(t, fmt.Sprintf("xz of %d files", tasks), results[tasks], 0.02)
	}
}

// TestASlowMachineGetsNoLargeFile runs jobs on files of very different sizes. In one series the run times follow the
// sizes, and in the other they do not.
func TestASlowMachineGetsNoLargeFile(t *testing.T) {
	for _, followsSize := range []bool{true, false} {
		var results []float64
		for seed := range laptopSeeds() {
			w := newLaptopWorld(seed, 1, 2, 5)
			for k, tasks := range []uint64{30, 3, 6, 10, 3, 6, 10} {
				seconds, files := make([]float64, tasks), make([]core.Files, tasks)
				for i := range tasks {
					size := lognormal(seed<<16|uint64(k)<<8|i, time.Second, 1).Seconds()
					files[i] = core.Files{Span: core.Span{Lo: i, Hi: i + 1}, Bytes: int64(size * (3 << 20)), IsShared: true}
					seconds[i] = 1
					if followsSize {
						seconds[i] = size
					}
				}
				if result := w.runCommands(t, seconds, 0.1, files); k > 0 {
					results = append(results, result)
				}
			}
		}
		checkDelayedJobs(t, fmt.Sprintf("run times follow the sizes: %v", followsSize), results, 0.02)
	}
}
