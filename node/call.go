package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/node/function"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/retained"
	"github.com/filchsched/filch/steal/core"
)

// Call calls the function through node n, runs it on a core of n or of a peer, and returns its result. Inside of
// a function, on its own goroutine and without options, it runs at once.
func (f Func[A, R]) Call(ctx context.Context, n *Node, a A, o ...CallOption) (R, error) {
	return f.Go(ctx, n, a, o...).Wait(ctx)
}

// Go begins a call by way of node n and returns its Future. An error that keeps the call from beginning is the Future's.
// ctx is the call's: when it is done, the call is cancelled with all its children, wherever they run. From outside of
// a function, Go waits for room while very many calls are under way (65,536, or MaxInFlight); TryGo does not wait.
//
// Inside of a function a call is a child of it, and n may be nil: its home is the node where the function runs. Without
// options it costs little more than a function call, waits for its parent, another core, or a peer that asks for work,
// and is not encoded unless it leaves the node. When the function returns, children that it has not waited for are
// cancelled.
func (f Func[A, R]) Go(ctx context.Context, n *Node, a A, o ...CallOption) *Future[R] {
	if f.d == nil {
		return failedFuture[R](errNoFunction)
	}
	above := attemptOf(ctx)
	if above != nil {
		if n == nil {
			n = above.node
		}
		if n == above.node && len(o)+len(f.d.defaultOptions) == 0 && above.onOwnGoroutine() {
			return f.d.spawn(ctx, above, a)
		}
	}
	if n == nil {
		return failedFuture[R](errNoNode)
	}
	opt, err := f.d.options(o)
	if err != nil {
		return failedFuture[R](err)
	}
	if opt.durableName != "" {
		return f.d.durableCall(ctx, n, a, &opt)
	}
	if opt.offload {
		return f.d.offload(ctx, n, above, a, &opt)
	}
	if opt.decision != nil {
		return f.d.submitFollowing(ctx, n, above, a, &opt)
	}
	return f.d.submit(ctx, n, above, a, &opt)
}

// TryGo is Go for callers that do not wait for room, such as a server that answers "503 Service Unavailable" instead: it returns false when so many calls
// are under way that Go would wait. MaxInFlight says how many may be. Inside of a function, where Go does not wait either, it always begins the call.
func (f Func[A, R]) TryGo(ctx context.Context, n *Node, a A, o ...CallOption) (*Future[R], bool) {
	if attemptOf(ctx) != nil {
		return f.Go(ctx, n, a, o...), true
	}
	future := f.Go(ctx, n, a, append(slices.Clip(o), withoutWaiting)...)
	if future.isDone() && future.err == home.ErrFull {
		return nil, false
	}
	return future, true
}

var errNoNode = errors.New("no node was given for the call: pass a node, or make the call inside a function that filch is running")

var errNoFunction = errors.New("the Func is uninitialized: create it with Define")

// An outside call is in the table of its node: called from outside of a function, or with options, or taken out of
// a deque for a peer.
type liveCall[A, R any] struct {
	Future[R]
	live         liveState[R]
	def          *definition[A, R]
	codecs       *codecs[A, R] // that the call travels by
	node         *Node
	arg          A
	encoded      []byte // before the first run, so that what a run changes does not reach the next; nil: when needed
	deadline     time.Time
	place        atomic.Pointer[home.Place] // in the table; nil until it is known
	depth        int32
	id           string                             // as a child; "": none
	traceparent  string                             // of the caller; "": none
	ctx          context.Context                    // the caller's
	stopWatching func()                             // ctx is not to be watched any more; guarded by far.mu
	cause        error                              // of Future.Cancel; guarded by far.mu
	ranLocally   bool                               // a run on this node has left the result; guarded by far.mu
	knownErrors  []error                            // known errors in that of the last run on this node; guarded by far.mu
	files        []*fileRef                         // that came for the result, until it is decoded; guarded by far.mu
	argRef       retainedRef                        // where the argument lies; zero: in arg
	fetchArg     func(context.Context) (any, error) // brings it here
	resultKey    retainedKey                        // under which the result may stay where it is made; zero: it comes here
	step         stepOptions                        // of After
	afterSettle  func()                             // called behind the future; nil: nothing
	releaseSlot  func()                             // gives up its place in a bound; nil: it has none
	onSettle     func(node string, err error)       // see callOptions.settled; may be nil
}

