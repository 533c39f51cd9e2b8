//go:build system

package soak

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"text/tabwriter"
	"time"
)

const (
	rejoinGoal = 5 * time.Second
	// growthGoal is the highest ratio of a working node's memory at the end to its memory halfway. It exceeds 1 only
	// because the samples vary with the jobs that happen to run.
	growthGoal = 1.05
	// privateMemoryGoal is the most private memory of an idle node, in megabytes. It leaves half of a machine of 256 MB.
	privateMemoryGoal = 128
)

// A memorySample is the memory of a working node when a part of the run was over.
type memorySample struct{ progress, megabytes float64 }

// memorySamples holds the samples of each node, by name.
type memorySamples map[string][]memorySample

// median returns a node's median memory during a part of the run, or NaN if that part has no sample.
func (samples memorySamples) median(name string, from, to float64) float64 {
	var values []float64
	for _, sample := range samples[name] {
		if from <= sample.progress && sample.progress < to {
			values = append(values, sample.megabytes)
		}
	}
	if len(values) == 0 {
		return math.NaN()
	}
	slices.Sort(values)
	return values[len(values)/2]
}

// compare prints a table of the aged nodes beside the fresh ones, and fails the test if a node misses a goal.
func (s *soak) compare(fresh, aged map[string]footprint, memory memorySamples) {
	var text bytes.Buffer
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	verdict := func(missed bool) string {
		if !missed {
			return ""
		}
		s.t.Fail()
		return "MISSED"
	}
	for _, m := range s.machines {
		row := func(q quantity, before, after float64, missed bool) {
			goal := "-"
			if q.goal > 0 {
				goal = fmt.Sprint(q.goal)
			}
			fmt.Fprintf(table, "  %s\t%.4g\t%.4g\t%.2f\t%s\t%s\n", q.name, before, after, after/before, goal, verdict(missed))
		}
		fmt.Fprintf(table, "%s\tfresh\taged\tratio\tgoal\t\n", m.Name)
		for _, q := range quantities {
			baseline := fresh[m.Name]
			if q.isTime() {
				baseline = aged[twinPrefix+m.Name]
			}
			row(q, baseline[q], aged[m.Name][q], q.missesGoal(baseline, aged[m.Name]))
		}
		private := aged[m.Name][privateMemory]
		fmt.Fprintf(table, "  bound on private memory, MB\t\t%.4g\t\t%v\t%s\n", private, privateMemoryGoal, verdict(private > privateMemoryGoal))
		// In a shorter run, the node's histories are still filling up.
		halfway, end := memory.median(m.Name, 0.45, 0.6), memory.median(m.Name, 0.85, 1)
		grew := s.started.Load() >= fullJobs && end > growthGoal*halfway
		row(quantity{"working memory halfway and at the end, MB", growthGoal}, halfway, end, grew)

		last, slowest := m.rejoinTimes[len(m.rejoinTimes)-1], slices.Max(m.rejoinTimes)
		fmt.Fprintf(table, "  back after the last restart\t\t%.1fs\t\t%v\t%s\n", last.Seconds(), rejoinGoal, verdict(last > rejoinGoal))
		if len(m.rejoinTimes) > 1 { // the earlier restarts competed with the jobs for the machine
			fmt.Fprintf(table, "  slowest of %d restarts\t\t%.1fs\t\t-\t\n", len(m.rejoinTimes), slowest.Seconds())
		}
	}
	table.Flush()
	fmt.Fprintln(&text, "wrong results, lost cores, stalls and refusals:", s.evidence.faults.Load())
	s.evidence.write("table.txt", text.Bytes())
	s.t.Logf("after %d jobs and %d departed members:\n%s", s.started.Load(), s.departed.Load(), &text)
}
