package node

import (
	"context"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/filchsched/filch/exec"
)

// A Future is the result of a call that may not have finished yet. Its methods may be called concurrently and
// repeatedly.
type Future[R any] struct {
	untyped *untypedFuture
	value   R // the result if untyped.live is nil; written before the call ends
}

// An untypedFuture is the part of a Future that does not depend on the type of the result.
type untypedFuture struct {
	// state is nil while the call runs and nothing waits for it, and endedState once the call has its result. Otherwise
	// it holds the waiters to notify.
	state atomic.Pointer[waiter]
	// These fields are written before state becomes endedState. Afterwards they are written only under live.mu.
	err  error
	live *futureExtraState // nil if Future.value and err suffice, as for a child call that ran directly from a deque

	// These fields are set for a child that was spawned on its parent's stack, which is owner. Once the parent has
	// joined the child, the child's memory is reused, unless another goroutine has asked to be notified (see settle).
	// Other goroutines must therefore call Done before they use child.
	parentStack *exec.Ctx // the parent's stack; constant
	child       *attempt
}

// A futureExtraState is the additional state of a future, such as that of a call in the job table. A child call that stays in
// its parent's deque needs none.
type futureExtraState struct {
	mu       sync.Mutex
	value    any    // the result; nil stands for the zero value
	raw      []byte // the encoded result from another node, or the encoded errors that its failure wraps; see decode
	ranOn    string // the peer ID of the node that ran the call
	decode   func(raw []byte, err error) (any, error)
	cancel   func(cause error)
	producer *definition // the function of a call of Go, whose codec lets After share the result; constant
	source   valueSource // provides the result of After, All or Both in place of raw and decode; otherwise nil
	// eachPart visits the futures that All or Both has combined. It is constant, and nil for other futures.
	eachPart func(visit func(*untypedFuture))

	// lastFailure returns the error of the last attempt that was followed by a retry, or nil. It may be nil itself, and
	// must be called without mu.
	lastFailure func(visitedFutures) error
}

// visitedFutures is the set of futures that a search for a failure has seen. Many paths in a graph can lead to one future.
type visitedFutures map[any]bool

// A waiter is an entry in the list of parties to notify when a future ends.
type waiter struct {
	ended chan struct{}
	hook  func(failed bool) // called when the future ends; may be nil
	older *waiter           // the previous entry of the list, which shares the channel ended
}

// endedState is the state of a future that has its result.
var endedState = func() *waiter {
	w := &waiter{ended: make(chan struct{})}
	close(w.ended)
	return w
}()

func (f *untypedFuture) isDone() bool { return f.state.Load() == endedState }

