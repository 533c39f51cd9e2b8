package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/gossip"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/steal/core"
)

// This file has calls whose argument is the result of another call (After). Between two such calls a large value does not go by way of the caller's node: it stays with the
// node that made it (held.go), and the next call prefers that node for a second. If another node takes the call, it fetches the value from there.
//
// A node can be lost with what it has. Then the call that made the value runs again, on the result of the call before it, and so on, back to a value that the caller's
// node has. To bound that work, the caller's node fetches a copy whenever copyAfter of work would be lost; calls do not wait for the copy.
//
// Rejected: to give back what nodes hold (a message for each step; they forget by themselves); two copies of each result (moves every one).

const (
	copyAfter = 10 * time.Second
	// stepCost is what a call counts for at least, so that a long chain of short ones is cut, too.
	stepCost = time.Millisecond
)

// After calls the function with the result of another call, as soon as there is one, and returns the new call's Future at once. If the other call fails, so does this one,
// with the same error. Options count from when the call begins. A chain of calls:
//
//	state := node.Ready(first)
//	for range 1000 {
//		state = step.After(ctx, n, state)
//	}
//	last, err := state.Wait(ctx)
//
// A result of 64 KiB or more that another node made for After, not for Go, stays there until a call or Wait needs it elsewhere. The next call prefers that node for a second. If
// the node is lost, what it had made is computed again: functions may run more than once, here as elsewhere. As any argument, the value is read-only. A node
// keeps such results in up to an eighth of its memory, those that a call has used for ten seconds, others for ten minutes.
func (f Func[A, R]) After(ctx context.Context, n *Node, a *Future[A], o ...CallOption) *Future[R] {
	if n == nil {
		n = Here(ctx)
	}
	switch {
	case f.d == nil:
		return failed[R](errNoFunction)
	case n == nil:
		return failed[R](errNoNode)
	case !n.isReady():
		return failed[R](errNotReady)
	case a == nil:
		return failed[R](errors.New("cannot wait for a Future that is nil"))
	}
	if opt, err := f.d.options(o); err != nil || opt.durable != "" {
		return failed[R](cmp.Or(err, errors.New("the Durable option works only with Call, Go and MapSlice")))
	}
	s := &step[A, R]{f: f, node: n, options: o, making: make(chan struct{}, 1)}
	own, cancel := context.WithCancelCause(ctx)
	future := new(Future[R])
	future.far = &far[R]{made: s, cancel: func(cause error) { cancel(cmp.Or(cause, context.Canceled)) }}
	n.work.watch(func() {
		defer context.AfterFunc(n.work.table.Life(), func() { cancel(ErrDraining) })()
		s.begin(own, a)
		cancel(nil)
		future.settle()
	})
	return future
}

// A made value is the result of a call of After that has ended.
type made[R any] interface {
	// place returns the node that has the value and the key under which it does; none: the value is here.
	place(ctx context.Context) (heldRef, R, error)
	// value returns the value. If it is lost, the call runs again.
	value(ctx context.Context) (R, error)
	// work returns about how long it takes to make the value again.
	work() time.Duration
}

// A step is a call of After, with what it has made.
type step[A, R any] struct {
	f       Func[A, R]
	node    *Node
	options []CallOption
	making  chan struct{} // held while the call runs again

	mu     sync.Mutex // guards what follows; it is held for moments only
	before *Future[A] // nil: not needed any more
	at     heldRef    // where the result lies; zero: here only
	here   bool       // result is the value
	result R
	err    error
	took   time.Duration // to make it, from the last value before it that is here
}

