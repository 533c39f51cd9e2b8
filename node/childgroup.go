package node

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"
)

// A childGroup is the context of children that fail together, as those of a MapSlice inside a function do. The first
// child that fails cancels the group itself, because its parent may be busy with a sibling for a long time.
//
// A recursion has a group at each level. A nested group creates its cancellable context only when Done or a failure needs
// it, and until then has the state of the outermost group.
type childGroup struct {
	caller      *attempt    // the function that starts the children
	outer       *childGroup // the group of which caller is a member; nil if this group is not nested
	outermost   *childGroup
	ownCtx      atomic.Pointer[ownContext] // set from the start unless the group is nested
	firstFailed atomic.Pointer[untypedFuture]
	hasEnded    atomic.Bool
	hasFailures atomic.Bool // only in the outermost group: a group below it has been cancelled before its children ended
}

func newChildGroup(ctx context.Context, caller *attempt) *childGroup {
	g, own := &childGroup{caller: caller}, new(ownContext)
	own.Context, own.cancel = context.WithCancelCause(ctx)
	g.outermost = g
	g.ownCtx.Store(own)
	return g
}

// groupForSlice returns the group for a MapSlice that the function caller has called with ctx.
//
// A member of a group has no Future that a program could cancel, and it cannot return while its own goroutine is in
// MapSlice. Only its group can cancel it meanwhile, so the new group does not need the member's own context, which is costly.
func groupForSlice(ctx context.Context, caller *attempt) *childGroup {
	outer, isMember := caller.parentCtx.(*childGroup)
	if isMember && ctx == context.Context(caller) && !caller.returned.Load() && caller.onOwnGoroutine() {
		return &childGroup{caller: caller, outer: outer, outermost: outer.outermost}
	}
	return newChildGroup(ctx, caller)
}

// Deadline implements context.Context.
func (g *childGroup) Deadline() (time.Time, bool) { return g.outermost.ownCtx.Load().Deadline() }

// Done implements context.Context.
func (g *childGroup) Done() <-chan struct{} { return g.ensureOwnContext().Done() }

// Err implements context.Context.
func (g *childGroup) Err() error {
	if g.ownCtx.Load() != nil || g.hasEnded.Load() || g.outermost.hasFailures.Load() || g.outermost.Err() != nil {
		return g.ensureOwnContext().Err()
	}
	return nil
}

// Value implements context.Context.
func (g *childGroup) Value(key any) any {
	if _, ok := key.(attemptKey); ok {
		return g.caller
	}
	return cmp.Or(g.ownCtx.Load(), g.outermost.ownCtx.Load()).Value(key)
}

// ensureOwnContext returns the group's cancellable context, and creates it on first use.
func (g *childGroup) ensureOwnContext() *ownContext {
	if g.ownCtx.Load() == nil {
		own := new(ownContext)
		own.Context, own.cancel = context.WithCancelCause(g.outer.ensureOwnContext().Context)
		if !g.ownCtx.CompareAndSwap(nil, own) {
			own.cancel(nil)
		}
	}
	own := g.ownCtx.Load()
	if g.hasEnded.Load() {
		own.cancel(nil)
	}
	return own
}

// end cancels the group's context. isComplete says that all children have returned, so that no nested group is left.
func (g *childGroup) end(isComplete bool) {
	if !isComplete {
		g.outermost.hasFailures.Store(true)
	}
	g.hasEnded.Store(true)
	if own := g.ownCtx.Load(); own != nil {
		own.cancel(nil)
	}
}

// fail records that a child has ended with an error, and cancels its siblings.
func (g *childGroup) fail(child *untypedFuture) {
	g.firstFailed.CompareAndSwap(nil, child)
	g.end(false)
}

// hasFailed reports whether a child has failed. g may be nil.
func (g *childGroup) hasFailed() bool { return g != nil && g.firstFailed.Load() != nil }

// watch makes the failure of a call with options cancel the group. Other children find the group through their context,
// which needs no allocation.
func (g *childGroup) watch(child *untypedFuture) {
	if child.parentStack != nil {
		return
	}
	child.onEnd(func(failed bool) {
		if failed {
			g.fail(child)
		}
	})
}

// failGroup cancels the group of a child that has ended with an error, if it belongs to one.
func (k *childState) failGroup(f *untypedFuture) {
	if g, ok := k.attempt.parentCtx.(*childGroup); ok {
		g.fail(f)
	}
}

// firstFailure cancels a group after the wait for children[seen] has returned err. It returns the position and the error
// of the child that failed first, after waiting up to cancelGracePeriod for the children on other cores.
func firstFailure[R any](ctx context.Context, g *childGroup, children []*Future[R], seen int, err error) (int, error) {
	first := seen
	g.fail(children[seen].untyped)
	grace, cancel := context.WithTimeout(ctx, cancelGracePeriod)
	defer cancel()
	for k, child := range slices.Backward(children) {
		switch f := child.untyped; {
		case f == g.firstFailed.Load() && k != seen:
			first = k
			_, err = child.Wait(g)
		case f.isDone() || f.child == nil:
		case f.child.whereabouts.Load() == childInDeque:
			_ = f.await(g) // this only removes the child, and keeps the worker
		case f.child.whereabouts.Load() == childOnOtherCore && grace.Err() == nil:
			_ = f.await(grace)
		}
	}
	return first, err
}

// maxChildWindow limits the unfinished calls of a MapSlice that runs inside a function. It is enough to keep all cores
// and peers busy, and less than the capacity of a deque.
const maxChildWindow = 512

func (s *typedSlices[A, R]) mapAsChildren(ctx context.Context, n *Node, o []CallOption, most int) error {
	above := attemptOf(ctx)
	group, in := groupForSlice(ctx, above), s.in
	defer func() { group.end(len(s.out) == len(in)) }()
	if above.onOwnGoroutine() {
		previous := above.stack.SetTaskContext(group)
		defer above.stack.SetTaskContext(previous)
	}
	s.out = make([]R, 0, len(in))
	window := make([]*Future[R], 0, 8) // a constant size keeps the window of a small slice on the stack
	for i := 0; i < len(in) || len(window) > 0; {
		for i < len(in) && len(window) < most {
			child := s.f.Go(group, n, in[i], o...)
			group.watch(child.untyped)
			window = append(window, child)
			i++
		}
		// Join the older half of the window from newest to oldest, because newer children are cheaper to join.
		half := (len(window) + 1) / 2
		if i == len(in) {
			half = len(window)
		}
		for k := half - 1; k >= 0; k-- {
			if _, err := window[k].Wait(group); err != nil {
				first, err := firstFailure(ctx, group, window, k, err)
				return &MapError{Index: len(s.out) + first, Err: err}
			}
		}
		for k := range half {
			v, _ := window[k].Wait(group)
			s.out = append(s.out, v)
		}
		window = append(window[:0], window[half:]...)
	}
	return nil
}
