package exec

import (
	"bytes"
	"context"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestWideTasksHoldWhatTheyAsk(t *testing.T) {
	const workers = 4
	var said bytes.Buffer
	e := newEngine(t, Config{Workers: workers, Log: slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelDebug}))})
	var cores, worst atomic.Int64
	var jobs []*Job
	for _, n := range []int{3, 4, 2, 1} {
		j := open(t, e, JobConfig{})
		bag := NewBag(j, func(*Ctx, int) {
			held := cores.Add(int64(n))
			for w := worst.Load(); held > w && !worst.CompareAndSwap(w, held); w = worst.Load() {
			}
			spin(12)
			cores.Add(-int64(n))
		})
		bag.SetCores(n)
		submitRange(t.Context(), bag, 0, 100)
		for i := range 100 {
			bag.Submit(t.Context(), i)
		}
		jobs = append(jobs, j)
	}
	for i, j := range jobs {
		if err := finish(t, j); err != nil {
			t.Error(err)
		}
		if ran := j.Stats().Ran; ran != 200 {
			t.Errorf("job %d ran %d tasks of 200", i, ran)
		}
	}
	e.Close()
	// On a machine that gives this process little CPU time, the watchdog takes its tasks for blocked ones.
	substituted := strings.Contains(said.String(), "tasks are blocking outside Block")
	if worst.Load() > workers && !substituted {
		t.Errorf("up to %d of %d cores were held", worst.Load(), workers)
	}
	t.Logf("up to %d cores held", worst.Load())
}

// spin burns some time, more than twice as much for n+1.
func spin(n int) {
	if n >= 2 {
		spin(n - 1)
		spin(n - 2)
	}
}

// TestTaskThatHoldsCoresMayBlock: the task continues although its job has stalled meanwhile.
func TestTaskThatHoldsCoresMayBlock(t *testing.T) {
	e := unaided(t, Config{Workers: 3})
	j := open(t, e, JobConfig{})
	bag := NewBag(j, func(c *Ctx, i int) {
		c.Block(func() { time.Sleep(time.Millisecond) })
	})
	bag.SetCores(2)
	submitRange(t.Context(), bag, 0, 20)
	end(t, j, nil)
}

// TestStalledJobStillForksAndJoins: a job that waits for cores continues the tasks that it has begun.
func TestStalledJobStillForksAndJoins(t *testing.T) {
	e := unaided(t, Config{Workers: 3, Slice: 100 * time.Microsecond})
	for range 2 {
		j := open(t, e, JobConfig{})
		bag := NewBag(j, func(c *Ctx, i int) { fibBody(c, 18) })
		bag.SetCores(2)
		submitRange(t.Context(), bag, 0, 10)
		defer end(t, j, nil)
	}
}

// TestWideTasksSpawnJoinBlockAndDoNotDeadlock: the stack of a wide task gets a worker despite the task's own
// reservation, and those of others. Two wide tasks therefore cannot deadlock.
func TestWideTasksSpawnJoinBlockAndDoNotDeadlock(t *testing.T) {
	e := unaided(t, Config{Workers: 4, Slice: 50 * time.Microsecond})
	for _, n := range []int{3, 4, 2, 1} {
		j := open(t, e, JobConfig{})
		bag := NewBag(j, func(c *Ctx, i int) {
			fibBody(c, 14)
			c.Block(runtime.Gosched)
			a := fib.Spawn(c, 10)
			fib.Spawn(c, 10) // not joined
			fibBody(c, 10)
			a.Join(c)
		})
		bag.SetCores(n)
		submitRange(t.Context(), bag, 0, 50)
		defer end(t, j, nil)
	}
}

// TestResizeUnderWideTasks: the engine shrinks below the number of workers that a running task holds.
func TestResizeUnderWideTasks(t *testing.T) {
	e := unaided(t, Config{Workers: 4, Slice: 50 * time.Microsecond})
	j := open(t, e, JobConfig{})
	began := make(chan struct{}, 100)
	bag := NewBag(j, func(c *Ctx, i int) {
		began <- struct{}{}
		for range 20 {
			fibBody(c, 14)
			c.Block(runtime.Gosched)
		}
	})
	bag.SetCores(4)
	submitRange(t.Context(), bag, 0, 12)
	for i, n := range []int{2, 1, 4, 3, 1, 6} {
		soon(t, e, func() { <-began })
		if err := e.Resize(n); err != nil {
			t.Fatal(i, err)
		}
	}
	end(t, j, nil)
	quiet(t, e)
}

// TestGoexitGivesBackWhatTheTaskHeld: its donors are free again.
func TestGoexitGivesBackWhatTheTaskHeld(t *testing.T) {
	for _, n := range []int{3, 2, 1} {
		e := unaided(t, Config{Workers: 3})
		j := open(t, e, JobConfig{})
		bag := NewBag(j, func(c *Ctx, i int) {
			switch i % 3 {
			case 0:
				runtime.Goexit()
			case 1:
				c.Block(runtime.Goexit)
			}
			goexits.Spawn(c, 0).Join(c)
		})
		bag.SetCores(n)
		submitRange(t.Context(), bag, 0, 30)
		end(t, j, ErrGoexit)
		if s := j.Stats(); s.Failed != 30 {
			t.Errorf("%d cores: %+v", n, s)
		}
		quiet(t, e)
	}
}

// TestNeedsHoldForTasksThatTasksSubmit: running at once must not bypass admission.
func TestNeedsHoldForTasksThatTasksSubmit(t *testing.T) {
	e := unaided(t, Config{Workers: 3})
	j := open(t, e, JobConfig{MaxQueued: 1})
	var held, worst, ran atomic.Int64
	var bag *Bag[int]
	bag = NewBag(j, func(c *Ctx, i int) {
		worst.Store(max(worst.Load(), held.Add(2)))
		if i < 5 {
			for k := range 4 {
				if err := bag.Submit(c.Context(), 10+k); err != nil {
					t.Error(err)
				}
			}
		}
		ran.Add(1)
		held.Add(-2)
	})
	bag.SetCores(2)
	submitRange(t.Context(), bag, 0, 5)
	end(t, j, nil)
	if worst.Load() > 3 || ran.Load() != 25 {
		t.Errorf("%d tasks ran and held up to %d", ran.Load(), worst.Load())
	}
}

// TestWideTaskPaysForAllItsCores, for as long as it holds them, and for no others.
func TestWideTaskPaysForAllItsCores(t *testing.T) {
	virtual(t, Config{Workers: 4}, func(t *testing.T, e *Engine) {
		j, other := open(t, e, JobConfig{}), open(t, e, JobConfig{Name: "other"})
		b := NewBag(j, func(c *Ctx, _ int) {
			time.Sleep(100 * time.Millisecond)
			c.Block(func() { time.Sleep(100 * time.Millisecond) })
		})
		b.SetCores(3)
		saturate(t, other, time.Millisecond)
		time.Sleep(10 * time.Millisecond)
		b.Submit(t.Context(), 0)
		j.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := j.Wait(ctx); err != nil {
			t.Fatalf("a wide task does not go on beside an endless rival: %v", err)
		}
		time.Sleep(10 * time.Millisecond)
		if got, want := service(j)[0], 500*time.Millisecond; got < want || got > want+10*time.Millisecond {
			t.Errorf("3 cores for 100 ms and 2 for another 100 ms cost %v", got)
		}
	})
}
