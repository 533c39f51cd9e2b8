package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/node/home"
)

// Permanent returns an error with which a function fails for good: Retries do not try it again. errors.Is and errors.As see err in it, and of nil it
// is nil. A failure of a call that a function passes on is permanent if it was. Nodes of earlier releases try it again all the same.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &call.Error{Kind: call.Permanent, Err: err}
}

// withEncodedErrors returns an error of the function with what travels of it to the caller's node.
func (d *definition[A, R]) withEncodedErrors(err error) error {
	if known := d.encodeError(err); known != nil {
		return &call.Wrapping{Err: err, Known: known}
	}
	return err
}

// withDecodedErrors returns a failure with what another node has sent of the function's error.
func (d *definition[A, R]) withDecodedErrors(err error, known []byte) error {
	return home.Wrapping(err, d.decodeError(known))
}

// asRemoteError is an error of the function as it would arrive from another node.
func (d *definition[A, R]) asRemoteError(err error) error {
	if _, passedOn := err.(*home.TaskError); passedOn {
		return err
	}
	return &call.Error{Kind: call.KindOf(err), Err: call.Joined(err.Error(), d.knownErrorsIn(err))}
}

// classifyError returns the error of a function that ran with ctx. If the function reports a deadline of its own, such as
// that of a database query, the error is marked as an ordinary failure, because the call has not timed out.
func classifyError(ctx context.Context, err error) error {
	switch {
	case !errors.Is(err, context.DeadlineExceeded), errors.Is(err, ErrTimedOut), errors.Is(ctx.Err(), context.DeadlineExceeded):
		return err
	case errors.As(err, new(interface{ FailureKind() call.Failure })):
		return err
	}
	return &call.Error{Kind: call.Failed, Err: err}
}

// isBareTimeout reports whether err is ErrTimedOut without the failure of an attempt.
func isBareTimeout(err error) bool {
	return err != nil && errors.Is(err, ErrTimedOut) && !errors.As(err, new(*TaskError))
}

// timedOutAfter adds the failure of the last attempt, which may be nil, to the error for a deadline.
func timedOutAfter(timeout, last error) error {
	if last == nil {
		return timeout
	}
	return fmt.Errorf("%w; the last attempt had failed: %w", timeout, last)
}

// contextError returns why the context of a call has ended. A deadline is the call's, whatever cause the caller has given
// it.
func contextError(ctx context.Context) error {
	err := context.Cause(ctx)
	switch {
	case err == context.DeadlineExceeded:
		return ErrTimedOut
	case errors.Is(ctx.Err(), context.DeadlineExceeded) && !errors.Is(err, ErrTimedOut):
		return fmt.Errorf("%w: %w", ErrTimedOut, err)
	}
	return err
}

// markTimedOut returns a failure behind the deadline as one of ErrTimedOut. A function that gives up at its deadline fails in
// its own words, and whether its call was cancelled before is decided by microseconds.
func markTimedOut(err error, deadline time.Time) error {
	e, ok := err.(*home.TaskError)
	if !ok || deadline.IsZero() || call.Failure(e.Exit) != call.Failed || time.Now().Before(deadline) {
		return err
	}
	timedOut := *e
	timedOut.Exit = int(call.TimedOut)
	return &timedOut
}

// Kinds of failures of calls, for errors.Is.
var (
	// ErrPanic: the function panicked. The *TaskError has the stack.
	ErrPanic = home.ErrPanic
	// ErrArgument: the argument could not be decoded where the call ran.
	ErrArgument = home.ErrArgument
	// ErrResult: the result could not be encoded where the call ran, or not be decoded here.
	ErrResult = home.ErrResult
	// ErrPermanent: the function has returned its error as Permanent. Another failure of a call with Retries has used these up.
	ErrPermanent = home.ErrPermanent
	// ErrTooDeep: more than MaxNesting calls are one inside of the other.
	ErrTooDeep = home.ErrTooDeep
	// ErrTimedOut: the deadline of the call has passed. It is a context.DeadlineExceeded, too. A function that returns
	// context.DeadlineExceeded for a deadline of its own has not timed out.
	ErrTimedOut = home.ErrTimedOut
	// ErrUnknownFunction: the node that was to run the call does not have the function in this version. The *TaskError
	// names the node.
	ErrUnknownFunction = home.ErrUnknownFunction
	// ErrLost: the nodes that ran the call were lost, and so often that the call is the likely cause.
	ErrLost = home.ErrLost
	// ErrNoCapableNode: no known member could run the call, by what was asked for; the reasons are counted.
	ErrNoCapableNode = errors.New("no node can run the call")
	// ErrDraining: the node ends, or has ended, and takes no calls; those under way have no result.
	ErrDraining = errors.New("the node is shutting down")
)

// startError returns why a call has not begun: its context has ended, or err.
func (n *Node) startError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return contextError(ctx)
	}
	return n.translateEnded(err)
}

// translateEnded translates ErrEnded into this package's ErrDraining.
func (n *Node) translateEnded(err error) error {
	if errors.Is(err, ErrEnded) {
		return ErrDraining
	}
	return err
}
