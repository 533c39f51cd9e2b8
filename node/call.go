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
		return failed[R](errNoFunction)
	}
	above := attemptOf(ctx)
	if above != nil {
		if n == nil {
			n = above.node
		}
		if n == above.node && len(o)+len(f.d.with) == 0 && above.here() {
			return f.d.spawn(ctx, above, a)
		}
	}
	if n == nil {
		return failed[R](errNoNode)
	}
	opt, err := f.d.options(o)
	if err != nil {
		return failed[R](err)
	}
	if opt.durable != "" {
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
	future := f.Go(ctx, n, a, append(slices.Clip(o), atOnce)...)
	if future.has() && future.err == home.ErrFull {
		return nil, false
	}
	return future, true
}

var errNoNode = errors.New("no node was given for the call: pass a node, or make the call inside a function that filch is running")

var errNoFunction = errors.New("the Func is uninitialized: create it with Define")

// An outside call is in the table of its node: called from outside of a function, or with options, or taken out of
// a deque for a peer.
type outside[A, R any] struct {
	Future[R]
	far         far[R]
	d           *definition[A, R]
	by          *codecs[A, R] // that the call travels by
	node        *Node
	arg         A
	encoded     []byte // before the first run, so that what a run changes does not reach the next; nil: when needed
	deadline    time.Time
	place       atomic.Pointer[home.Place] // in the table; nil until it is known
	depth       int32
	id          string                             // as a child; "": none
	traceparent string                             // of the caller; "": none
	ctx         context.Context                    // the caller's
	stop        func()                             // ctx is not to be watched any more; guarded by far.mu
	cause       error                              // of Future.Cancel; guarded by far.mu
	ran         bool                               // a run on this node has left the result; guarded by far.mu
	wraps       []error                            // known errors in that of the last run on this node; guarded by far.mu
	files       []*fileRef                         // that came for the result, until it is decoded; guarded by far.mu
	from        heldRef                            // where the argument lies; zero: in arg
	source      func(context.Context) (any, error) // brings it here
	key         heldKey                            // under which the result may stay where it is made; zero: it comes here
	step        stepOptions                        // of After
	done        func()                             // called behind the future; nil: nothing
	leave       func()                             // gives up its place in a bound; nil: it has none
	settled     func(node string, err error)       // see callOptions.settled; may be nil
}

func newOutside[A, R any](d *definition[A, R], n *Node, a A) *outside[A, R] {
	u := &outside[A, R]{d: d, by: &d.codecs, node: n, arg: a}
	u.Future.far = &u.far
	u.far.decode = func(b []byte, err error) (v R, _ error) {
		if err != nil {
			return v, d.why(err, b)
		}
		if r, ok := retained.ParseReceipt(u.key, b); ok {
			return v, &staysThere{heldRef{u.far.from, r.Key}, r.Digest}
		}
		v, err = d.decoded(n, u.by, b)
		u.files = nil
		return v, err
	}
	return u
}

func (d *definition[A, R]) submit(ctx context.Context, n *Node, above *attempt, a A, o *callOptions) *Future[R] {
	if err := ctx.Err(); err != nil {
		return failed[R](whyOver(ctx))
	}
	u := newOutside(d, n, a)
	u.settled = o.settled
	if above != nil {
		u.depth, u.id = above.depth+1, above.id()
		if !o.weighted {
			o.Nice = above.nice()
		}
		if above.here() {
			above.born++
			u.id = fmt.Sprint(u.id, ".", above.born)
		}
		if u.depth > MaxNesting {
			return failed[R](home.Failed(d.wire, "", 0, call.TooDeep, fmt.Sprintf("%v: the limit is %d levels", home.ErrTooDeep, MaxNesting)))
		}
	}
	if o.timeout > 0 {
		ctx, u.stop = context.WithTimeoutCause(ctx, o.timeout, ErrTimedOut)
	}
	u.ctx, u.traceparent = ctx, n.traceparent(ctx)
	u.deadline, _ = ctx.Deadline()
	calls, by, err := d.callsOf(ctx, n, above, o)
	if err == nil {
		if u.by, u.from, u.source, u.step = by, o.from, o.source, o.step; by == &d.codecs {
			u.key = o.keep
		}
		if u.step.holes != "" {
			u.from = heldRef{}
		}
		err = u.encodeNow(o)
	}
	if err != nil {
		return u.notBegun(err)
	}
	return u.begin(func() (home.Place, error) {
		if above != nil {
			return calls.GoInside(u)
		}
		return u.within(n.bound(d.wire, o.inFlight), calls, !o.atOnce)
	})
}

// within puts a call that was made outside of a function into the table when there is room, also within the caller's own bound; nil: there is none.
func (u *outside[A, R]) within(bound *home.Flight, calls home.LiveCalls, wait bool) (at home.Place, err error) {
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
	u.leave = func() { bound.Leave(1) }
	if at, err = put(u.ctx, u); err != nil {
		u.leave()
	}
	return at, err
}

