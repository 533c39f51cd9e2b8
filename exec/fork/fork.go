// Package fork runs recursive Go functions on all cores. Write plain recursion, and put Spawn and Join where it branches:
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
//		return a.Join(t) + b // if none did, it runs here
//	}
//
//	n, err := fork.Run(ctx, fib, 30)
//
// A fork that no other core takes costs about a nanosecond. So there is no size below which the recursion has to stop to
// fork. docs/forking.md is the guide.
//
// # Why it is fast
//
// Of a million forks, other cores take a few dozen. So the engine makes the common case cheap and lets the rare one pay.
//
//   - A spawn stores the argument in memory that is there already, and moves an index. A join moves the index back and calls
//     the function. Both are compiled into the caller, and use no lock, atomic instruction, allocation or clock.
//   - A core without work takes the oldest child, which is the largest part of the recursion. Only then do the two cores have
//     to agree which of them has the child. The one that takes it pays: it has the kernel order the memory accesses of
//     all threads, which takes a microsecond.
//
// The oldest-first rule is that of Cilk (Frigo, Leiserson and Randall 1998). The order that only one side pays for is
// asymmetric Dekker synchronisation (Dice, Huang and Yang 2001), by way of membarrier(2). Package exec/deque has the proof.
//
// # Why a package of its own
//
// The engine is package exec, which also serves nodes and their jobs. This package is what a program needs of it to fork,
// and adds nothing at run time: its types are those of exec by another name. A program with jobs that share the cores
// by weight uses exec itself, with the same functions.
package fork

import (
	"context"
	"iter"
	"sync"

	"github.com/filchsched/filch/exec"
)

// A Task is what a running function spawns and joins with. It belongs to the goroutine that the function was called on, and
// is valid until the function returns.
//
//	func (t *Task) Context() context.Context // is cancelled with the Run
//	func (t *Task) Block(fn func())          // runs fn, which waits for something else than a child, and lends the core to other tasks meanwhile
//
// ShouldYield is no replacement for the context: it is also true when a function has held its core for long.
type Task = exec.Ctx

// A Func is a function that can be spawned. It is safe for concurrent use.
//
//	func (f *Func[A, R]) Spawn(t *Task, a A) *Child[A, R] // another core may run the child from now on
type Func[A, R any] = exec.Fn[A, R]

// A Child is a spawned call. Only the function call that has spawned a child may join it, once; newest first costs the least.
//
//	func (c *Child[A, R]) Join(t *Task) R // returns the result, and runs the child first if no other core has
type Child[A, R any] = exec.Child[A, R]

// A PanicError is the panic of a function, with its stack. Run and Each return it. Join panics with it if the child ran on
// another core.
type PanicError = exec.PanicError

// ErrTooDeep is the value of the panic of a recursion that does not end, before it takes all memory.
var ErrTooDeep = exec.ErrTooDeep

// Define makes a function that can be spawned. It is for package variables: each call takes up a little memory for good.
func Define[A, R any](fn func(*Task, A) R) *Func[A, R] { return exec.Define(fn) }

// Run calls f on all cores that the process may use, and returns its result when f and all that it has spawned have
// returned. Long calls at the same time share the workers equally. Short calls do not wait for their turn: Go schedules
// them beside the workers, as other goroutines.
//
// A panic of f is returned as a *PanicError. When ctx is done, Run returns its cause, but still waits for f: a long function looks at
// Task.Context().Err(). Inside of a function use Spawn.
//
// A call starts the workers if no other call has. That takes some ten microseconds. A function whose last call took
// less than half a millisecond begins without them instead, and gets them when it has taken as long. If f calls
// runtime.Goexit, as FailNow of a test does, Run returns an error that wraps exec.ErrGoexit.
//
// All goroutines end with the last call, but for one that waits some milliseconds for the next short call.
func Run[A, R any](ctx context.Context, f *Func[A, R], a A) (R, error) {
	if err := context.Cause(ctx); err != nil {
		return *new(R), err
	}
	result, err := f.Here(ctx, a, mustEnter)
	if err == nil && ctx.Err() != nil {
		err = context.Cause(ctx) // the function may have given up
	}
	if err != nil {
		return *new(R), err
	}
	return result, nil
}

// Each calls fn for each value, on all cores, and returns when all calls have ended. Calls start in the order of the
// values. fn may spawn.
//
// The first error that fn returns is that of Each, and values that have not begun are left out, as when ctx is done. A
// panic fails only its own value: the others go on, and then Each returns an error that wraps the first *PanicError.
func Each[A any](ctx context.Context, values iter.Seq[A], fn func(*Task, A) error) error {
	return within(ctx, func(j *exec.Job) error {
		bag := exec.NewBag(j, func(t *Task, a A) {
			if err := fn(t, a); err != nil {
				j.Cancel(err)
			}
		})
		for a := range values {
			if bag.Submit(j.Context(), a) != nil {
				break // cancelled: Wait has the cause
			}
		}
		j.Close()
		return j.Wait(context.Background())
	})
}

// within runs work with a job of its own, and returns when all tasks of the job have ended.
func within(ctx context.Context, work func(*exec.Job) error) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}
	j, leave, err := enter(ctx)
	if err != nil {
		return err
	}
	defer leave() // also if a sequence of values panics
	if err := work(j); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return context.Cause(ctx) // the function may have given up
	}
	return nil
}

// enter opens a job that is cancelled with ctx. leave returns when all tasks of the job have ended.
func enter(ctx context.Context) (j *exec.Job, leave func(), err error) {
	e, err := workers.hire()
	if err != nil {
		return nil, nil, err
	}
	if j, err = e.NewJob(exec.JobConfig{}); err != nil {
		workers.dismiss()
		return nil, nil, err
	}
	stop := context.AfterFunc(ctx, func() { j.Cancel(context.Cause(ctx)) })
	return j, func() {
		stop()
		j.Close()
		<-j.Done()
		workers.dismiss()
	}, nil
}

func mustEnter(ctx context.Context) (*exec.Job, func()) {
	j, leave, err := enter(ctx)
	if err != nil {
		panic(err) // of no configuration
	}
	return j, leave
}

// workers is the engine that all calls share, as long as there are any.
var workers crew

type crew struct {
	mu     sync.Mutex
	engine *exec.Engine // nil while calls is 0
	calls  int
}

func (c *crew) hire() (*exec.Engine, error) {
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

func (c *crew) dismiss() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.calls--; c.calls == 0 {
		c.engine.Close() // all jobs have ended
		c.engine = nil
	}
}
