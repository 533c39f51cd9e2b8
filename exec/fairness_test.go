package exec

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/exec/fair"
)

// Fairness is tested on the real engine with a virtual clock: inside a synctest bubble a task that sleeps takes
// exactly its time, and 16 workers need no 16 cores.

const bubbleWorkers = 16

// virtual runs f in a bubble with an engine of bubbleWorkers.
func virtual(t *testing.T, c Config, f func(t *testing.T, e *Engine)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		if c.Workers == 0 {
			c.Workers = bubbleWorkers
		}
		c.load = func() (time.Duration, int, bool) { return 0, 0, false }
		e, err := New(c)
		if err != nil {
			t.Fatal(err)
		}
		f(t, e)
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
}

// saturate gives j more tasks of one length than it can ever run.
func saturate(t *testing.T, j *Job, length time.Duration) {
	t.Helper()
	bag := NewBag(j, func(*Ctx, int) { time.Sleep(length) })
	if err := submitRange(context.Background(), bag, 0, 1<<40); err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, e *Engine, c JobConfig) *Job {
	t.Helper()
	j, err := e.NewJob(c)
	if err != nil {
		t.Fatal(err)
	}
	return j
}

// service returns the slot time of jobs, with what running turns have used.
func service(jobs ...*Job) []time.Duration {
	out := make([]time.Duration, len(jobs))
	for i, j := range jobs {
		out[i] = j.Stats().Service
	}
	return out
}

// jain returns Jain's index of service ÷ weight.
func jain(service []time.Duration, weights []float64) float64 {
	var sum, squares float64
	for i, s := range service {
		x := float64(s) / weights[i]
		sum += x
		squares += x * x
	}
	return sum * sum / (float64(len(service)) * squares)
}

func minus(a, b []time.Duration) []time.Duration {
	out := make([]time.Duration, len(a))
	for i := range a {
		out[i] = a[i] - b[i]
	}
	return out
}

// shares runs the jobs for a while. It fails if in any window of a second Jain's index of service by weight is
// below least, or if a job ever lags by more than bound (0: not checked).
func shares(t *testing.T, jobs []*Job, weights []float64, seconds int, least float64, bound time.Duration) {
	t.Helper()
	sum := 0.0
	for _, w := range weights {
		sum += w
	}
	worst := time.Duration(0)
	begin := service(jobs...)
	for sec := range seconds {
		before := service(jobs...)
		for range 200 {
			time.Sleep(5 * time.Millisecond)
			got := minus(service(jobs...), begin)
			total := time.Duration(0)
			for _, s := range got {
				total += s
			}
			for i, s := range got {
				lag := time.Duration(float64(total)*weights[i]/sum) - s
				worst = max(worst, lag.Abs())
			}
		}
		got := minus(service(jobs...), before)
		if x := jain(got, weights); x < least {
			t.Errorf("second %d: Jain's index is %.5f, less than %v: %v for weights %v", sec, x, least, got, weights)
		}
	}
	t.Logf("worst lag %v", worst)
	if bound > 0 && worst > bound {
		t.Errorf("a job was %v away from its share, more than %v", worst, bound)
	}
}

// TestLongTasksPayForTheirLength checks that a job is charged for the length of its tasks, so that long tasks gain it
// no larger share.
func TestLongTasksPayForTheirLength(t *testing.T) {
	virtual(t, Config{}, func(t *testing.T, e *Engine) {
		jobs := []*Job{open(t, e, JobConfig{Name: "long"}), open(t, e, JobConfig{Name: "short"})}
		saturate(t, jobs[0], 20*time.Millisecond)
		saturate(t, jobs[1], 100*time.Microsecond)
		time.Sleep(time.Second)
		// A task of 20 ms cannot be cut, so the bound is one per worker.
		shares(t, jobs, []float64{1, 1}, 4, 0.999, bubbleWorkers*20*time.Millisecond)
	})
}

// endless splits without end: every level spawns one half and runs the other.
var endless *Fn[int, int]

func init() {
	endless = Define(func(c *Ctx, depth int) int {
		if c.Job().cancelled() {
			return 0
		}
		if depth == 0 {
			time.Sleep(150 * time.Microsecond)
			return 1
		}
		a := endless.Spawn(c, depth-1)
		b := endless.Spawn(c, depth-1)
		return b.Join(c) + a.Join(c)
	})
}

// TestRepeatedForkJoinHasItsShare: a fork-join can be interrupted at every spawn and join, so its length is not
// paid ahead.
func TestRepeatedForkJoinHasItsShare(t *testing.T) {
	virtual(t, Config{}, func(t *testing.T, e *Engine) {
		tree, bag := open(t, e, JobConfig{Name: "tree"}), open(t, e, JobConfig{Name: "bag"})
		saturate(t, bag, time.Millisecond)
		go func() {
			for {
				if _, err := napping.Call(context.Background(), tree, 12); err != nil {
					return
				}
			}
		}()
		time.Sleep(time.Second)
		shares(t, []*Job{tree, bag}, []float64{1, 1}, 2, 0.98, 0)
	})
}

// TestBlockedTimeIsNotPaidAhead: the time in which a task holds no core is not paid ahead either.
func TestBlockedTimeIsNotPaidAhead(t *testing.T) {
	virtual(t, Config{Workers: 4}, func(t *testing.T, e *Engine) {
		waits, bag := open(t, e, JobConfig{Name: "waits"}), open(t, e, JobConfig{Name: "bag"})
		saturate(t, bag, time.Millisecond)
		b := NewBag(waits, func(c *Ctx, _ int) {
			c.Block(func() { time.Sleep(100 * time.Millisecond) })
			time.Sleep(time.Millisecond)
		})
		if err := submitRange(t.Context(), b, 0, 1000); err != nil { // 1 s of work
			t.Fatal(err)
		}
		time.Sleep(500 * time.Millisecond)
		if got := service(waits)[0]; got < 780*time.Millisecond {
			t.Errorf("a job that is owed half of 4 cores had %v in 500 ms", got)
		}
	})
}

// TestOverrunsAreChargedAsTheyHappen, not when the task ends.
func TestOverrunsAreChargedAsTheyHappen(t *testing.T) {
	virtual(t, Config{Workers: 2}, func(t *testing.T, e *Engine) {
		long := open(t, e, JobConfig{Tenant: "a", MaxWorkers: 1})
		quick, rival := open(t, e, JobConfig{Tenant: "a"}), open(t, e, JobConfig{Tenant: "b"})
		saturate(t, long, 500*time.Millisecond)
		time.Sleep(time.Millisecond) // until it has a worker
		saturate(t, quick, time.Millisecond)
		saturate(t, rival, time.Millisecond)
		time.Sleep(250 * time.Millisecond)
		if got := service(rival)[0]; got < 200*time.Millisecond {
			t.Errorf("the other tenant had %v of 250 ms on the core that a long task does not hold", got)
		}
	})
}

// TestTasksThatRunForMonthsStillPay: virtual time does not overflow.
func TestTasksThatRunForMonthsStillPay(t *testing.T) {
	q := fair.NewQueue(DefaultSlice)
	for range 2 {
		q.Root().NewJob(1024, 1).SetWant(true)
	}
	turn, _ := q.Take()
	long := turn.Job
	q.Settle(turn, 150*24*time.Hour)
	for range 1000 {
		if turn, _ = q.Take(); turn.Job == long {
			t.Fatal("a job that has run for 150 days comes first again")
		}
		q.Settle(turn, time.Second)
	}
}
