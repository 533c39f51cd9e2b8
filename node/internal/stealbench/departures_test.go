//go:build system

package stealbench

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/node"
)

// A survey is the argument of a parent whose children all have one argument.
type survey struct {
	Children int
	Each     time.Duration
	IsImpure bool
	Varies   bool // each attempt at the parent gives its children another argument
}

var (
	samplesDrawn, surveysBegun, samplesRunning atomic.Int64
	surveyNode                                 atomic.Pointer[node.Node]
)

// drawSample returns a number that no other execution returns.
func drawSample(ctx context.Context, length time.Duration) (int64, error) {
	samplesRunning.Add(1)
	defer samplesRunning.Add(-1)
	sample := samplesDrawn.Add(1)
	select {
	case <-time.After(length):
	case <-ctx.Done():
		sample = 0 // a partial result, which must not be saved
	}
	return sample, nil
}

var (
	pureSample   = node.Define("test.pure-sample", drawSample, node.Pure())
	impureSample = node.Define("test.sample", drawSample)
	takeSurvey   = node.Define("test.survey", func(ctx context.Context, s survey) ([]int64, error) {
		surveyNode.Store(node.Here(ctx))
		sample, attempt := pureSample, surveysBegun.Add(1)
		if s.IsImpure {
			sample = impureSample
		}
		if s.Varies {
			s.Each += time.Duration(attempt)
		}
		return sample.MapSlice(ctx, nil, slices.Repeat([]time.Duration{s.Each}, s.Children))
	})
)

// startSurvey starts a survey on a peer of the first node, and makes that peer depart after ten seconds.
func startSurvey(ctx context.Context, c *cluster, s survey, depart func(*cluster, int)) *node.Future[[]int64] {
	samplesDrawn.Store(0)
	surveysBegun.Store(0)
	result := takeSurvey.Go(ctx, c.nodes[0], s, node.Avoid("n0"))
	time.Sleep(10 * time.Second)
	depart(c, slices.Index(c.nodes, surveyNode.Load()))
	return result
}

// TestPureResultsOutliveTheirParentsNode also checks that children with equal arguments keep distinct results.
func TestPureResultsOutliveTheirParentsNode(t *testing.T) {
	drain, crash := (*cluster).drain, (*cluster).crash
	for name, test := range map[string]struct {
		survey
		depart      func(*cluster, int)
		least, most int // the children that may run again
	}{
		"finished, drain":  {survey{Children: 40, Each: 2 * time.Second}, drain, 0, 1},
		"finished, crash":  {survey{Children: 40, Each: 2 * time.Second}, crash, 4, 6},
		"running, drain":   {survey{Children: 4, Each: 40 * time.Second}, drain, 1, 1},
		"running, crash":   {survey{Children: 4, Each: 40 * time.Second}, crash, 1, 1},
		"impure":           {survey{Children: 40, Each: 2 * time.Second, IsImpure: true}, drain, 20, 40},
		"another argument": {survey{Children: 40, Each: 2 * time.Second, Varies: true}, drain, 20, 40},
	} {
		inCluster(t, name, 4, func(t *testing.T, c *cluster) {
			samples, err := startSurvey(limited(t), c, test.survey, test.depart).Wait(limited(t))
			slices.Sort(samples)
			if err != nil || samples[0] == 0 || len(slices.Compact(slices.Clone(samples))) != test.Children {
				t.Fatalf("the samples are %v, %v", samples, err)
			}
			repeated := int(samplesDrawn.Load()) - test.Children
			if repeated < test.least || repeated > test.most || surveysBegun.Load() < 2 {
				t.Errorf("%d attempts have repeated %d children, want %d to %d", surveysBegun.Load(), repeated, test.least, test.most)
			}
		})
	}
}

// TestOrphansEndWithTheirJob matters because no lease stops an orphan.
func TestOrphansEndWithTheirJob(t *testing.T) {
	for _, isHomeLost := range []bool{false, true} {
		inCluster(t, fmt.Sprint("home lost ", isHomeLost), 4, func(t *testing.T, c *cluster) {
			result := startSurvey(t.Context(), c, survey{Children: 4, Each: time.Hour}, (*cluster).drain)
			time.Sleep(15 * time.Second)
			if isHomeLost {
				c.crash(0)
				time.Sleep(3 * time.Minute)
			}
			result.Cancel(nil)
			time.Sleep(3 * time.Second)
			if n := samplesRunning.Load(); n != 0 {
				t.Errorf("%d calls are still running", n)
			}
		})
	}
}

// TestARecursionRepeatsLittleWhenNodesDrain drains two nodes at once, which have stolen from each other.
func TestARecursionRepeatsLittleWhenNodesDrain(t *testing.T) {
	inCluster(t, "two of five", 5, func(t *testing.T, c *cluster) {
		r := c.runProgram(t, changing(asRecursion, func(c *cluster) int { c.drain(1); c.drain(3); return -2 }))
		if r.repeated > 0.03 {
			t.Errorf("%.0f %% of the work was repeated", 100*r.repeated)
		}
	})
}
