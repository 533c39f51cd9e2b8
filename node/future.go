package node

import (
	"context"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/filchsched/filch/exec"
)

// A Future is a result that may not be there yet. Its methods may be called concurrently, and several times.
type Future[R any] struct {
	// state is nil while the call runs and no goroutine waits for it, ended when it has its result, and otherwise how
	// to notify the waiting goroutine.
	state atomic.Pointer[waiter]
	// Written before state is ended, and not afterwards but under far.mu.
	value R
	err   error
	live  *liveState[R] // nil: the call has never been in a table

	// Of a child that was spawned on a stack, the one of its parent. When that has joined the child, the child's memory serves
	// another one, unless a goroutine has asked for its end before (settle). So others may use child after Done only.
	owner *exec.Ctx // constant
	child *attempt
	join  *exec.Child[spawnedChild, struct{}] // only the owner uses it
}

// liveState is what a future of a call in the node's table has besides.
type liveState[R any] struct {
	mu     sync.Mutex
	raw    []byte // the result as it came from another process, or what its error wraps; decode makes a value or an error of it
	ranOn  string // node that ran it
	decode func(raw []byte, err error) (R, error)
	cancel func(cause error)
	source source[R] // has the result of After, All or Both in place of the fields above; nil for other calls

	// lastFailure returns the error of the last attempt that was followed by a retry, or nil. It may be nil itself, and
	// must be called without mu.
	lastFailure func() error
}

// waiter is how a future tells of its end.
type waiter struct {
	ended chan struct{}
	hook  func(failed bool) // nil: none
	older *waiter           // has the earlier hooks, and the same channel
}

// endedState marks a future that has its result.
var endedState = func() *waiter {
	w := &waiter{ended: make(chan struct{})}
	close(w.ended)
	return w
}()

func (f *Future[R]) isDone() bool { return f.state.Load() == endedState }

// settle is the end of the call. It reports whether no other goroutine has asked for it.
func (f *Future[R]) settle() (alone bool) {
	failed := f.err != nil // read before Wait may decode the result
	w := f.state.Swap(endedState)
	if w == nil {
		return true
	}
	close(w.ended)
	for ; w != nil; w = w.older {
		if w.hook != nil {
			w.hook(failed)
		}
	}
	return false
}

// onEnd calls hook when the future has ended, or now if it already has. hook must not block, and must not call Wait.
func (f *Future[R]) onEnd(hook func(failed bool)) {
	for {
		older := f.state.Load()
		if older == endedState {
			hook(f.hasFailed())
			return
		}
		w := &waiter{hook: hook, older: older}
		if older != nil {
			w.ended = older.ended
		} else {
			w.ended = make(chan struct{})
		}
		if f.state.CompareAndSwap(older, w) {
			return
		}
	}
}

// hasFailed reports whether a future that has ended has an error.
func (f *Future[R]) hasFailed() bool {
	if f.live != nil {
		f.live.mu.Lock()
		defer f.live.mu.Unlock()
	}
	return f.err != nil
}

// failedFuture is a future of a call that did not even begin.
func failedFuture[R any](err error) *Future[R] {
	f := &Future[R]{err: err}
	f.settle()
	return f
}

// Ready returns a Future that has its result: the beginning of a chain of After.
func Ready[R any](v R) *Future[R] {
	f := &Future[R]{value: v}
	f.settle()
	return f
}

// Done is closed when the call has ended. Inside a function Wait is better: it lends the core away.
func (f *Future[R]) Done() <-chan struct{} {
	w := f.state.Load()
	if w == nil {
		w = &waiter{ended: make(chan struct{})}
		if !f.state.CompareAndSwap(nil, w) {
			w = f.state.Load()
		}
	}
	return w.ended
}