func newLiveCall[A, R any](d *definition[A, R], n *Node, a A) *liveCall[A, R] {
	u := &liveCall[A, R]{def: d, codecs: &d.codecs, node: n, arg: a}
	u.Future.live = &u.live
	u.live.decode = func(b []byte, err error) (v R, _ error) {
		if err != nil {
			return v, d.withDecodedErrors(err, b)
		}
		if r, ok := retained.ParseReceipt(u.resultKey, b); ok {
			return v, &remoteResult{retainedRef{u.live.ranOn, r.Key}, r.Digest}
		}
		v, err = d.decodeResult(n, u.codecs, b)
		u.files = nil
		return v, err
	}
	return u
}

func (d *definition[A, R]) submit(ctx context.Context, n *Node, above *attempt, a A, o *callOptions) *Future[R] {
	if err := ctx.Err(); err != nil {
		return failedFuture[R](contextError(ctx))
	}
	u := newLiveCall(d, n, a)
	u.onSettle = o.onSettle
	if above != nil {
		u.depth, u.id = above.depth+1, above.id()
		if !o.hasWeight {
			o.Nice = above.nice()
		}
		if above.onOwnGoroutine() {
			above.childCount++
			u.id = fmt.Sprint(u.id, ".", above.childCount)
		}
		if u.depth > MaxNesting {
			return failedFuture[R](home.Failed(d.wireName, "", 0, call.TooDeep, fmt.Sprintf("%v: the limit is %d levels", home.ErrTooDeep, MaxNesting)))
		}
	}
	if o.timeout > 0 {
		ctx, u.stopWatching = context.WithTimeoutCause(ctx, o.timeout, ErrTimedOut)
	}
	u.ctx, u.traceparent = ctx, n.traceparent(ctx)
	u.deadline, _ = ctx.Deadline()
	calls, by, err := d.callsOf(ctx, n, above, o)
	if err == nil {
		if u.codecs, u.argRef, u.fetchArg, u.step = by, o.argRef, o.fetchArg, o.step; by == &d.codecs {
			u.resultKey = o.resultKey
		}
		if u.step.holes != "" {
			u.argRef = retainedRef{}
		}
		err = u.encodeNow(o)
	}
	if err != nil {
		return u.failStart(err)
	}
	return u.begin(func() (home.Place, error) {
		if above != nil {
			return calls.GoInside(u)
		}
		return u.enqueue(n.inFlightLimiter(d.wireName, o.inFlight), calls, !o.noWait)
	})
}

// enqueue puts a call that was made outside of a function into the table when there is room, also within the caller's own bound; nil: there is none.
func (u *liveCall[A, R]) enqueue(bound *home.Flight, calls home.LiveCalls, wait bool) (at home.Place, err error) {
	put := calls.Go
	if !wait {
		put = calls.TryGo
	}
	if bound == nil {
		return put(u.ctx, u)
	}
	if err := bound.Enter(u.ctx, wait); err != nil {
		return at, err
	}
	u.releaseSlot = func() { bound.Leave(1) }
	if at, err = put(u.ctx, u); err != nil {
		u.releaseSlot()
	}
	return at, err
}

// inFlightLimiter returns what counts the calls of a function that at most so many are to be under way of; nil: there is no such bound.
func (n *Node) inFlightLimiter(wire string, most int) *home.Flight {
	if most == 0 {
		return nil
	}
	key := limiterKey{wire, most}
	if f, ok := n.callCache.Load(key); ok {
		return f.(*home.Flight)
	}
	f, _ := n.callCache.LoadOrStore(key, n.work.table.NewFlight(most))
	return f.(*home.Flight)
}

// A limiterKey finds them in Node.callCache.
type limiterKey struct {
	function string
	limit    int
}

// failStart is the future of a call that has not begun.
func (u *liveCall[A, R]) failStart(err error) *Future[R] {
	err = u.node.startError(u.ctx, err) // before the context ends here
	if u.stopWatching != nil {
		u.stopWatching()
	}
	return failedFuture[R](err)
}

// encodeNow encodes the argument at once if a run could change it for the next, or if the call has to leave: then the caller gets
// the error at once if it cannot.
func (u *liveCall[A, R]) encodeNow(o *callOptions) error {
	if o.encoded != nil && u.codecs == &u.def.codecs {
		u.encoded = o.encoded
		return nil
	}
	leaves := len(o.Where.On) > 0 && !slices.Contains(o.Where.On, u.node.ID()) && !slices.Contains(o.Where.On, u.node.config.Name)
	if o.Retries == 0 && !leaves || u.argRef.node != "" {
		return nil
	}
	b, err := u.codecs.args.Append([]byte{}, u.arg)
	n := len(b)
	if u.encoded = b; leaves && err == nil && n <= home.MaxArgument && n > home.MaxArgument-maxEnvelope {
		all, _ := u.Encode(nil)
		n = len(all)
	}
	if leaves && err == nil && n > home.MaxArgument {
		err = home.TooLong(n)
	}
	if err != nil {
		u.encoded = nil
	}
	switch {
	case err == nil:
	case leaves:
		return home.Failed(u.def.wireName, "", 0, call.BadArgument, fmt.Sprintf("the argument cannot be encoded: %v", err))
	case !errors.Is(err, call.ErrStays) && !errors.Is(err, call.ErrTooLarge):
		return fmt.Errorf("%s: the argument cannot be encoded: %w", u.def.fullName(), err)
	}
	return nil // else it stays here, and is tried again with the same value
}

