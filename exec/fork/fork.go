// Package fork runs recursive Go functions on all cores. Write ordinary recursion, and use Spawn and Join where it
// branches:
//
//	var fib *fork.Func[int, int]
//
//	func init() { fib = fork.Define(fibonacci) }
//
//	func fibonacci(t *fork.Task, n int) int {
//		if n < 2 {
//			return n
//		}
//		a := fib.Spawn(t, n-1) // another core may take it
//		b := fibonacci(t, n-2)
//		return a.Join(t) + b // if none did, Join runs it
//	}
//
//	n, err := fork.Run(ctx, fib, 30)
//
// A spawn that no other core steals costs about a nanosecond, so the recursion needs no cutoff below which it runs
// serially.
//
// # Rules
//
//   - Join each child once, in the call that spawned it. A child that is never joined still runs, but its result or
//     panic is lost.
//   - Protect shared memory as between goroutines. A child sees all writes made before Spawn, and its parent sees the
//     child's writes after Join.
//   - Wrap blocking operations in Task.Block, and do not spawn or join inside it. Without Block, a blocked task leaves
//     its core idle for 10 ms.
//
// When a child panics, its Join panics too. A child that is not stolen runs on its parent's stack. To avoid Go's fatal
// stack overflow, a recursion panics with [ErrTooDeep] at 256 MB of stack or half a million nested calls, and the
// children that have not started are skipped.
//
// # Why it is fast
//
// Out of a million spawns, other cores steal only a few dozen. The engine therefore makes the common case cheap and
// moves the cost to the rare case.
//
//   - A spawn stores the argument in preallocated memory and increments an index. A join decrements the index and calls
//     the function. Both are inlined into the caller, and use no lock, atomic instruction, allocation or clock.
//   - An idle core steals the oldest child, which is the largest part of the recursion. Only then must two cores agree
//     on which of them runs the child. The thief pays for that: it asks the kernel to order the memory accesses of all
//     threads, which takes about a microsecond.
//
// Stealing the oldest child first comes from Cilk (Frigo, Leiserson and Randall 1998). Making only one side pay for
// memory ordering is asymmetric Dekker synchronisation (Dice, Huang and Yang 2001), implemented with membarrier(2).
// Package exec/deque explains why it is correct.
//
// # Relation to package exec
//
// The engine is package exec, which also serves nodes and their jobs. This package exposes only the part needed for
// fork-join, at no run-time cost, since its types are aliases of the types in exec. A program that wants several jobs
// to share the cores by weight can use exec directly, with the same functions.
package fork

import (
	"context"
	"iter"
	"sync"

	"github.com/filchsched/filch/exec"
)

// A Task is the handle that a running function uses to spawn and join. It belongs to the goroutine on which the
// function was called, and is valid until the function returns.
//
//	func (t *Task) Context() context.Context // is cancelled when the context of Run is
//	func (t *Task) Block(fn func())          // runs fn, which may block, and lends the core to other tasks meanwhile
//
// Do not use ShouldYield in place of the context: it also returns true when a function has held its core for a long
// time.
type Task = exec.Ctx

// A Func is a function that can be spawned. It is safe for concurrent use.
//
//	func (f *Func[A, R]) Spawn(t *Task, a A) *Child[A, R] // another core may run the child from now on
type Func[A, R any] = exec.Fn[A, R]

// A Child is a spawned call. Only the call that spawned a child may join it, and only once. Joining the newest child
// first is cheapest.
//
//	func (c *Child[A, R]) Join(t *Task) R // returns the result, and runs the child first if no other core has
type Child[A, R any] = exec.Child[A, R]

// A PanicError holds the value and stack trace of a panic in a function. Run and Each return it. Join panics with it if
// the child ran on another core.
type PanicError = exec.PanicError

// ErrTooDeep is the panic value that stops an infinite recursion before it exhausts memory.
var ErrTooDeep = exec.ErrTooDeep

// Define makes fn spawnable. It is meant for package-level variables, because each call permanently uses a little
// memory.
func Define[A, R any](fn func(*Task, A) R) *Func[A, R] { return exec.Define(fn) }

