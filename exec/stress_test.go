package exec

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// Each test here came from an attempt to break the engine. None may hang: soon fails it with the state of the
// engine instead.

// patience bounds an operation that should take milliseconds, on a busy machine under the race detector. Those of tasks that nest without end copy gigabytes of stack.
const patience = time.Minute

// soon runs f, and fails the test with the state of the engine if f does not return.
func soon(t *testing.T, e *Engine, f func()) {
	t.Helper()
	over := make(chan struct{})
	go func() { defer close(over); f() }()
	select {
	case <-over:
	case <-time.After(patience):
		state := "the fair lock is held"
		if e.mu.TryLock() {
			e.mu.Unlock()
			state = e.describe()
		}
		debug.SetTraceback("all")
		go panic("hangs:\n" + state) // in a goroutine of its own: t.Cleanup would hang as well
		select {}
	}
}

// unaided returns an engine without substitute workers, which would hide deadlocks.
func unaided(t *testing.T, c Config) *Engine {
	t.Helper()
	c.load = func() (time.Duration, int, bool) { return 0, 0, false }
	return newEngine(t, c)
}

// end closes j, waits for its end, and checks that the error is want.
func end(t *testing.T, j *Job, want error) {
	t.Helper()
	j.Close()
	soon(t, j.e, func() { <-j.Done() })
	if err := j.Wait(t.Context()); !errors.Is(err, want) {
		t.Errorf("the job ended with %v, want %v", err, want)
	}
}

// spins keeps the worker for about d without a chance to end the turn.
func spins(d time.Duration) {
	for start := time.Now(); time.Since(start) < d; {
	}
}

// quiet waits until all workers sleep, and checks that no resource is held and all counters are back to their
// idle values.
func quiet(t *testing.T, e *Engine) {
	t.Helper()
	soon(t, e, func() {
		for {
			e.mu.Lock()
			ok := e.parkingLot.Idle() == e.targetWorkers && len(e.workers) == e.targetWorkers && e.parkingLot.Searching() == 0 && int(e.hungryWorkers.Load()) == e.targetWorkers &&
				e.queue.TurnsOut() == 0 && e.collecting == nil && len(e.stalledJobs) == 0 && e.checkInvariants() == nil
			e.mu.Unlock()
			if ok {
				return
			}
			runtime.Gosched()
		}
	})
}

var goexits = Define(func(c *Ctx, _ int) int { runtime.Goexit(); return 0 })

var counts = Define(func(c *Ctx, n *atomic.Int64) int { n.Add(1); return 0 })

// TestGoexitLosesNoChildren: children of the task and of earlier ones still run.
func TestGoexitLosesNoChildren(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{})
	var ran atomic.Int64
	bag := NewBag(j, func(c *Ctx, i int) {
		for range 3 {
			counts.Spawn(c, &ran)
		}
		if i%2 == 1 {
			runtime.Goexit()
		}
	})
	submitRange(t.Context(), bag, 0, 100)
	end(t, j, ErrGoexit)
	if ran.Load() != 300 {
		t.Errorf("%d of 300 children ran", ran.Load())
	}
}

// TestCancelledJobEndsWithoutClose, as NewJob documents.
func TestCancelledJobEndsWithoutClose(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{})
	j.Cancel(nil)
	soon(t, e, func() { <-j.Done() })
}

func init() {
	chain = Define(func(c *Ctx, a chainArg) int {
		if !a.stop.Load() {
			a.spawned.Add(1)
			chain.Spawn(c, a)
		}
		return 0
	})
}

// TestChaos runs everything at once, and checks that each submitted task has run exactly once, at most once if its
// job was cancelled, and that nothing is left.
func TestChaos(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	for range steady.Rounds(15, 40) {
		e := unaided(t, Config{Workers: 1 + rng.IntN(5), Slice: time.Duration(1 + rng.IntN(200_000))})
		var jobs []*chaosJob
		for i := range 1 + rng.IntN(5) {
			jobs = append(jobs, newChaosJob(t, e, rng, i))
		}
		for range rng.IntN(60) {
			switch k := jobs[rng.IntN(len(jobs))]; rng.IntN(8) {
			case 0:
				k.Cancel(nil)
			case 1:
				e.SetTenant(k.tenant, rng.IntN(40)-20)
			case 2, 3:
				e.Resize(1 + rng.IntN(6))
			default:
				runtime.Gosched()
			}
			e.mu.Lock()
			if err := e.checkInvariants(); err != nil {
				t.Error(err)
			}
			e.mu.Unlock()
		}
		if rng.IntN(4) == 0 {
			soon(t, e, func() { e.Close() })
		}
		for _, k := range jobs {
			k.Close()
			soon(t, e, func() { <-k.Done(); <-k.submitted })
			a, b := k.accepted.Load(), k.ended.Load()
			if b > a || b < a && context.Cause(k.Context()) == errFinished {
				t.Errorf("%d tasks were accepted and %d ran: %+v\n%s", a, b, k.Stats(), e.describe())
			}
		}
		if !e.closed {
			quiet(t, e)
		}
		soon(t, e, func() { e.Close() })
	}
}