// begin waits for the call before, runs this one, and has its result copied if much work could be lost.
func (s *step[A, R]) begin(ctx context.Context, before *Future[A]) {
	if err := before.until(ctx); err != nil {
		s.has(heldRef{}, *new(R), err)
		return
	}
	start := time.Now()
	at, v, err := s.run(ctx, before, true)
	if err != nil || at == (heldRef{}) {
		s.has(at, v, err)
		return
	}
	took := before.work() + max(stepCost, time.Since(start))
	if took > copyAfter {
		took = 0 // the calls behind this one need no copy for what came before
		defer s.node.work.watch(s.copyHere)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.before, s.at, s.took = before, at, took
}

// has records that this node has the value, or why there is none, and where it lies besides. The calls before this one are not needed any more.
func (s *step[A, R]) has(at heldRef, v R, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.at, s.here, s.result, s.err, s.before, s.took = at, true, v, err, nil, 0
}

// run runs the call where its argument lies, or near that. stay: a large result stays with the node that has made it.
func (s *step[A, R]) run(ctx context.Context, before *Future[A], stay bool) (at heldRef, v R, err error) {
	plain := s.node.hasFirstRelease()
	for again := plain; ; again = true {
		var from heldRef
		var a A
		if from, a, err = before.place(ctx); from.node != "" && (again || !s.node.isThere(from)) {
			from = heldRef{}
			a, err = before.Wait(ctx)
		}
		if err != nil {
			return at, v, err
		}
		placed := func(o *callOptions) {
			if o.from = from; from.node != "" {
				o.source = func(ctx context.Context) (any, error) { return before.Wait(ctx) }
			}
			if stay && !plain {
				rand.Read(o.keep[:]) // never fails
			}
		}
		v, err = s.f.Go(ctx, s.node, a, append(slices.Clip(s.options), placed)...).Wait(ctx)
		if stays := (*staysThere)(nil); errors.As(err, &stays) {
			return stays.at, v, nil
		}
		switch {
		case !plain && errors.Is(err, ErrArgument): // a node of an earlier release does not know where to get it
			plain = true
		case again || !errors.Is(err, call.ErrGone):
			return at, v, err
		}
	}
}

// hasFirstRelease reports whether a member refuses calls with what After adds. Later releases that know nothing of After skip most of it.
func (n *Node) hasFirstRelease() bool {
	return n.network != nil && slices.ContainsFunc(n.network.cluster.Members(), func(m gossip.Member) bool {
		return m.State.Present() && m.Record != nil && m.Record.Stealing == gossipcore.VersionRange{}
	})
}

// place implements made.
func (s *step[A, R]) place(context.Context) (heldRef, R, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.at, s.result, s.err
}

// value implements made.
func (s *step[A, R]) value(ctx context.Context) (v R, err error) {
	s.mu.Lock()
	at, here, v, err := s.at, s.here, s.result, s.err
	s.mu.Unlock()
	if here {
		return v, err
	}
	if v, err = s.fetch(ctx, at); err == nil {
		s.has(at, v, nil)
		return v, nil
	}
	if no := (*refusal)(nil); errors.As(err, &no) { // calls there can still have it
		return v, home.Failed(s.f.d.wire, core.PeerID(at.node), 0, call.BadResult, "the result cannot be sent from the node that computed it: "+no.why)
	}
	return s.makeAgain(ctx)
}

// makeAgain runs the call again, since its result is lost, unless another caller has had it run meanwhile.
func (s *step[A, R]) makeAgain(ctx context.Context) (v R, err error) {
	select {
	case s.making <- struct{}{}:
		defer func() { <-s.making }()
	case <-ctx.Done():
		return v, whyOver(ctx)
	}
	s.mu.Lock()
	before, here, v, err := s.before, s.here, s.result, s.err
	s.mu.Unlock()
	if here {
		return v, err
	}
	if _, v, err = s.run(ctx, before, false); ctx.Err() != nil {
		return v, whyOver(ctx) // another caller may wait longer
	}
	if err == nil { // else the next caller may find a node that can run it
		s.has(heldRef{}, v, nil)
	}
	return v, err
}

// work implements made.
func (s *step[A, R]) work() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.took
}

// fetch brings the value here.
func (s *step[A, R]) fetch(ctx context.Context, at heldRef) (v R, err error) {
	b, err := s.node.fetchHeld(ctx, at, "")
	if err != nil {
		return v, err
	}
	return s.f.d.result.Decode(b)
}

// copyHere fetches a copy while the value stays where it is. Without one, the call runs again if its result is needed.
func (s *step[A, R]) copyHere() {
	ctx := s.node.work.table.Life()
	at, _, _ := s.place(ctx)
	if v, err := s.fetch(ctx, at); err == nil {
		s.has(at, v, nil)
	}
}

// A staysThere is the outcome of a call whose result has stayed at the node that ran it.
type staysThere struct{ at heldRef }

func (s *staysThere) Error() string { return "the result is stored on node " + s.at.node }

// place returns the result, or where it lies.
func (f *Future[R]) place(ctx context.Context) (at heldRef, v R, err error) {
	if f.far != nil && f.far.made != nil {
		return f.far.made.place(ctx)
	}
	v, err = f.Wait(ctx)
	return at, v, err
}

// work returns about how long it takes to make a result again that is not here.
func (f *Future[R]) work() time.Duration {
	if f.far != nil && f.far.made != nil {
		return f.far.made.work()
	}
	return 0
}