// Run calls f with a, using all cores available to the process, and returns the result once f and all its descendants
// have returned. Concurrent long calls share the workers equally. Short calls do not wait for a worker: Go schedules
// them alongside the workers, like any other goroutine.
//
// If f panics, Run returns a *PanicError. If f calls runtime.Goexit, as a test's FailNow does, Run returns an error
// that wraps exec.ErrGoexit. If ctx is done, Run still waits for f and then returns the cause of ctx, so a long
// function should check Task.Context().Err(). Within a running function, use Spawn instead of Run.
//
// Run starts the workers unless another call already has, which takes some tens of microseconds. If the previous call
// of f was short, Run starts without workers instead, and acquires them after half a millisecond.
//
// All goroutines exit when the last call returns, except one that waits a few milliseconds for the next short call.
func Run[A, R any](ctx context.Context, f *Func[A, R], a A) (R, error) {
	if err := context.Cause(ctx); err != nil {
		return *new(R), err
	}
	result, err := f.Here(ctx, a, mustOpenJob)
	if err == nil && ctx.Err() != nil {
		err = context.Cause(ctx) // f may have returned early because of the cancellation
	}
	if err != nil {
		return *new(R), err
	}
	return result, nil
}

// Each calls fn for each value, on all cores, and returns when all calls have ended. The workers take the values in
// order, but in batches if the calls are short, so a call may start before those for earlier values. fn may spawn.
//
// If fn returns an error, Each skips the values that have not started, as it does when ctx is done, and returns the
// first such error. A panic fails only the call for its own value: the other calls continue, and Each then returns an
// error that wraps the first *PanicError.
func Each[A any](ctx context.Context, values iter.Seq[A], fn func(*Task, A) error) error {
	return withJob(ctx, func(j *exec.Job) error {
		bag := exec.NewBag(j, func(t *Task, a A) {
			if err := fn(t, a); err != nil {
				j.Cancel(err)
			}
		})
		for a := range values {
			if bag.Submit(j.Context(), a) != nil {
				break // the job was cancelled; Wait returns the cause
			}
		}
		j.Close()
		return j.Wait(context.Background())
	})
}

// withJob runs work with a job of its own, and returns when all tasks of the job have ended.
func withJob(ctx context.Context, work func(*exec.Job) error) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}
	j, leave, err := openJob(ctx)
	if err != nil {
		return err
	}
	defer leave() // also if the iterator panics
	if err := work(j); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return context.Cause(ctx) // the function may have returned early because of the cancellation
	}
	return nil
}

// openJob opens a job that is cancelled with ctx. leave returns when all tasks of the job have ended.
func openJob(ctx context.Context) (j *exec.Job, leave func(), err error) {
	e, err := workers.acquire()
	if err != nil {
		return nil, nil, err
	}
	if j, err = e.NewJob(exec.JobConfig{}); err != nil {
		workers.release()
		return nil, nil, err
	}
	stop := context.AfterFunc(ctx, func() { j.Cancel(context.Cause(ctx)) })
	return j, func() {
		stop()
		j.Close()
		<-j.Done()
		workers.release()
	}, nil
}

func mustOpenJob(ctx context.Context) (*exec.Job, func()) {
	j, leave, err := openJob(ctx)
	if err != nil {
		panic(err) // the default configuration is always valid
	}
	return j, leave
}

// workers holds the engine that all calls share. The engine exists only while a call is using it.
var workers sharedEngine

type sharedEngine struct {
	mu     sync.Mutex
	engine *exec.Engine // the shared engine; nil while calls is 0
	calls  int
}

func (c *sharedEngine) acquire() (*exec.Engine, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.engine == nil {
		e, err := exec.New(exec.Config{})
		if err != nil {
			return nil, err
		}
		c.engine = e
	}
	c.calls++
	return c.engine, nil
}

func (c *sharedEngine) release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.calls--; c.calls == 0 {
		c.engine.Close() // all jobs have ended
		c.engine = nil
	}
}