// A chaosJob counts what it has accepted and what has ended.
type chaosJob struct {
	*Job
	tenant          string
	accepted, ended atomic.Int64
	submitted       chan struct{}
}

func newChaosJob(t *testing.T, e *Engine, rng *rand.Rand, i int) *chaosJob {
	k := &chaosJob{tenant: []string{"a", "b"}[i%2], submitted: make(chan struct{})}
	k.Job = open(t, e, JobConfig{Tenant: k.tenant, Nice: rng.IntN(40) - 20, MaxWorkers: rng.IntN(4), MaxQueued: 1 + rng.IntN(300)})
	var bag *Bag[int]
	bag = NewBag(k.Job, func(c *Ctx, i int) {
		k.ended.Add(1)
		k.misbehave(c, i, bag)
	})
	bag.SetCores([]int{1, 1, 2, 3}[rng.IntN(4)])
	n, ranges := 50+rng.IntN(500), rng.IntN(2)*rng.IntN(300)
	go func() {
		defer close(k.submitted)
		k.accepted.Add(int64(ranges))
		if submitRange(context.Background(), bag, 0, ranges) != nil {
			k.accepted.Add(-int64(ranges))
		}
		for i := range n {
			k.submit(context.Background(), bag, i)
		}
	}()
	return k
}

func (k *chaosJob) submit(ctx context.Context, bag *Bag[int], i int) {
	k.accepted.Add(1)
	if bag.Submit(ctx, i) != nil {
		k.accepted.Add(-1)
	}
}

// misbehave does what tasks do, and what they should not do.
func (k *chaosJob) misbehave(c *Ctx, i int, bag *Bag[int]) {
	rng := rand.New(rand.NewPCG(uint64(i), 3))
	var ran atomic.Int64
	switch rng.IntN(30) {
	case 0:
		panic("chaos")
	case 1:
		runtime.Goexit()
	case 2:
		c.Block(runtime.Gosched)
	case 3:
		c.Block(func() { panic("blocked chaos") })
	case 4:
		c.Block(runtime.Goexit)
	case 5:
		goexits.Spawn(c, 0).Join(c)
	case 6, 7:
		explode.Spawn(c, 5).Join(c)
	case 8, 9, 10:
		tangle.Spawn(c, tangleArg{uint64(i), 5, &ran}) // not joined
	case 11, 12:
		tangle.Spawn(c, tangleArg{uint64(i), 5, &ran}).Join(c)
	case 13:
		k.submit(c.Context(), bag, 1<<20)
	case 14:
		k.submit(c.Context(), bag, 1<<21)
		k.submit(c.Context(), bag, 1<<22)
	}
}

// TestNoLockIsHeldWhileUserCodeRuns, wherever it runs.
func TestNoLockIsHeldWhileUserCodeRuns(t *testing.T) {
	e := unaided(t, Config{Workers: 2})
	j := open(t, e, JobConfig{})
	free := func(where string) {
		for _, mu := range []*sync.Mutex{&e.mu, &e.ctxMu, &j.inbox.mu} {
			start := time.Now()
			for !mu.TryLock() { // other workers hold it for a moment
				if time.Since(start) > patience/15 {
					panic("a lock is held while user code runs " + where)
				}
				runtime.Gosched()
			}
			mu.Unlock()
		}
	}
	child := Define(func(c *Ctx, _ int) int { free("in a child"); return 0 })
	run := func(c *Ctx, i int) {
		free("in a task")
		a := child.Spawn(c, 0)
		child.Spawn(c, 0)
		c.Block(func() { free("in Block") })
		a.Join(c)
	}
	for _, n := range []int{1, 2} {
		bag := NewBag(j, run)
		bag.SetCores(n)
		submitRange(t.Context(), bag, 0, 100)
		for i := range 20 {
			bag.Submit(t.Context(), i)
		}
	}
	var ended atomic.Int64 // by the cancel
	last := &chunk{run: func(*Ctx, *chunk, int64) { j.Cancel(nil) }, onEnd: func(_ *chunk, n int64) {
		ended.Add(n)
		defer func() {
			if held := recover(); held != nil {
				t.Error(held)
			}
		}()
		free("in the end of a dropped task")
	}}
	if err := j.submitPiece(t.Context(), piece{last, 0, 1000}); err != nil { // more than a worker takes at once
		t.Fatal(err)
	}
	end(t, j, ErrCancelled)
	if ended.Load() != 1000 {
		t.Errorf("%d tasks of 1000 have ended", ended.Load())
	}
	if err := j.failures.err(); err != nil {
		t.Error(err)
	}
}