// maxEnvelope is more than an envelope takes.
const maxEnvelope = 1 << 10

// begin puts the call into the table, and has it cancelled with its context.
func (u *liveCall[A, R]) begin(put func() (home.Place, error)) *Future[R] {
	u.live.cancel = func(cause error) {
		u.live.mu.Lock()
		u.cause = cmp.Or(cause, context.Canceled)
		u.live.mu.Unlock()
		u.cancelInTable()
	}
	at, err := put()
	if err != nil {
		return u.failStart(err)
	}
	u.place.CompareAndSwap(nil, &at) // it may have moved already
	if u.ctx.Done() != nil {
		u.addStopFunc(context.AfterFunc(u.ctx, u.cancelInTable))
	}
	return &u.Future
}

func (u *liveCall[A, R]) cancelInTable() {
	if at := u.place.Load(); at != nil {
		at.Cancel()
	}
}

// Moved implements home.Live.
func (u *liveCall[A, R]) Moved(to home.Place) {
	u.place.Store(&to)
	u.live.mu.Lock()
	cancelled := u.cause != nil
	u.live.mu.Unlock()
	if cancelled || u.ctx.Err() != nil {
		to.Cancel()
	}
}

// addStopFunc has the context not watched any more when the call has ended.
func (u *liveCall[A, R]) addStopFunc(watch func() bool) {
	u.live.mu.Lock()
	defer u.live.mu.Unlock()
	if u.isDone() {
		watch()
		return
	}
	timer := u.stopWatching
	u.stopWatching = func() {
		watch()
		if timer != nil {
			timer()
		}
	}
}

// callsOf returns the calls of the function under options, and how their values travel. Calls without options are
// cached. above is the running call that makes this one, or nil.
func (d *definition[A, R]) callsOf(ctx context.Context, n *Node, above *attempt, o *callOptions) (home.LiveCalls, *codecs[A, R], error) {
	plain, descends := o.isPlain(), above != nil && above.node == n && !o.hasWeight
	if plain && descends {
		c, err := d.descendantCalls(n, above, false)
		return c, &d.codecs, err
	}
	if plain {
		if c, ok := n.callCache.Load(d.wireName); ok {
			return c.(home.LiveCalls), &d.codecs, nil
		}
	}
	t, by, err := d.terms(n, o)
	if err != nil {
		return home.LiveCalls{}, nil, err
	}
	// Calls with a tenant or a limit of their own form one job on this node, whichever job makes them.
	if descends && t.As == "" && t.Every == 0 && t.Spread == "" && t.Where.MaxRunning == 0 {
		t.Root = above.rootJob()
	}
	t, otherwise := o.applyDecision(n, t)
	c, err := n.work.table.LiveCalls(ctx, t, otherwise)
	if err == nil && plain {
		n.callCache.Store(d.wireName, c)
	}
	return c, by, err
}

// terms are what calls are leased by, and how their values travel. A value is the same wherever the function runs: calls that the first
// release could change go to nodes that know the exact form, and to others only if nodes are asked for (At, Require) of which none
// knows it, with an argument that arrives as it is.
func (d *definition[A, R]) terms(n *Node, o *callOptions) (core.Terms, *codecs[A, R], error) {
	o.Where.On, o.Where.Avoid = withoutDeadNamesakes(n, o.Where.On), withoutDeadNamesakes(n, o.Where.Avoid)
	t, err := o.terms(n, d.wireName)
	if d.legacy == nil || !errors.Is(err, ErrNoCapableNode) {
		return t, &d.codecs, err
	}
	first, other := o.terms(n, d.fullName())
	switch {
	case other != nil:
		return t, &d.codecs, err
	case d.legacy.lossyResult != nil:
		return t, &d.codecs, fmt.Errorf("%w: all nodes that may run %s have an old release of filch, which could alter the function's result in transit (%v): upgrade those nodes", ErrNoCapableNode, d.fullName(), d.legacy.lossyResult)
	}
	return first, &d.legacy.outgoing, nil
}

// isPlain reports whether nothing was asked for of where or how a call runs.
func (o *callOptions) isPlain() bool {
	return len(o.zones) == 0 && o.target == "" && !o.offload && o.argRef.node == "" && o.Common.Plain()
}

