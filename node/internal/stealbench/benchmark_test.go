//go:build system

package stealbench

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

var (
	flagCases  = flag.String("cases", "", `the cases to measure, such as "sort:9x1:wan:flat", separated by spaces; or "all"`)
	flagRounds = flag.Int("rounds", 5, "the runs of each case, each in a new cluster")
	flagScale  = flag.Int("scale", 1, "multiplies the size of the workloads")
	flagWarm   = flag.Bool("warm", false, "measure the second job on each cluster")
)

// allCases lists the cases of testbed/benchmarks/README.md as WORKLOAD:NODESxCORES:LINKS:SETUP.
const allCases = `
	search:9x1:testbed:labels search:32x1:testbed:labels search:32x1:testbed:flat search:32x4:testbed:labels
	search:32x1:wan:labels search:32x1:wan:flat
	uts:9x1:testbed:labels uts:32x1:testbed:labels uts:32x4:testbed:labels
	sort:32x1:testbed:labels sort:32x1:testbed:flat sort:9x1:wan:labels sort:9x1:wan:rtt sort:9x1:wan:flat
	sort:32x1:wan:labels sort:32x1:wan:flat
	loop:9x1:testbed:labels blocking:9x1:testbed:labels bigmap:9x1:testbed:labels kmeans:9x1:testbed:labels
	kmeans:32x1:testbed:labels
	reduce:9x1:testbed:labels nbody:9x1:testbed:labels unequal:9x1:testbed:labels tsp-broadcast:9x1:testbed:labels
	two-homes:9x1:testbed:labels two-homes:32x1:testbed:labels one-home:9x1:testbed:labels one-home:32x1:testbed:labels
	shares:9x1:testbed:labels first-error:9x1:testbed:labels first-error:32x1:testbed:labels
	join:9x1:testbed:labels drain:32x1:testbed:labels crash:32x1:testbed:labels rolling:9x1:testbed:labels
	video:9x1:testbed:labels video:9x1:wan:labels
	video:32x1:testbed:labels video:32x1:wan:labels
	ray-future:9x1:testbed:labels ray-future:9x1:wan:labels
	ray-future:32x1:testbed:labels ray-future:32x1:wan:labels
	wavefront-128k:9x1:testbed:labels wavefront-128k:9x1:wan:labels
	wavefront-128k:32x1:testbed:labels wavefront-128k:32x1:wan:labels
	stencil-128k:9x1:testbed:labels stencil-128k:9x1:wan:labels
	stencil-128k:32x1:testbed:labels stencil-128k:32x1:wan:labels
	shuffle-pick:9x1:testbed:labels shuffle-pick:9x1:wan:labels
	shuffle-pick:32x1:testbed:labels shuffle-pick:32x1:wan:labels
	lu:6x1:wan:labels lu:9x1:wan:labels butterfly:6x1:wan:labels butterfly:9x1:wan:labels
	merge-tree:6x1:wan:labels merge-tree:9x1:wan:labels long-calls:6x1:wan:labels long-calls:9x1:wan:labels
	inference:6x1:wan:labels inference:9x1:wan:labels
	ray-file:32x1:wan:labels video-one-home:9x1:wan:labels video-two-homes:9x1:wan:labels video-limited:9x1:wan:labels`

// programs holds the cases that need more than one job on the first node. Each file of programs adds its own.
var programs = map[string]program{}

// TestBenchmark prints the figures of the selected cases. It fails only if a result is wrong.
func TestBenchmark(t *testing.T) {
	steady.OnRequest(t, *flagCases != "", "make stealing")
	cases := *flagCases
	if cases == "all" {
		cases = allCases
	}
	fmt.Printf("Medians of %d runs\n%-36s %7s %-19s %8s %7s %7s\n", *flagRounds, "case", "seconds", "efficiency", "repeated", "rack MB", "zone MB")
	for name := range strings.FieldsSeq(cases) {
		measure(t, name)
	}
}

// measure runs one case, and prints its line of the table.
func measure(t *testing.T, name string) {
	var workload, linkSet, setup string
	var s shape
	_, err := fmt.Sscanf(strings.ReplaceAll(name, ":", " "), "%s %dx%d %s %s", &workload, &s.nodes, &s.cores, &linkSet, &setup)
	links, hasLinks := linkSets[linkSet]
	isKnown := (workloads[workload] != nil || programs[workload] != nil) && hasLinks && slices.Contains([]string{labelled, unlabelled, flat}, setup)
	if err != nil || !isKnown || min(s.nodes, s.cores, *flagRounds, *flagScale) < 1 {
		t.Fatalf("cannot run the case %s; combine the parts of these cases:%s", name, allCases)
	}
	p := programs[workload]
	if p == nil {
		p = workloads[workload](s.nodes * s.cores * *flagScale).program
	}
	var efficiency, seconds, repeated, rackMB, zoneMB []float64
	for round := range *flagRounds {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, s, links, setup)
			c.round = round
			if *flagWarm {
				c.runProgram(t, p)
			}
			time.Sleep(time.Duration(round) * 379 * time.Millisecond) // rounds begin at different phases of periodic timers
			r := c.runProgram(t, p)
			efficiency = append(efficiency, r.efficiency)
			seconds, repeated = append(seconds, r.seconds), append(repeated, r.repeated)
			rackMB, zoneMB = append(rackMB, r.rackMB), append(zoneMB, r.zoneMB)
		})
	}
	fmt.Printf("%-36s %7.2f %.3f [%.2f..%.2f] %7.1f %% %7.1f %7.1f\n", name, median(seconds),
		median(efficiency), slices.Min(efficiency), slices.Max(efficiency), 100*median(repeated), median(rackMB), median(zoneMB))
}

func median(values []float64) float64 {
	slices.Sort(values)
	return (values[len(values)/2] + values[(len(values)-1)/2]) / 2
}

// bound returns a time that no scheduler can beat. It ignores latency, so it cannot quite be reached.
func (j job) bound(s shape, links [3]link) time.Duration {
	var cores [3]float64 // by their distance from the first node
	for i := range s.nodes {
		cores[s.distance(0, i)] += float64(s.cores)
	}
	for d := inZone; d <= acrossZones && j.bytes > 0; d++ { // a link feeds only so many cores
		cores[d] = min(cores[d], links[d].bytesPerSecond()*j.work.Seconds()/float64(j.bytes))
	}
	return max(j.span, time.Duration(float64(j.work)/(cores[inRack]+cores[inZone]+cores[acrossZones])))
}
