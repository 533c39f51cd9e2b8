package home

import (
	"errors"
	"fmt"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/defaults"
)

// These are the limits of a Table. Package defaults has those on tasks and on unfinished jobs.
const (
	MaxFinished   = defaults.MaxNodeJobs // finished jobs that are remembered, so that a caller can wait for all unfinished jobs
	MaxBody       = 1 << 20              // bytes of one task's arguments
	MaxAllBodies  = 256 << 20            // bytes of arguments of all remembered jobs
	MaxKept       = 64 << 10             // bytes per output stream in memory and in the journal; see wholeoutput.go for the rest
	MaxAllKept    = 256 << 20            // bytes of output in memory in total; the oldest finished jobs lose theirs first
	MaxInFlight   = 1 << 16              // calls that have not returned; further calls wait
	SmallArgument = 512                  // bytes of an argument that Table.ArgumentBytes ignores, because the call itself takes as many
	MaxResult     = 64 << 20             // bytes that a called function may return
	MaxDurable    = 1 << 20              // bytes that a durable call may return, so that it fits a journal record
	MaxArgument   = 16 << 20             // bytes of an encoded call that is sent to a peer; longer calls run locally
	maxReasonLen  = 4 << 10              // bytes of a failure's reason
)

// ErrTooMany is wrapped by the errors for an exceeded limit on size or count. See also ErrFull and ErrTooDeep.
var ErrTooMany = errors.New("limit exceeded")

// ErrEnded reports that the table's node has shut down, or is shutting down and accepts no more work.
var ErrEnded = errors.New("the node has shut down")

// ErrUnknown reports that the table does not have the job, or has forgotten it.
var ErrUnknown = errors.New("this node does not know the job")

func limitError(what string, got, most int) error {
	return fmt.Errorf("%w: %s: %d (the limit is %d)", ErrTooMany, what, got, most)
}

// ErrTooLarge is wrapped, together with ErrTooMany, by the errors for a request that exceeds a limit all by itself. Waiting
// for other jobs cannot help such a request.
var ErrTooLarge = errors.New("the request is too large")

// A sizeError is a limitError that wraps ErrTooLarge.
type sizeError struct{ error }

func (e sizeError) Unwrap() []error { return []error{e.error, ErrTooLarge} }

// TooLong returns the error for an argument of n bytes that exceeds MaxArgument.
func TooLong(n int) error {
	return sizeError{limitError("bytes of an encoded argument", n, MaxArgument)}
}

// A bodiesError reports that a job with size bytes of arguments does not fit beside the other jobs.
type bodiesError struct {
	error
	size int64
}

func (e bodiesError) Unwrap() error { return e.error }

// WithSiblings returns the error for a request of several jobs, of which Submit has accepted the siblings and has then
// failed with err. The error wraps ErrTooLarge if these jobs would not fit into an empty table.
func WithSiblings(err error, siblings []*Job) error {
	refused, ok := errors.AsType[bodiesError](err)
	if !ok {
		return err
	}
	size := refused.size
	for _, j := range siblings {
		size += j.spec.size
	}
	if size > MaxAllBodies {
		return sizeError{err}
	}
	return err
}

// clipReason truncates a failure reason to maxReasonLen bytes.
func clipReason(s string) string { return task.Clip(s, maxReasonLen) }
