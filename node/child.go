package node

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"

	"github.com/filchsched/filch/exec"
	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/node/home"
)

// MaxNesting is how deep calls may nest: a call beyond it fails with ErrTooDeep. Children that no other core takes run
// on their parent's goroutine, and Go limits its stack.
const MaxNesting = 1 << 16

// A spawned child waits in a deque of the engine until its parent, another core, or the exporter takes it.
type spawnedChild interface {
	runHere(c *exec.Ctx)
	leave(n *Node, t exec.Taken[spawnedChild, struct{}])
}

// childTask is what the engine knows of children: how one runs.
var childTask = exec.Define(func(c *exec.Ctx, s spawnedChild) struct{} {
	s.runHere(c)
	return struct{}{}
})

// A child is a call inside a function until it has ended: its context and its argument. While it stays on this node it is in
// no table and is never encoded. Its Future stays with the caller; the child's memory serves the next one (recycle).
type child[A, R any] struct {
	attempt
	def    *definition[A, R]
	arg    A
	future *Future[R]
}

// spawn makes a child of the running function, on its own goroutine.
func (d *definition[A, R]) spawn(ctx context.Context, above *attempt, a A) *Future[R] {
	if above.depth >= MaxNesting {
		return failedFuture[R](home.Failed(d.wireName, "", 0, call.TooDeep, fmt.Sprintf("%v: the limit is %d levels", home.ErrTooDeep, MaxNesting)))
	}
	k, ok := above.freeChildren.(*child[A, R])
	if direct, _ := ctx.(*attempt); !ok || k.def != d || direct != above || !k.attempt.renew() {
		k = &child[A, R]{def: d}
		k.attempt.self = k
		k.attempt.parent, k.attempt.node, k.attempt.caller = ctx, above.node, above
		k.attempt.depth, k.attempt.needsOwnDone = above.depth+1, true
		k.attempt.joinTree()
		above.freeChildren = nil // of another function: a list of all would have no end
	} else {
		above.freeChildren = k.attempt.nextFree
	}
	above.childCount++
	above.childrenInUse++
	k.attempt.number = above.childCount
	f := &Future[R]{owner: above.stack, child: &k.attempt}
	k.arg, k.future = a, f
	f.join = childTask.Spawn(above.stack, k)
	if x := &above.node.exporter; x.wanted.Load() {
		x.wake() // behind the spawn: the exporter sleeps if it finds no child
	}
	return f
}

// recycle keeps the memory of a child for the next one that its parent spawns, when the parent has joined it. A child that has
// made a context of its own, or has children that were not joined, may still be referred to.
func (a *attempt) recycle() {
	if a.ownCtx.Load() == nil && a.childrenInUse == 0 && a.parent == context.Context(a.caller) {
		a.caller.childrenInUse--
		a.nextFree, a.caller.freeChildren = a.caller.freeChildren, a.self
	}
}

// renew makes a recycled child a new one, unless a goroutine that the function has left behind has asked for its context since. If it
// asks later, its context ends with the new child.
func (a *attempt) renew() bool {
	a.returned.Store(false)
	if a.ownCtx.Load() != nil {
		a.end()
		return false
	}
	a.childCount = 0
	return true
}

// runHere runs the child on a stack of this node.
func (k *child[A, R]) runHere(c *exec.Ctx) {
	k.attempt.stack = c
	f, a := k.future, k.arg
	k.future, k.arg = nil, *new(A)
	if err := k.cancelReason(); err != nil {
		f.err = err
	} else {
		f.value, f.err = k.def.run(&k.attempt, a)
	}
	k.attempt.end()
	if !f.settle() {
		k.attempt.childrenInUse++ // Cancel may be at it
	}
}

// cancelReason returns why the child need not run any more, or nil.
func (k *child[A, R]) cancelReason() error {
	if k.attempt.contextErr() != nil {
		return contextError(&k.attempt)
	}
	if k.attempt.caller.returned.Load() {
		return errReturned
	}
	return nil
}

// run calls the function with a value, and makes a *TaskError of what goes wrong.
func (d *definition[A, R]) run(at *attempt, a A) (v R, err error) {
	returned := false
	defer func() {
		if !returned {
			v, err = *new(R), d.panicError(at, recover())
		}
	}()
	if v, err = d.call(at, "", a); err != nil {
		deadline, _ := at.Deadline()
		err = markTimedOut(d.childError(at, err), deadline) // failure calls its Error, which may panic: that of a nil pointer does
	}
	returned = true
	return v, err
}

// call is the function, or with Config.EncodeAlways what is left of it by way of encodings.
func (d *definition[A, R]) call(at *attempt, traceparent string, a A) (R, error) {
	c := &at.node.config
	if c.Observer == nil && !c.EncodeAlways {
		return d.fn(at, a)
	}
	fn := d.fn
	if c.EncodeAlways {
		fn = func(ctx context.Context, a A) (R, error) { return d.callEncoded(ctx, at.node, a) }
	}
	return callObserved(at, d.name, traceparent, a, fn)
}

// childError is an error of the function as its caller gets it, here as from elsewhere.
func (d *definition[A, R]) childError(at *attempt, err error) error {
	var is *home.TaskError
	if errors.As(err, &is) && is.Function == d.fullName() && err == error(is) {
		return err // of a call that it passes on
	}
	return home.Wrapping(d.childFailed(at, call.KindOf(classifyError(at, err)), err.Error()), d.knownErrorsIn(err))
}

// childFailed returns the error of a child that ran on its parent's node. Such a child is tried only once.
func (d *definition[A, R]) childFailed(at *attempt, kind call.Failure, reason string) *TaskError {
	e := home.Failed(d.wireName, at.node.peerID(), Attempt(at).N, kind, reason)
	e.NodeName, e.Tries = at.node.config.Name, 1
	return e
}

func (d *definition[A, R]) panicError(at *attempt, v any) error {
	if v == nil {
		v = exec.ErrGoexit
	}
	if err, ok := v.(error); ok && errors.Is(err, exec.ErrTooDeep) { // of the engine, which knows the size of the stack
		return d.childFailed(at, call.TooDeep, home.ErrTooDeep.Error())
	}
	stack := string(debug.Stack())
	if _, after, ok := strings.Cut(stack, "panic("); ok {
		stack = "panic(" + after
	}
	return d.childFailed(at, call.Panicked, fmt.Sprintf("panic: %v", v)+call.StackMark+stack)
}
