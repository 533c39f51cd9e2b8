package node

import (
	"context"

	"github.com/filchsched/filch/node/internal/envelope"
)

// An Observer is notified of the calls of typed functions, so that a program can trace or count them across the
// cluster. Set it in Config.Observer. Its methods are called concurrently and should return quickly. A panic in one of
// them fails the call. Without an Observer, calls have no such overhead.
//
// If a call runs more than once, each attempt is observed. Pass the context to [Here], [TaskID] and [Attempt] to
// identify the node, the task and the attempt.
type Observer interface {
	// Traceparent returns the trace header to send with a call that is made with ctx. The result is sent only if it is
	// a valid traceparent header of W3C Trace Context, version 00. Durable calls have no header, because they outlive
	// their caller.
	Traceparent(ctx context.Context) string
	// Running is called before a function runs, on the function's goroutine and with its context. It returns the
	// context that the function receives, which must be derived from ctx. If ended is not nil, it is called afterwards
	// with the function's error, or with ErrPanic after a panic.
	//
	// traceparent is the caller's header. It is empty for a child that stayed on its parent's node, because ctx then
	// has the values of the parent's context.
	Running(ctx context.Context, function, traceparent string) (of context.Context, ended func(error))
}

// traceparent returns the trace header for a call that is made with ctx, or "" if there is no valid one.
func (n *Node) traceparent(ctx context.Context) string {
	if n.config.Observer == nil {
		return ""
	}
	if t := n.config.Observer.Traceparent(ctx); envelope.IsTraceparent(t) {
		return t
	}
	return ""
}

// callObserved calls fn, and notifies the node's Observer before and afterwards if there is one.
func callObserved(at *attempt, function, traceparent string, a any, fn func(context.Context, any) (any, error)) (v any, err error) {
	o := at.node.config.Observer
	if o == nil {
		return fn(at, a)
	}
	ctx, ended := o.Running(at, function, traceparent)
	if ended != nil {
		err = ErrPanic // overwritten unless fn panics
		defer func() { ended(err) }()
	}
	return fn(ctx, a)
}