// bound returns what counts the calls of a function that at most so many are to be under way of; nil: there is no such bound.
func (n *Node) bound(wire string, most int) *home.Flight {
	if most == 0 {
		return nil
	}
	key := boundKey{wire, most}
	if f, ok := n.plainCalls.Load(key); ok {
		return f.(*home.Flight)
	}
	f, _ := n.plainCalls.LoadOrStore(key, n.work.table.NewFlight(most))
	return f.(*home.Flight)
}

// A boundKey finds them in Node.plainCalls.
type boundKey struct {
	function string
	most     int
}

// notBegun is the future of a call that has not begun.
func (u *outside[A, R]) notBegun(err error) *Future[R] {
	err = u.node.notBegun(u.ctx, err) // before the context ends here
	if u.stop != nil {
		u.stop()
	}
	return failed[R](err)
}

// encodeNow encodes the argument at once if a run could change it for the next, or if the call has to leave: then the caller gets
// the error at once if it cannot.
func (u *outside[A, R]) encodeNow(o *callOptions) error {
	if o.encoded != nil && u.by == &u.d.codecs {
		u.encoded = o.encoded
		return nil
	}
	leaves := len(o.Where.On) > 0 && !slices.Contains(o.Where.On, u.node.ID()) && !slices.Contains(o.Where.On, u.node.config.Name)
	if o.Retries == 0 && !leaves || u.from.node != "" {
		return nil
	}
	b, err := u.by.args.Append([]byte{}, u.arg)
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
		return home.Failed(u.d.wire, "", 0, call.BadArgument, fmt.Sprintf("the argument cannot be encoded: %v", err))
	case !errors.Is(err, call.ErrStays) && !errors.Is(err, call.ErrTooLarge):
		return fmt.Errorf("%s: the argument cannot be encoded: %w", u.d.shown(), err)
	}
	return nil // else it stays here, and is tried again with the same value
}

// maxEnvelope is more than an envelope takes.
const maxEnvelope = 1 << 10

// begin puts the call into the table, and has it cancelled with its context.
func (u *outside[A, R]) begin(put func() (home.Place, error)) *Future[R] {
	u.far.cancel = func(cause error) {
		u.far.mu.Lock()
		u.cause = cmp.Or(cause, context.Canceled)
		u.far.mu.Unlock()
		u.cancelInTable()
	}
	at, err := put()
	if err != nil {
		return u.notBegun(err)
	}
	u.place.CompareAndSwap(nil, &at) // it may have moved already
	if u.ctx.Done() != nil {
		u.stopWith(context.AfterFunc(u.ctx, u.cancelInTable))
	}
	return &u.Future
}

func (u *outside[A, R]) cancelInTable() {
	if at := u.place.Load(); at != nil {
		at.Cancel()
	}
}

// Moved implements home.Live.
func (u *outside[A, R]) Moved(to home.Place) {
	u.place.Store(&to)
	u.far.mu.Lock()
	cancelled := u.cause != nil
	u.far.mu.Unlock()
	if cancelled || u.ctx.Err() != nil {
		to.Cancel()
	}
}

// stopWith has the context not watched any more when the call has ended.
func (u *outside[A, R]) stopWith(watch func() bool) {
	u.far.mu.Lock()
	defer u.far.mu.Unlock()
	if u.has() {
		watch()
		return
	}
	timer := u.stop
	u.stop = func() {
		watch()
		if timer != nil {
			timer()
		}
	}
}

