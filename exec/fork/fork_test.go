package fork

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/filchsched/filch/exec"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(steady.Tests(m)) }

var errStop = errors.New("stop")

// ended fails the test if workers are left.
func ended(t *testing.T) {
	t.Helper()
	if workers.calls != 0 || workers.engine != nil {
		t.Errorf("%d calls are counted, engine %p is left", workers.calls, workers.engine)
	}
}

// TestRunsShareTheCores: they have one engine, which ends with the last of them.
func TestRunsShareTheCores(t *testing.T) {
	const n = 8
	var inside, counted sync.WaitGroup
	inside.Add(n)
	counted.Add(n)
	meet := Define(func(c *Task, i int) int {
		c.Context() // a call that is over soon never needs the workers
		inside.Done()
		c.Block(inside.Wait) // returns if all are inside at once
		workers.mu.Lock()
		calls := workers.calls
		workers.mu.Unlock()
		if calls != n {
			t.Errorf("%d calls are counted, not %d", calls, n)
		}
		counted.Done()
		c.Block(counted.Wait)
		return i
	})
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() {
			if got, err := Run(t.Context(), meet, i); got != i || err != nil {
				t.Errorf("Run(%d) = %d, %v", i, got, err)
			}
		})
	}
	all.Wait()
	ended(t)
}