// Wait returns what the function returned; a failure of the function is a *TaskError. If ctx is done first, Wait
// returns its cause, which is ErrTimedOut for a deadline; the call goes on unless ctx is its own. If a deadline passes
// while the call is being retried, the error also wraps the failure of the last attempt.
//
// Inside a function, on its own goroutine, Wait runs a child at once that no other core has taken, and else lends the
// core to other work meanwhile.
func (f *Future[R]) Wait(ctx context.Context) (v R, err error) {
	if !f.isDone() {
		if err := f.await(ctx); err != nil {
			return v, f.withLastFailure(err)
		}
	}
	if f.live == nil {
		return f.value, f.err
	}
	if f.live.source != nil {
		return valueOf(ctx, f.live.source)
	}
	v, err = f.decodeResult()
	return v, f.withLastFailure(err)
}

// decodeResult returns the result of a call that has been in the table and has ended.
func (f *Future[R]) decodeResult() (R, error) {
	f.live.mu.Lock()
	defer f.live.mu.Unlock()
	if f.live.raw != nil {
		f.value, f.err = f.live.decode(f.live.raw, f.err)
	}
	f.live.raw = nil
	return f.value, f.err
}

// withLastFailure adds the error of the call's last attempt to err, if err reports a deadline.
func (f *Future[R]) withLastFailure(err error) error {
	if !isBareTimeout(err) {
		return err
	}
	return timedOutAfter(err, f.lastFailure())
}

// lastFailure returns the error of the last attempt that was followed by a retry, or nil.
func (f *Future[R]) lastFailure() error {
	if f.owner != nil || f.live == nil { // a child without options is never retried
		return nil
	}
	f.live.mu.Lock()
	last := f.live.lastFailure
	f.live.mu.Unlock()
	if last == nil {
		return nil
	}
	return last()
}

// isFuture marks the type for Define, which refuses it in arguments.
func (*Future[R]) isFuture() {}

func (f *Future[R]) await(ctx context.Context) error {
	if c := f.owner; c != nil && c.Current() {
		if f.join != nil && f.endsWith(ctx) {
			f.joinChild(c)
			return nil
		}
		err := f.waitLendingCore(ctx, c)
		if err == nil && f.join != nil {
			f.joinChild(c) // it has ended: this gives its memory back
		}
		return err
	}
	if a := attemptOf(ctx); a != nil && a.onOwnGoroutine() {
		return f.waitLendingCore(ctx, a.stack)
	}
	return f.waitDone(ctx)
}

// joinChild joins the child.
func (f *Future[R]) joinChild(c *exec.Ctx) {
	t := f.join
	f.join = nil
	t.Join(c)
	f.child.recycle()
}

// endsWith reports whether the child is cancelled when ctx is, so that waiting for the child alone is enough.
func (f *Future[R]) endsWith(ctx context.Context) bool {
	if a, ok := ctx.(*attempt); ok {
		return a == f.child.caller
	}
	if ctx.Done() == nil {
		return true
	}
	return reflect.TypeOf(ctx).Comparable() && ctx == f.child.parent
}

// waitLendingCore waits without the core.
func (f *Future[R]) waitLendingCore(ctx context.Context, c *exec.Ctx) (err error) {
	c.Block(func() { err = f.waitDone(ctx) })
	return err
}

func (f *Future[R]) waitDone(ctx context.Context) error {
	select {
	case <-f.Done():
		return nil
	default:
	}
	select {
	case <-f.Done():
		return nil
	case <-ctx.Done():
		return contextError(ctx)
	}
}

// Cancel ends the call, wherever it runs, with its children: unless it has its result, it ends with an error, at once if it
// is not running on this node, and else when the function returns; the function sees its context cancelled
// with the cause (nil: context.Canceled). It does not wait.
func (f *Future[R]) Cancel(cause error) {
	switch {
	case f.isDone():
	case f.owner == nil:
		f.live.cancel(cause)
	case f.Done() != endedState.ended: // so the child's memory stays its own
		f.child.cancellable().cancel(cause)
	}
}

// node returns the node that ran the call; "" if it stayed where it was called, or did not run.
func (f *Future[R]) node() string {
	if f.live == nil {
		return ""
	}
	return f.live.ranOn
}
