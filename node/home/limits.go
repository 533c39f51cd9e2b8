package home

import (
	"errors"
	"fmt"

	"github.com/filchsched/filch/exec/task"
)

// The bounds of a Table.
const (
	MaxTasks     = 1 << 20   // of one job
	MaxAllTasks  = 1 << 22   // of all jobs that are remembered: some 80 bytes each
	MaxJobs      = 4096      // that have not ended
	MaxFinished  = 1024      // ended jobs that are remembered; the oldest are forgotten first
	MaxBody      = 1 << 20   // bytes of one task's arguments
	MaxAllBodies = 256 << 20 // bytes of arguments of tasks that have no outcome yet
	MaxKept      = 64 << 10  // bytes kept of one stream of one task's output: of more, the beginning and the end
	MaxAllKept   = 256 << 20 // bytes of output kept in all; the oldest ended jobs lose theirs first
	MaxInFlight  = 1 << 16   // calls that have not returned; more wait
	MaxResult    = 64 << 20  // bytes that a called function may return
	MaxDurable   = 1 << 20   // bytes that a durable one may return: a record of the journal has room for that
	MaxArgument  = 16 << 20  // bytes of a call that leaves this process, argument and what goes with it; longer ones stay
	maxReasonLen = 4 << 10   // bytes of a failure's reason
)

// ErrTooMany is wrapped by the error for what is beyond a bound.
var ErrTooMany = errors.New("limit exceeded")

// ErrEnded says that the table's node has ended, or is about to and takes nothing more.
var ErrEnded = errors.New("the node has shut down")

// ErrUnknown says that there is no such job here, or none any more.
var ErrUnknown = errors.New("this node does not know the job")

func limitError(what string, got, most int) error {
	return fmt.Errorf("%w: %s: %d (the limit is %d)", ErrTooMany, what, got, most)
}

// TooLong is the error of an argument beyond MaxArgument.
func TooLong(n int) error { return limitError("bytes of an encoded argument", n, MaxArgument) }

// clipReason bounds a reason.
func clipReason(s string) string { return task.Clip(s, maxReasonLen) }