// TestRunWaitsForWhatItHasStarted: also for a child that was not joined, and when its context is done.
func TestRunWaitsForWhatItHasStarted(t *testing.T) {
	var over atomic.Bool
	child := Define(func(c *Task, _ int) int { over.Store(true); return 0 })
	parent := Define(func(c *Task, _ int) int { child.Spawn(c, 0); return 1 })
	if got, err := Run(t.Context(), parent, 0); got != 1 || err != nil || !over.Load() {
		t.Errorf("got %d, %v; the child has ended: %v", got, err, over.Load())
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	over.Store(false)
	long := Define(func(c *Task, _ int) int {
		cancel(errStop)
		for c.Context().Err() == nil {
		}
		over.Store(true)
		return 1
	})
	if got, err := Run(ctx, long, 0); got != 0 || err != errStop || !over.Load() {
		t.Errorf("got %d, %v; the function has ended: %v", got, err, over.Load())
	}
	if _, err := Run(ctx, long, 0); err != errStop {
		t.Errorf("a context that is done already: %v", err)
	}
	ended(t)
}

// TestLongFunctionsEnd: they look at the context as the guide says, and nothing else stops them.
func TestLongFunctionsEnd(t *testing.T) {
	long := Define(func(c *Task, _ int) bool {
		for begun := time.Now(); time.Since(begun) < 100*time.Millisecond; {
			if c.Context().Err() != nil {
				return false
			}
		}
		return true
	})
	if whole, err := Run(t.Context(), long, 0); !whole || err != nil {
		t.Errorf("it has ended early; %v", err)
	}
	ended(t)
}

// TestRecursionWithoutAnEndIsAnError: what it has spawned has no end either, and is not begun after the panic.
func TestRecursionWithoutAnEndIsAnError(t *testing.T) {
	if _, err := Run(t.Context(), endless, 1); !errors.Is(err, ErrTooDeep) {
		t.Errorf("got %v", err)
	}
	ended(t)
}

var endless *Func[int, int]

func init() { endless = Define(fibWithoutEnd) }

func fibWithoutEnd(c *Task, n int) int {
	a := endless.Spawn(c, n-1)
	//lint:ignore SA5007 that is what the test is about
	b := fibWithoutEnd(c, n-2)
	return a.Join(c) + b
}

// TestEachEndsWithTheFirstError: what has not begun does not begin.
func TestEachEndsWithTheFirstError(t *testing.T) {
	var begun atomic.Int64
	endless := func(yield func(int) bool) {
		for i := 0; yield(i); i++ {
		}
	}
	err := Each(t.Context(), endless, func(*Task, int) error {
		if begun.Add(1) == 1000 { // not the value 1000, which may begin before the values in another worker's batch
			return errStop
		}
		return nil
	})
	if err != errStop || begun.Load() < 1000 {
		t.Errorf("got %v after %d calls, want the error of call 1000", err, begun.Load())
	}
	begun.Store(0)
	err = Each(t.Context(), slices.Values(make([]int, 10)), func(*Task, int) error {
		if begun.Add(1) == 3 {
			panic(errStop)
		}
		return nil
	})
	if !errors.Is(err, errStop) || begun.Load() != 10 {
		t.Errorf("a panic: got %v after %d of 10", err, begun.Load())
	}
	func() {
		defer func() {
			if recover() != errStop {
				t.Error("the panic of a sequence is lost")
			}
		}()
		Each(t.Context(), func(func(int) bool) { panic(errStop) }, func(*Task, int) error { return nil })
	}()
	ended(t)
}

// TestShortRunsNeedNoWorkers: but they are as good as others with panics and with children that were not joined.
func TestShortRunsNeedNoWorkers(t *testing.T) {
	double := Define(func(_ *Task, n int) int { return 2 * n })
	alone := 0
	short := Define(func(c *Task, n int) int {
		child := double.Spawn(c, n)
		if n < 0 {
			panic(errStop)
		}
		workers.mu.Lock() // the timer of a region may start them
		if workers.engine == nil {
			alone++
		}
		workers.mu.Unlock()
		return child.Join(c)
	})
	for i := range 100 {
		if got, err := Run(t.Context(), short, i); got != 2*i || err != nil {
			t.Fatalf("Run(%d) = %d, %v", i, got, err)
		}
		if _, err := Run(t.Context(), short, -1); !errors.Is(err, errStop) {
			t.Fatalf("a panic: %v", err)
		}
	}
	if alone == 0 {
		t.Error("each call has started workers")
	}
	ended(t)
}

// TestGoexitEndsARunWithAnError, and not the caller: also in a function that was short before, and in a child.
func TestGoexitEndsARunWithAnError(t *testing.T) {
	child := Define(func(_ *Task, exit bool) bool {
		if exit {
			runtime.Goexit()
		}
		return true
	})
	for name, fn := range map[string]func(*Task, bool) bool{
		"itself": func(_ *Task, exit bool) bool {
			if exit {
				runtime.Goexit()
			}
			return true
		},
		"in a child": func(c *Task, exit bool) bool { return child.Spawn(c, exit).Join(c) },
		"with the workers": func(c *Task, exit bool) bool {
			if exit {
				c.Context()
				runtime.Goexit()
			}
			return true
		},
	} {
		for range 10 {
			f := Define(fn)
			for range 3 {
				if ok, err := Run(t.Context(), f, false); !ok || err != nil {
					t.Fatalf("%s: %v, %v", name, ok, err)
				}
			}
			for range 3 {
				if _, err := Run(t.Context(), f, true); !errors.Is(err, exec.ErrGoexit) {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
	}
	ended(t)
}

// TestGoexitOfAForgottenChild harms neither the result nor the other children.
func TestGoexitOfAForgottenChild(t *testing.T) {
	var ran atomic.Int32
	child := Define(func(*Task, int) int { ran.Add(1); runtime.Goexit(); return 0 })
	parent := Define(func(c *Task, n int) int {
		for i := range n {
			child.Spawn(c, i)
		}
		return n
	})
	for i := range 20 {
		n := i % 5
		ran.Store(0)
		if got, err := Run(t.Context(), parent, n); got != n || err != nil || int(ran.Load()) != n {
			t.Errorf("Run(%d) = %d, %v; %d children have run", n, got, err, ran.Load())
		}
	}
	ended(t)
}

// TestRunsOfLockedGoroutines: callers and functions may be locked to their threads (runtime.LockOSThread).
func TestRunsOfLockedGoroutines(t *testing.T) {
	same := Define(func(_ *Task, n int) int {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		return n
	})
	for i := range 20 {
		if i%4 > 1 {
			runtime.LockOSThread()
		}
		if got, err := Run(t.Context(), same, i); got != i || err != nil {
			t.Errorf("Run(%d) = %d, %v", i, got, err)
		}
		if i%4 > 1 {
			runtime.UnlockOSThread()
		}
	}
	ended(t)
}

// TestRunsOfManyCallers: they begin, last and pause for about as long as the timer takes to open runs and to end idle
// goroutines.
func TestRunsOfManyCallers(t *testing.T) {
	child := Define(func(_ *Task, n int) int { return n })
	lasts := Define(func(c *Task, long time.Duration) int {
		kid := child.Spawn(c, int(long))
		for start := time.Now(); time.Since(start) < long; {
		}
		return kid.Join(c)
	})
	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(1, uint64(i)))
			for range 60 {
				long := time.Duration(rng.IntN(4)) * 250 * time.Microsecond
				if got, err := Run(t.Context(), lasts, long); got != int(long) || err != nil {
					t.Errorf("Run(%v) = %d, %v", long, got, err)
				}
				if rng.IntN(4) == 0 {
					time.Sleep(time.Duration(rng.IntN(3000)) * time.Microsecond) // the program does something else
				}
			}
		})
	}
	all.Wait()
	ended(t)
}

// TestShortRunsInVirtualTime: what a run leaves for the next one serves none in testing/synctest, and the other way
// round.
func TestShortRunsInVirtualTime(t *testing.T) {
	var nested *Func[int, int]
	nested = Define(func(_ *Task, n int) int {
		if n == 0 {
			return 0
		}
		below, err := Run(context.Background(), nested, n-1) // which cannot use what this run has
		if err != nil {
			t.Error(err)
		}
		return below + 1
	})
	for _, depth := range []int{1, 2, 20, 40} {
		runs := func(t *testing.T) {
			for range 3 { // the first ones may begin on workers
				if got, err := Run(t.Context(), nested, depth); got != depth || err != nil {
					t.Errorf("Run(%d) = %d, %v", depth, got, err)
				}
			}
		}
		synctest.Test(t, runs)
		runs(t)
	}
	ended(t)
}
