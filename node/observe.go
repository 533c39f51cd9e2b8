package node

import (
	"context"
	"regexp"
	"sync"
)

// An Observer follows calls of typed functions through the cluster, so that they can be traced or counted. Its methods are called
// concurrently and should be quick; a panic in them fails the call. Without an Observer a call costs nothing more.
//
// The node that runs a function, and the attempt, are Here, TaskID and Attempt of its context. Of a call that runs more than once, each run is observed.
type Observer interface {
	// Traceparent returns what travels with a call from its caller to the node that runs it: the header of that name in W3C Trace Context, version 00. ctx is the
	// caller's. Anything else than such a header is not sent. Durable calls have none, since they outlive their caller.
	Traceparent(ctx context.Context) string
	// Running is called before a function runs, on its goroutine and with its context. The function gets the context that Running returns, made from ctx.
	// ended is called behind the function, with its error; for a panic that is ErrPanic. nil: not needed. traceparent is that of the caller; it is empty
	// for a child that did not leave its parent's node, whose ctx has the values of its parent's.
	Running(ctx context.Context, function, traceparent string) (of context.Context, ended func(error))
}

// traceparentLen is the length of such a header in version 00.
const traceparentLen = 55

var traceparentPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^00-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$`) })

// traceparent returns what travels with a call that is made with ctx.
func (n *Node) traceparent(ctx context.Context) string {
	if n.config.Observer == nil {
		return ""
	}
	if t := n.config.Observer.Traceparent(ctx); traceparentPattern().MatchString(t) {
		return t
	}
	return ""
}

// callObserved is fn, between the two halves of Observer.Running if there is an Observer.
func callObserved[A, R any](at *attempt, function, traceparent string, a A, fn func(context.Context, A) (R, error)) (v R, err error) {
	o := at.node.config.Observer
	if o == nil {
		return fn(at, a)
	}
	ctx, ended := o.Running(at, function, traceparent)
	if ended != nil {
		err = ErrPanic // until fn has returned
		defer func() { ended(err) }()
	}
	return fn(ctx, a)
}