// callsOf returns the calls of the function under options, and how their values travel. Calls without options are
// cached. above is the running call that makes this one, or nil.
func (d *definition[A, R]) callsOf(ctx context.Context, n *Node, above *attempt, o *callOptions) (home.LiveCalls, *codecs[A, R], error) {
	plain, descends := o.plain(), above != nil && above.node == n && !o.weighted
	if plain && descends {
		c, err := d.descendantCalls(n, above, false)
		return c, &d.codecs, err
	}
	if plain {
		if c, ok := n.plainCalls.Load(d.wire); ok {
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
	t, otherwise := o.advised(n, t)
	c, err := n.work.table.LiveCalls(ctx, t, otherwise)
	if err == nil && plain {
		n.plainCalls.Store(d.wire, c)
	}
	return c, by, err
}

// terms are what calls are leased by, and how their values travel. A value is the same wherever the function runs: calls that the first
// release could change go to nodes that know the exact form, and to others only if nodes are asked for (At, Require) of which none
// knows it, with an argument that arrives as it is.
func (d *definition[A, R]) terms(n *Node, o *callOptions) (core.Terms, *codecs[A, R], error) {
	o.Where.On, o.Where.Avoid = withoutDeadNamesakes(n, o.Where.On), withoutDeadNamesakes(n, o.Where.Avoid)
	t, err := o.terms(n, d.wire)
	if d.first == nil || !errors.Is(err, ErrNoCapableNode) {
		return t, &d.codecs, err
	}
	first, other := o.terms(n, d.shown())
	switch {
	case other != nil:
		return t, &d.codecs, err
	case d.first.changes != nil:
		return t, &d.codecs, fmt.Errorf("%w: all nodes that may run %s have an old release of filch, which could alter the function's result in transit (%v): upgrade those nodes", ErrNoCapableNode, d.shown(), d.first.changes)
	}
	return first, &d.first.calling, nil
}

// plain reports whether nothing was asked for of where or how a call runs.
func (o *callOptions) plain() bool {
	return len(o.zones) == 0 && o.follow == "" && !o.offload && o.from.node == "" && o.Common.Plain()
}

// decoded returns a result, and has the node keep the Files in it for as long as there are copies of them.
func (d *definition[A, R]) decoded(n *Node, by *codecs[A, R], b []byte) (R, error) {
	v, err := by.result.Decode(b)
	for _, r := range refsIn(d.files, v) {
		n.files.referTo(r)
	}
	if err != nil {
		err = home.Failed(d.wire, "", 0, call.BadResult, fmt.Sprintf("the result cannot be decoded: %v", err))
	}
	return v, err
}

// Encode implements home.Live.
func (u *outside[A, R]) Encode(b []byte) ([]byte, error) {
	e := envelope{depth: u.depth, parent: u.id, traceparent: u.traceparent, keep: u.key, claims: true, from: u.from, holes: u.step.holes}
	if !u.deadline.IsZero() {
		e.left = max(1, time.Until(u.deadline))
	}
	b = e.append(b)
	if u.encoded != nil || u.from.node != "" {
		return append(b, u.encoded...), nil
	}
	return u.by.args.Append(b, u.arg)
}

// Run implements function.Local.
func (u *outside[A, R]) Run(ctx context.Context, t *function.Task) error {
	a := u.arg
	if u.encoded != nil {
		var err error
		if a, err = u.by.args.Decode(u.encoded); err != nil {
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
	if u.source != nil {
		var v any
		var err error
		if Blocking(at, func() { v, err = u.source(ctx) }); err != nil {
			return err
		}
		a, _ = v.(A)
	}
	v, err := u.d.call(at, u.traceparent, a)
	if err == nil {
		u.far.mu.Lock()
		if !u.has() && !u.ran {
			u.value, u.ran = v, true
		}
		u.far.mu.Unlock()
		return nil
	}
	wraps := u.d.knownIn(err)
	u.far.mu.Lock()
	u.wraps = wraps
	u.far.mu.Unlock()
	return classified(ctx, err)
}

// Retried implements home.RetryWatcher.
func (u *outside[A, R]) Retried(_ uint64, r home.Reply) {
	u.far.mu.Lock()
	defer u.far.mu.Unlock()
	if r.Node == u.node.peer() {
		r.Err = home.Wrapping(r.Err, u.wraps)
	}
	u.far.lastFailure = func() error { return u.d.why(r.Err, r.Value) }
}

// keep implements fileKeeper.
func (u *outside[A, R]) keep(files []*fileRef) {
	u.far.mu.Lock()
	defer u.far.mu.Unlock()
	u.files = append(u.files, files...)
}

// Settle implements home.Live.
func (u *outside[A, R]) Settle(r home.Reply) {
	f := &u.Future
	if receipt, ok := retained.ParseReceipt(u.key, r.Value); ok && r.Err == nil {
		u.step.claim(receipt) // before the keeper learns that the outcome is recorded, and may ask about it
	}
	u.far.mu.Lock()
	switch {
	case r.Err != nil:
		f.value, f.err = *new(R), u.node.draining(u.why(r.Err))
		if u.far.raw = r.Value; r.Node == u.node.peer() {
			f.err = home.Wrapping(f.err, u.wraps)
		}
	case !u.ran:
		if u.far.raw = r.Value; u.far.raw == nil {
			u.far.raw = []byte{}
		}
	}
	u.far.from = string(r.Node)
	stop := u.stop
	if u.leave != nil {
		u.leave() // before Wait returns: then there is room for another call
	}
	if u.settled != nil {
		u.settled(u.far.from, f.err)
	}
	f.settle()
	u.far.mu.Unlock()
	if stop != nil {
		stop()
	}
	if u.done != nil {
		u.done()
	}
}

// why is what has cancelled the call, in place of that it was. far.mu is held.
func (u *outside[A, R]) why(err error) error {
	switch {
	case !errors.Is(err, ErrCancelled):
		return late(err, u.deadline)
	case u.cause != nil:
		return u.cause
	case u.ctx.Err() != nil:
		return whyOver(u.ctx)
	}
	return err
}

// peer is this node's name among nodes.
func (n *Node) peer() core.PeerID { return core.PeerID(n.self.identity.ID().String()) }
