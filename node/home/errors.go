package home

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// ErrCancelled is the error of a task that was cancelled before it had an outcome.
var ErrCancelled = errors.New("the job was cancelled")

// reasonCrashLimit is how a home ends a task that took its holders with it too often.
const reasonCrashLimit = "crash-limit"

// A TaskError is how a task failed, with all its retries. errors.Is finds its kind. errors.Is and errors.As also find what the function's error was
// or wrapped: the usual variables of Go's library, and what the function is defined with (node.Types). Of other errors there is the text.
type TaskError struct {
	Node     string // peer ID of the node that ran the last attempt; "" if none did
	Function string // name and version of the function that was called; "" for a command
	Attempt  uint32 // the number of that attempt, counted per job
	Exit     int    // of a command; the kind of the failure of a function, a call.Failure
	Signal   int    // that ended a command; 0: none
	Reason   string // what the function's error said, or why the task could not run
	Stack    string // of a function that panicked

	NodeName string // the name of Node; "" if it is not known
	Tries    int    // how many attempts at this call have failed or were lost, including the last; 0 if that is not known

	wraps error // what the function's error wraps; nil: nothing that is known here
}

// Kinds of failures of functions, for errors.Is.
var (
	ErrPanic           = errors.New("the function panicked")
	ErrArgument        = errors.New("the argument cannot be decoded")
	ErrResult          = errors.New("the result cannot be encoded")
	ErrTooDeep         = errors.New("tasks are nested too deeply")
	ErrUnknownFunction = errors.New("the function is not defined on the node that received the call")
	ErrPermanent       = errors.New("the function failed with an error marked Permanent, so it is not retried")
	ErrLost            = errors.New("the call was abandoned, because too many nodes crashed or became unreachable while running it")
	ErrTimedOut        = fmt.Errorf("the deadline of the call has passed: %w", context.DeadlineExceeded)
)

// Is tells whether a failure is of a kind.
func (e *TaskError) Is(target error) bool {
	if e.Function == "" {
		return false
	}
	switch call.Failure(e.Exit) {
	case call.Panicked:
		return target == ErrPanic
	case call.BadArgument:
		return target == ErrArgument
	case call.BadResult:
		return target == ErrResult
	case call.TooDeep:
		return target == ErrTooDeep
	case call.Unknown:
		return target == ErrUnknownFunction
	case call.Lost:
		return target == ErrLost
	case call.Permanent:
		return target == ErrPermanent
	case call.TimedOut:
		return target == ErrTimedOut || target == context.DeadlineExceeded
	}
	return false
}

// Unwrap returns what is known of the function's error beside its text; nil: nothing.
func (e *TaskError) Unwrap() error { return e.wraps }

// Wrapping returns a failure of a function that wraps the known errors, wherever it ran. Other errors are returned as they are.
func Wrapping(err error, known []error) error {
	e, ok := err.(*TaskError)
	if !ok || len(known) == 0 {
		return err
	}
	with := *e
	with.wraps = call.Joined(e.Reason, known)
	return &with
}

// FailureKind is the kind of the failure of a function that has called another one and passes its failure on.
func (e *TaskError) FailureKind() call.Failure {
	if e.Function == "" {
		return call.Failed
	}
	return call.Failure(e.Exit)
}

// Error tells the reason, and who ran it.
func (e *TaskError) Error() string {
	what := e.Reason
	if what == "" {
		what = fmt.Sprintf("exit %d", e.Exit)
	}
	if e.Function != "" {
		what = e.Function + ": " + what
	}
	if e.Node == "" {
		return what
	}
	if e.Tries == 0 {
		return fmt.Sprintf("%s (on %s)", what, cmp.Or(e.NodeName, e.Node))
	}
	return fmt.Sprintf("%s (attempt %d, on %s)", what, e.Tries, cmp.Or(e.NodeName, e.Node))
}

// failure is like the function failure, but also names the node that ran the call.
func (t *Table) failure(function string, c *core.Commit) error {
	err := failure(function, c)
	if e, ok := err.(*TaskError); ok && t.NameOf != nil {
		e.NodeName = t.NameOf(c.Host)
	}
	return err
}

// A RetryWatcher is a Live or LiveRange that wants to know of failures after which a call is tried again.
type RetryWatcher interface {
	// Retried is called by the driver with the call's index and its failure. It must not block.
	Retried(index uint64, r Reply)
}

// retried passes a failure that is not final to its call.
func (t *Table) retried(c *core.Commit) {
	w, ok := t.WaitingCall(c.Piece.Job, c.Piece.Lo).(RetryWatcher)
	record := t.record(c.Piece.Job)
	if !ok || record == nil {
		return
	}
	function, _ := record.header() // the header of a job of calls is the function's name
	r := Reply{Err: t.failure(string(function), c), Node: c.Host, Attempt: c.Piece.Attempt, Ran: c.Ran}
	if len(c.Values) == 1 {
		r.Value = c.Values[0]
	}
	w.Retried(c.Piece.Lo, r)
}

// failure is what a call of a function that did not succeed returns.
func failure(function string, c *core.Commit) error {
	if c.State == task.Cancelled {
		return ErrCancelled
	}
	kind := call.Failure(c.Exit)
	if c.Exit == 0 && c.Reason == reasonCrashLimit {
		kind = call.Lost
	}
	e := Failed(function, c.Host, c.Piece.Attempt.N, kind, c.Reason)
	e.Tries = int(c.Fails)
	return e
}

// Failed is the error of a call that failed, wherever it ran.
func Failed(function string, node core.PeerID, attempt uint32, kind call.Failure, reason string) *TaskError {
	e := &TaskError{Node: string(node), Function: strings.TrimSuffix(function, call.ExactMark), Attempt: attempt, Exit: int(kind), Reason: short(reason)}
	if kind == call.Panicked {
		e.Reason, e.Stack, _ = strings.Cut(e.Reason, call.StackMark)
	}
	return e
}
