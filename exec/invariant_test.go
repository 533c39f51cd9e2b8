package exec

import (
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// TestIdleEngineUsesNothing: in an hour without work no goroutine of the engine runs, and the watchdog does not tick.
func TestIdleEngineUsesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ticks := 0
		e, err := New(Config{Workers: 8, load: func() (time.Duration, int, bool) { ticks++; return 0, 0, false }})
		if err != nil {
			t.Fatal(err)
		}
		j := open(t, e, JobConfig{})
		bag := NewBag(j, func(*Ctx, int) { time.Sleep(time.Millisecond) })
		submitRange(t.Context(), bag, 0, 1000)
		j.Close()
		j.Wait(t.Context())
		time.Sleep(time.Second)
		before, events := ticks, e.announcements.Load()
		if before == 0 {
			t.Error("the watchdog did not look while the engine was busy")
		}
		time.Sleep(time.Hour)
		if ticks != before || e.announcements.Load() != events {
			t.Errorf("the watchdog looked %d times in an idle hour", ticks-before)
		}
		e.mu.Lock()
		if e.parkingLot.Idle() != 8 || !e.asleep {
			t.Errorf("%d of 8 workers sleep, watchdog asleep: %v", e.parkingLot.Idle(), e.asleep)
		}
		e.mu.Unlock()
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestQueuedWorkAndIdleWorkerImplySearcher: whenever all goroutines block in virtual time, no worker sleeps
// beside work that it could do.
func TestQueuedWorkAndIdleWorkerImplySearcher(t *testing.T) {
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 7))
			e, err := New(Config{Workers: 1 + rng.IntN(6), load: func() (time.Duration, int, bool) { return 0, 0, false }})
			if err != nil {
				t.Fatal(err)
			}
			for range 1 + rng.IntN(4) {
				j := open(t, e, JobConfig{MaxWorkers: rng.IntN(4), Nice: rng.IntN(40) - 20})
				bag := NewBag(j, func(c *Ctx, i int) {
					time.Sleep(time.Duration(i%7) * time.Millisecond)
					if i%5 == 0 {
						napping.Spawn(c, 3).Join(c)
					}
				})
				go func() {
					for i := range 200 {
						if bag.Submit(context.Background(), i) != nil {
							return
						}
						if i%17 == 0 {
							time.Sleep(time.Duration(i) * 100 * time.Microsecond)
						}
					}
					j.Close()
				}()
			}
			for range 300 {
				time.Sleep(time.Duration(rng.IntN(2_000_000)))
				synctest.Wait()
				e.mu.Lock()
				if err := e.checkInvariants(); err != nil {
					t.Errorf("seed %d: %v", seed, err)
				}
				if e.hasStrandedWork() {
					t.Errorf("seed %d: %v", seed, errStrandedWork)
				}
				e.mu.Unlock()
			}
			if err := e.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}

// napping spawns a binary tree with leaves that sleep.
var napping *Fn[int, int]

func init() {
	napping = Define(func(c *Ctx, n int) int {
		if n == 0 {
			time.Sleep(300 * time.Microsecond)
			return 1
		}
		a := napping.Spawn(c, n-1)
		b := napping.Spawn(c, n-1)
		return a.Join(c) + b.Join(c) // oldest first: the expensive order
	})
}

// TestFairLockIsFreeWhileTasksRun: a task can call every function that takes the fair lock.
func TestFairLockIsFreeWhileTasksRun(t *testing.T) {
	e := newEngine(t, Config{Workers: 2})
	j := open(t, e, JobConfig{})
	bag := NewBag(j, func(c *Ctx, i int) {
		if !e.mu.TryLock() {
			e.mu.Lock() // held by another worker for a moment
		}
		e.mu.Unlock()
		j.Stats()
		e.Workers()
	})
	submitRange(t.Context(), bag, 0, 1000)
	if err := finish(t, j); err != nil {
		t.Fatal(err)
	}
}

// TestAtMostThreeResumedStacksInARow: stacks that a worker makes ready itself do not starve others.
func TestAtMostThreeResumedStacksInARow(t *testing.T) {
	c := &Ctx{e: &Engine{}, w: &worker{}}
	j := &Job{e: c.e}
	j.inbox.init(10)
	j.presence.Mark(inboxPlace) // as if announced
	c.w.job = j
	for i := range maxDirectResumes + 2 {
		s := &Ctx{}
		s.job.Store(j)
		c.w.nextStack = nil
		c.makeReady(s)
		if direct := c.w.nextStack == s; direct != (i < maxDirectResumes) {
			t.Errorf("stack %d went on directly: %v", i, direct)
		}
	}
	if n := j.inbox.readyStacks.len(); n != 2 {
		t.Errorf("%d stacks are queued, want 2", n)
	}
}

func TestResizeFollowsWhileRunning(t *testing.T) {
	virtual(t, Config{Workers: 2}, func(t *testing.T, e *Engine) {
		j := open(t, e, JobConfig{})
		saturate(t, j, time.Millisecond)
		for _, n := range []int{8, 1, 5, 16, 3} {
			if err := e.Resize(n); err != nil {
				t.Fatal(err)
			}
			time.Sleep(20 * time.Millisecond)
			before := service(j)[0]
			time.Sleep(time.Second)
			got := service(j)[0] - before
			if want := time.Duration(n) * time.Second; got != want {
				t.Errorf("with %d workers the job had %v of slot time in a second", n, got)
			}
		}
		for _, n := range []int{0, -1, MaxWorkers + 1} {
			if err := e.Resize(n); err == nil {
				t.Errorf("Resize(%d) was accepted", n)
			}
		}
	})
}

func workersOf(e *Engine) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.workers)
}

// TestWatchdogSleepsWithTheWorkers: it does not run even if an invariant is broken.
func TestWatchdogSleepsWithTheWorkers(t *testing.T) {
	virtual(t, Config{Workers: 2}, func(t *testing.T, e *Engine) {
		j := open(t, e, JobConfig{})
		NewBag(j, func(*Ctx, int) { time.Sleep(50 * time.Millisecond) }).Submit(t.Context(), 0)
		time.Sleep(time.Second)
		e.mu.Lock()
		e.workers[0].searching = true
		e.mu.Unlock()
		time.Sleep(time.Hour)
		e.mu.Lock()
		if e.violationLogged {
			t.Error("the watchdog looked in an idle hour")
		}
		e.workers[0].searching = false
		e.mu.Unlock()
	})
}