// settle marks the future as ended and notifies its waiters. It reports whether there were none.
func (f *untypedFuture) settle() (alone bool) {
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
func (f *untypedFuture) onEnd(hook func(failed bool)) {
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
func (f *untypedFuture) hasFailed() bool {
	if f.live != nil {
		f.live.mu.Lock()
		defer f.live.mu.Unlock()
	}
	return f.err != nil
}

// failedFuture returns the future of a call that could not be started.
func failedFuture(err error) *untypedFuture {
	f := &untypedFuture{err: err}
	f.settle()
	return f
}

// Ready returns a Future that already has the result v. Use it to start a chain of [Func.After] calls.
func Ready[R any](v R) *Future[R] {
	f := &Future[R]{untyped: new(untypedFuture), value: v}
	f.untyped.settle()
	return f
}

// Done returns a channel that is closed when the call has ended. Inside a function, prefer [Future.Wait], which lends
// the core to other work while it waits.
func (f *Future[R]) Done() <-chan struct{} {
	if f.untyped == nil {
		return nil // the zero Future never ends
	}
	return f.untyped.Done()
}

// Done implements Future.Done.
func (f *untypedFuture) Done() <-chan struct{} {
	w := f.state.Load()
	if w == nil {
		w = &waiter{ended: make(chan struct{})}
		if !f.state.CompareAndSwap(nil, w) {
			w = f.state.Load()
		}
	}
	return w.ended
}

// Wait waits for the call to end and returns its result. If the function failed, the error is a [*TaskError]. If ctx is
// done first, Wait returns its cause, or [ErrTimedOut] for a deadline, and the call continues unless it was started
// with the same context. If a deadline passes while the call, or a call that it waits for, is being retried, the
// error also wraps the failure of the last attempt.
//
// Inside a function, on that function's goroutine, Wait runs a child itself if no other core has taken it. Otherwise it
// lends the core to other work while it waits.
func (f *Future[R]) Wait(ctx context.Context) (v R, err error) {
	u := f.untyped
	if u.isPartOfGraph() {
		result, err := u.waitForGraph(ctx)
		v, _ = result.(R)
		return v, err
	}
	switch {
	case u.isDone():
	case u.canJoin(ctx): // await would do the same, but add a frame to each level of a recursion
		u.joinChild()
	default:
		if err := u.await(ctx); err != nil {
			return v, u.withLastFailure(err)
		}
	}
	if u.live == nil {
		return f.value, u.err
	}
	result, err := u.Wait(ctx)
	v, _ = result.(R)
	return v, err
}

// Wait is like Future.Wait, but returns nil in place of a result that is in Future.value.
func (f *untypedFuture) Wait(ctx context.Context) (v any, err error) {
	if !f.isDone() {
		if err := f.await(ctx); err != nil {
			return nil, f.withLastFailure(err)
		}
	}
	v, err = f.result(ctx)
	return v, f.withLastFailure(err)
}

// result is like Wait for a future that has ended, but does not search for the failure behind a timeout.
func (f *untypedFuture) result(ctx context.Context) (any, error) {
	switch {
	case f.live == nil:
		return nil, f.err
	case f.live.source != nil:
		return valueOf(ctx, f.live.source)
	}
	return f.decodeResult()
}

// decodeResult returns the result of a call that was queued in the job table and has ended.
func (f *untypedFuture) decodeResult() (any, error) {
	f.live.mu.Lock()
	defer f.live.mu.Unlock()
	if f.live.raw != nil {
		f.live.value, f.err = f.live.decode(f.live.raw, f.err)
	}
	f.live.raw = nil
	return f.live.value, f.err
}

// withLastFailure adds the error of the call's last attempt to err, if err reports a deadline.
func (f *untypedFuture) withLastFailure(err error) error {
	if !isBareTimeout(err) {
		return err
	}
	return timeoutWithLastFailure(err, f.lastFailure(make(visitedFutures)))
}

// lastFailure returns the error of the last attempt that was followed by a retry, or nil. It also searches the
// calls that this future waits for.
func (f *untypedFuture) lastFailure(seen visitedFutures) error {
	if f.parentStack != nil || f.live == nil { // a child without options is never retried
		return nil
	}
	if seen[f] || f.isDone() && !f.hasFailed() {
		return nil
	}
	seen[f] = true
	f.live.mu.Lock()
	last := f.live.lastFailure
	f.live.mu.Unlock()
	if last == nil {
		return nil
	}
	return last(seen)
}

// isFuture marks the type for Define, which refuses it in arguments.
func (*Future[R]) isFuture() {}

func (f *untypedFuture) await(ctx context.Context) error {
	if f.canJoin(ctx) {
		f.joinChild()
		return nil
	}
	if c := f.parentStack; c != nil && c.Current() {
		err := f.waitLendingCore(ctx, c)
		if err == nil && f.child.joinHandle != nil {
			f.joinChild() // the child has ended, so this only recycles it
		}
		return err
	}
	if a := attemptOf(ctx); a != nil && a.onOwnGoroutine() {
		return f.waitLendingCore(ctx, a.stack)
	}
	return f.waitDone(ctx)
}

// canJoin reports whether the current goroutine can wait for the call with joinChild, and need not watch ctx.
func (f *untypedFuture) canJoin(ctx context.Context) bool {
	return f.parentStack != nil && f.parentStack.Current() && f.child.joinHandle != nil && f.isCancelledWith(ctx)
}

// joinChild runs the child or waits for it, and then recycles it. It must be called on the parent's stack.
func (f *untypedFuture) joinChild() {
	t := f.child.joinHandle
	f.child.joinHandle = nil
	t.Join(f.parentStack)
	f.child.recycle()
}

// isCancelledWith reports whether the child is cancelled when ctx is, so that waiting for the child alone is enough.
func (f *untypedFuture) isCancelledWith(ctx context.Context) bool {
	if a, ok := ctx.(*attempt); ok {
		return a == f.child.caller
	}
	isParent := reflect.TypeOf(ctx).Comparable() && ctx == f.child.parentCtx
	return isParent || ctx.Done() == nil // Done may allocate a channel
}

// waitLendingCore waits for the call and lends the core to other work in the meantime.
func (f *untypedFuture) waitLendingCore(ctx context.Context, c *exec.Ctx) (err error) {
	wait := func() { err = f.waitDone(ctx) }
	if a := attemptOf(ctx); a != nil && f.child == nil {
		a.node.work.slack.Wait(c, wait)
	} else {
		c.Block(wait)
	}
	return err
}

func (f *untypedFuture) waitDone(ctx context.Context) error {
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

// Cancel cancels the call and its children, wherever they run, and does not wait for them. It does nothing if the call
// already has a result. Otherwise the call fails: when the function returns if it is running on this node, and else
// immediately. The function's context is cancelled with the given cause, or with context.Canceled if cause is nil.
func (f *Future[R]) Cancel(cause error) { f.untyped.Cancel(cause) }

// Cancel implements Future.Cancel.
func (f *untypedFuture) Cancel(cause error) {
	switch {
	case f.isDone():
	case f.parentStack == nil:
		f.live.cancel(cause)
	case f.Done() != endedState.ended: // calling Done prevents the reuse of the child's memory
		f.child.ensureOwnContext().cancel(cause)
	}
}

// executingNode returns the peer ID of the node that ran the call. It returns "" if the call did not run, or was a child that
// stayed with its parent.
func (f *untypedFuture) executingNode() string {
	if f.live == nil {
		return ""
	}
	return f.live.ranOn
}
