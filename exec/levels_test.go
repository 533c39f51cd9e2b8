package exec

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/exec/park"
	"github.com/filchsched/filch/testbed/steady"
	"github.com/filchsched/filch/topology/machine"
)

var flagRecording = flag.String("recording", "", "a directory with a copy of a machine's /sys and /proc")

// TestStealsOnARecordedMachine prints how far apart the engine's thieves and victims are on a recorded machine, beside an
// engine that knows no distances. Each worker stands for one CPU, and leaves sleep in virtual time. The figures therefore
// say nothing about speed.
func TestStealsOnARecordedMachine(t *testing.T) {
	steady.OnRequest(t, *flagRecording != "", "make steal-levels")
	files, err := machine.Find(os.DirFS(*flagRecording))
	if err != nil {
		t.Fatal(err)
	}
	recorded, err := machine.ReadFS(files)
	if err != nil {
		t.Fatal(err)
	}
	const rounds = 5
	orders := []*machine.Topology{recorded, {}}
	var counts [2][machine.NumLevels][]int64
	for range rounds {
		for k, known := range orders {
			synctest.Test(t, func(t *testing.T) {
				steals := countSteals(t, recorded.CPUs, known)
				for level := range steals {
					counts[k][level] = append(counts[k][level], steals[level].Load())
				}
			})
		}
	}
	median := func(values []int64) int64 { return slices.Sorted(slices.Values(values))[rounds/2] }
	fmt.Printf("Steals on %d CPUs, medians of %d runs\n%-8s %13s %6s\n", len(recorded.CPUs), rounds, "level", "nearest first", "flat")
	for level := machine.LevelCore; level <= machine.LevelHost; level++ {
		fmt.Printf("%-8v %13d %6d\n", level, median(counts[0][level]), median(counts[1][level]))
	}
	if near, flat := median(counts[0][machine.LevelHost]), median(counts[1][machine.LevelHost]); near > flat {
		t.Errorf("%d steals crossed sockets, but only %d without a topology", near, flat)
	}
}

// countSteals runs an unbalanced recursion on an engine that knows the given topology, and counts its steals by the real
// distance between the CPUs.
func countSteals(t *testing.T, cpus []machine.CPU, known *machine.Topology) *[machine.NumLevels]atomic.Int64 {
	type subtree struct {
		leaves int
		parent *Ctx
	}
	var steals [machine.NumLevels]atomic.Int64
	var workerAt [park.Places]atomic.Int64 // the worker that each stack has last had
	var visit *Fn[subtree, int]
	visit = Define(func(c *Ctx, s subtree) int {
		workerAt[c.place].Store(int64(c.Worker()))
		if s.parent != nil && s.parent != c {
			victim := cpus[workerAt[s.parent.place].Load()]
			steals[max(machine.LevelCore, victim.Distance(cpus[c.Worker()]))].Add(1)
		}
		if s.leaves == 1 {
			time.Sleep(time.Millisecond)
			return 1
		}
		smaller := max(1, s.leaves*3/8)
		first, second := visit.Spawn(c, subtree{s.leaves - smaller, c}), visit.Spawn(c, subtree{smaller, c})
		return second.Join(c) + first.Join(c)
	})
	cpuOf := func(c *Ctx) int32 { return int32(cpus[c.Worker()].OS) }
	e := newEngine(t, Config{Workers: len(cpus), Topology: known, NoSubstitutes: true, cpu: cpuOf})
	leaves := 500 * len(cpus)
	if got, err := visit.Call(t.Context(), open(t, e, JobConfig{}), subtree{leaves: leaves}); got != leaves || err != nil {
		t.Fatalf("counted %d of %d leaves: %v", got, leaves, err)
	}
	return &steals
}