// decodeResult returns a result, and has the node keep the Files in it for as long as there are copies of them.
func (d *definition[A, R]) decodeResult(n *Node, by *codecs[A, R], b []byte) (R, error) {
	v, err := by.result.Decode(b)
	for _, r := range refsIn(d.resultFiles, v) {
		n.files.addRef(r)
	}
	if err != nil {
		err = home.Failed(d.wireName, "", 0, call.BadResult, fmt.Sprintf("the result cannot be decoded: %v", err))
	}
	return v, err
}

// Encode implements home.Live.
func (u *liveCall[A, R]) Encode(b []byte) ([]byte, error) {
	e := envelope{depth: u.depth, parent: u.id, traceparent: u.traceparent, resultKey: u.resultKey, claims: true, argRef: u.argRef, holes: u.step.holes}
	if !u.deadline.IsZero() {
		e.timeLeft = max(1, time.Until(u.deadline))
	}
	b = e.append(b)
	if u.encoded != nil || u.argRef.node != "" {
		return append(b, u.encoded...), nil
	}
	return u.codecs.args.Append(b, u.arg)
}

// Run implements function.Local.
func (u *liveCall[A, R]) Run(ctx context.Context, t *function.Task) error {
	a := u.arg
	if u.encoded != nil {
		var err error
		if a, err = u.codecs.args.Decode(u.encoded); err != nil {
			return call.Errorf(call.BadArgument, "%w", err)
		}
	}
	if !u.deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, u.deadline, ErrTimedOut)
		defer cancel()
	}
	at := newAttempt(ctx, u.node, t, u.id, u.depth)
	defer at.end()
	if u.fetchArg != nil {
		var v any
		var err error
		if Blocking(at, func() { v, err = u.fetchArg(ctx) }); err != nil {
			return err
		}
		a, _ = v.(A)
	}
	v, err := u.def.call(at, u.traceparent, a)
	if err == nil {
		u.live.mu.Lock()
		if !u.isDone() && !u.ranLocally {
			u.value, u.ranLocally = v, true
		}
		u.live.mu.Unlock()
		return nil
	}
	wraps := u.def.knownErrorsIn(err)
	u.live.mu.Lock()
	u.knownErrors = wraps
	u.live.mu.Unlock()
	return classifyError(ctx, err)
}

// Retried implements home.RetryWatcher.
func (u *liveCall[A, R]) Retried(_ uint64, r home.Reply) {
	u.live.mu.Lock()
	defer u.live.mu.Unlock()
	if r.Node == u.node.peerID() {
		r.Err = home.Wrapping(r.Err, u.knownErrors)
	}
	u.live.lastFailure = func() error { return u.def.withDecodedErrors(r.Err, r.Value) }
}

// keep implements fileKeeper.
func (u *liveCall[A, R]) keep(files []*fileRef) {
	u.live.mu.Lock()
	defer u.live.mu.Unlock()
	u.files = append(u.files, files...)
}

// Settle implements home.Live.
func (u *liveCall[A, R]) Settle(r home.Reply) {
	f := &u.Future
	if receipt, ok := retained.ParseReceipt(u.resultKey, r.Value); ok && r.Err == nil {
		u.step.claim(receipt) // before the keeper learns that the outcome is recorded, and may ask about it
	}
	u.live.mu.Lock()
	switch {
	case r.Err != nil:
		f.value, f.err = *new(R), u.node.translateEnded(u.explainError(r.Err))
		if u.live.raw = r.Value; r.Node == u.node.peerID() {
			f.err = home.Wrapping(f.err, u.knownErrors)
		}
	case !u.ranLocally:
		if u.live.raw = r.Value; u.live.raw == nil {
			u.live.raw = []byte{}
		}
	}
	u.live.ranOn = string(r.Node)
	stop := u.stopWatching
	if u.releaseSlot != nil {
		u.releaseSlot() // before Wait returns: then there is room for another call
	}
	if u.onSettle != nil {
		u.onSettle(u.live.ranOn, f.err)
	}
	f.settle()
	u.live.mu.Unlock()
	if stop != nil {
		stop()
	}
	if u.afterSettle != nil {
		u.afterSettle()
	}
}

// explainError is what has cancelled the call, in place of that it was. far.mu is held.
func (u *liveCall[A, R]) explainError(err error) error {
	switch {
	case !errors.Is(err, ErrCancelled):
		return markTimedOut(err, u.deadline)
	case u.cause != nil:
		return u.cause
	case u.ctx.Err() != nil:
		return contextError(u.ctx)
	}
	return err
}

// peerID is this node's name among nodes.
func (n *Node) peerID() core.PeerID { return core.PeerID(n.self.identity.ID().String()) }
