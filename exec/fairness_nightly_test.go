//go:build system && nightly

package exec

import (
	"fmt"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// TestFourSaturatedJobsShareByWeight checks that four saturated jobs of weights 8:4:2:1 on 16 workers share by weight
// in every second, with a Jain's index of at least 0.999. No job is ever further than (workers + 2) slices from its
// share.
func TestFourSaturatedJobsShareByWeight(t *testing.T) {
	for _, length := range []time.Duration{50 * time.Microsecond, 300 * time.Microsecond, 1900 * time.Microsecond} {
		virtual(t, Config{}, func(t *testing.T, e *Engine) {
			weights := []float64{8, 4, 2, 1}
			var jobs []*Job
			for i, w := range weights {
				j := openWeight(t, e, JobConfig{Name: fmt.Sprint(i)}, int64(w*128))
				jobs = append(jobs, j)
				saturate(t, j, length)
			}
			bound := time.Duration(bubbleWorkers+2) * DefaultSlice
			shares(t, jobs, weights, 3, 0.999, bound)
		})
	}
}

// TestJobThatComesAndGoesNeitherGainsNorStarves checks that a job which is absent from time to time gets its share
// while it is present, and no more.
func TestJobThatComesAndGoesNeitherGainsNorStarves(t *testing.T) {
	times := []time.Duration{3 * time.Millisecond, 40 * time.Millisecond, 700 * time.Millisecond}
	if testing.Short() {
		times = times[:1] // each takes the race detector a quarter of a minute, in the same code
	}
	for _, on := range times {
		virtual(t, Config{}, func(t *testing.T, e *Engine) {
			steady := []*Job{open(t, e, JobConfig{}), open(t, e, JobConfig{})}
			for _, j := range steady {
				saturate(t, j, 200*time.Microsecond)
			}
			guest := open(t, e, JobConfig{Name: "guest"})
			bag := NewBag(guest, func(*Ctx, int) { time.Sleep(200 * time.Microsecond) })
			time.Sleep(time.Second)
			// Its fair share while it is there is a third of 16 workers.
			fair, got, others := time.Duration(0), time.Duration(0), time.Duration(0)
			for range int(4 * time.Second / on) {
				before, otherBefore := service(guest)[0], service(steady[0])[0]
				tasks := int(on * bubbleWorkers / 3 / (200 * time.Microsecond))
				start := time.Now()
				if err := submitRange(t.Context(), bag, 0, tasks); err != nil {
					t.Fatal(err)
				}
				synctestDrain(t, guest)
				took := time.Since(start)
				fair += took * bubbleWorkers / 3
				got += service(guest)[0] - before
				others += service(steady[0])[0] - otherBefore
				time.Sleep(on)
			}
			t.Logf("on for %v at a time: share while there %.3f of its fair share", on, float64(got)/float64(fair))
			if r := float64(got) / float64(fair); r < 0.8 || r > 1.25 {
				t.Errorf("a job that is there for %v at a time got %.2f of its fair share", on, r)
			}
		})
	}
}

// synctestDrain waits until j has no tasks left.
func synctestDrain(t *testing.T, j *Job) {
	t.Helper()
	for start := time.Now(); j.Stats().Queued != 0 || j.runningUnits.Load() != 0; time.Sleep(100 * time.Microsecond) {
		if time.Since(start) > steady.Patience { // steady.Until polls too coarsely for a test that measures virtual time
			steady.GiveUp(t, fmt.Sprintf("the job has no tasks left: %+v", j.Stats()))
		}
	}
}

// TestNarrowJobTakesNothingBeyondItsShare checks that a job which can use 2 of 16 cores gets those 2, and takes nothing
// else from the other jobs.
func TestNarrowJobTakesNothingBeyondItsShare(t *testing.T) {
	virtual(t, Config{}, func(t *testing.T, e *Engine) {
		narrow := openWeight(t, e, JobConfig{Name: "narrow", MaxWorkers: 2}, 102400)
		wide := []*Job{open(t, e, JobConfig{}), open(t, e, JobConfig{})}
		for _, j := range append(wide, narrow) {
			saturate(t, j, 300*time.Microsecond)
		}
		time.Sleep(100 * time.Millisecond)
		before := service(narrow)[0]
		start := time.Now()
		shares(t, wide, []float64{1, 1}, 3, 0.9999, 18*DefaultSlice)
		got := service(narrow)[0] - before
		if r := float64(got) / float64(2*time.Since(start)); r < 0.99 || r > 1.001 {
			t.Errorf("the job that can use 2 workers and is entitled to them had %.4f of their time", r)
		}
	})
}

// TestTenantsShareBeforeTheirJobs checks that a tenant with 100 jobs gets no more than a tenant with one.
func TestTenantsShareBeforeTheirJobs(t *testing.T) {
	virtual(t, Config{}, func(t *testing.T, e *Engine) {
		one := open(t, e, JobConfig{Tenant: "one"})
		saturate(t, one, 200*time.Microsecond)
		var many []*Job
		for range 100 {
			j := open(t, e, JobConfig{Tenant: "many"})
			saturate(t, j, 200*time.Microsecond)
			many = append(many, j)
		}
		time.Sleep(500 * time.Millisecond)
		b1, b2 := service(one)[0], service(many...)
		time.Sleep(2 * time.Second)
		got1, got2 := service(one)[0]-b1, minus(service(many...), b2)
		sum := time.Duration(0)
		even := make([]float64, len(got2))
		for i, s := range got2 {
			sum += s
			even[i] = 1
		}
		if x := jain([]time.Duration{got1, sum}, []float64{1, 1}); x < 0.9999 {
			t.Errorf("tenants with 1 and 100 jobs got %v and %v: Jain's index %.5f", got1, sum, x)
		}
		if x := jain(got2, even); x < 0.999 {
			t.Errorf("the jobs of one tenant: Jain's index %.5f", x)
		}
	})
}

// TestNice19StillMoves checks that a job with nice 19 still advances beside jobs of higher priority.
func TestNice19StillMoves(t *testing.T) {
	virtual(t, Config{}, func(t *testing.T, e *Engine) {
		for range 3 {
			saturate(t, open(t, e, JobConfig{Nice: -10}), time.Millisecond)
		}
		least := open(t, e, JobConfig{Nice: 19})
		saturate(t, least, time.Millisecond)
		time.Sleep(time.Second)
		before := service(least)[0]
		time.Sleep(20 * time.Second)
		got := service(least)[0] - before
		want := 20 * time.Second * bubbleWorkers * 15 / (3*9548 + 15)
		t.Logf("nice 19 had %v of %v", got, want)
		if got < want/2 || got > want*2 {
			t.Errorf("a nice-19 job beside three of nice -10 had %v in 20 s; its share is %v", got, want)
		}
	})
}

// TestEndlessForkJoinAndBagShareByWeight checks that an endless fork-join and a bag of independent tasks share the
// workers by weight.
func TestEndlessForkJoinAndBagShareByWeight(t *testing.T) {
	for _, weights := range [][]float64{{1, 1}, {3, 1}, {1, 4}} {
		virtual(t, Config{}, func(t *testing.T, e *Engine) {
			tree := openWeight(t, e, JobConfig{Name: "tree"}, int64(weights[0]*1024))
			bag := openWeight(t, e, JobConfig{Name: "bag"}, int64(weights[1]*1024))
			go endless.Call(t.Context(), tree, 40)
			saturate(t, bag, 200*time.Microsecond)
			time.Sleep(time.Second)
			shares(t, []*Job{tree, bag}, weights, 3, 0.999, 18*DefaultSlice)
			tree.Cancel(nil)
		})
	}
}

func openWeight(t *testing.T, e *Engine, c JobConfig, weight int64) *Job {
	t.Helper()
	c.weight = weight
	return open(t, e, c)
}
