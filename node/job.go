package node

import (
	"context"
	"io"
	"iter"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/steal/core"
)

// A Job is a set of tasks that were submitted to a node together. Its methods wait for the job, cancel it, and return
// the outcomes of its tasks. They may be called concurrently.
//
// Its fields describe the job, and must not be changed: ID, Title, Name (the function or program that its tasks run),
// Kind, N (the number of tasks), Nice and Submitted. The deprecated methods are the node's own wiring. They keep
// working, but programs have no use for them.
type Job home.Job

// inner returns the job as the node itself uses it. Job is no alias, so that new methods of home.Job do not become
// stable API.
func (j *Job) inner() *home.Job { return (*home.Job)(j) }

// Wait blocks until every task has an outcome. It returns nil if all tasks succeeded, and otherwise a *JobError. It
// returns ErrEnded if the node shuts down first, and the cause of ctx if ctx is done first.
func (j *Job) Wait(ctx context.Context) error { return j.inner().Wait(ctx) }

// Done returns a channel that is closed when every task has an outcome or the node has shut down.
func (j *Job) Done() <-chan struct{} { return j.inner().Done() }

// Cancel cancels the tasks that have no outcome yet. It returns when it knows that no task of the job is running, or
// which peers may still be running some. If ctx is done after the cancellation was accepted, Cancel returns the state
// so far. An error means that the cancellation was not accepted.
//
// Cancelling twice, or cancelling a finished job, is harmless: recorded outcomes do not change.
func (j *Job) Cancel(ctx context.Context) (Cancelled, error) { return j.inner().Cancel(ctx) }

// Counts returns how many tasks have ended in each state so far.
func (j *Job) Counts() JobCounts { return j.inner().Counts() }

// Ended returns the time at which the last task got its outcome, or zero if the job is unfinished.
func (j *Job) Ended() time.Time { return j.inner().Ended() }

// Results yields the outcome of each task once, in the order in which the tasks ended. It stops when all tasks have
// ended or ctx is done.
func (j *Job) Results(ctx context.Context) iter.Seq[TaskOutcome] { return j.inner().Results(ctx) }

// ResultsAfter is like Results, but skips the first n outcomes. The outcomes of a durable job keep their order across
// restarts of the node.
func (j *Job) ResultsAfter(ctx context.Context, n int) iter.Seq[TaskOutcome] {
	return j.inner().ResultsAfter(ctx, n)
}

// Outcome returns the outcome of a task. If the task has not ended, only Index is set.
func (j *Job) Outcome(index int) (TaskOutcome, error) { return j.inner().Outcome(index) }

// Outcomes returns the outcomes of up to most tasks, starting at index from, without their outputs.
func (j *Job) Outcomes(from, most int) []TaskOutcome { return j.inner().Outcomes(from, most) }

// Show returns a human-readable description of a task, or "" if there is none.
func (j *Job) Show(index int) string { return j.inner().Show(index) }

// OpenOutput returns a reader for the standard output (stream 0) or standard error (stream 1) of a command that has
// ended. It reads the n bytes from the offset from up to the end of the stream or, if the stream was cut, up to the cut;
// see TaskOutcome.Stored. The caller must close it.
func (j *Job) OpenOutput(index, stream int, from int64) (r io.ReadCloser, n int64, err error) {
	return j.inner().OpenOutput(index, stream, from)
}

// Durable reports whether the job survives a restart of its node.
func (j *Job) Durable() bool { return j.inner().Durable() }

// Deprecated: Abandon is internal wiring.
func (j *Job) Abandon() { j.inner().Abandon() }

// Deprecated: Anew is internal wiring.
func (j *Job) Anew(index int) bool { return j.inner().Anew(index) }

// Deprecated: Await is internal wiring.
func (j *Job) Await(ctx context.Context) error { return j.inner().Await(ctx) }

// Deprecated: Begins is internal wiring.
func (j *Job) Begins() time.Time { return j.inner().Begins() }

// Deprecated: Body is internal wiring.
func (j *Job) Body(index int) ([]byte, error) { return j.inner().Body(index) }

// Deprecated: Cancellation is internal wiring.
func (j *Job) Cancellation() Cancelled { return j.inner().Cancellation() }

// Deprecated: Continue is internal wiring.
func (j *Job) Continue(ctx context.Context) error { return j.inner().Continue(ctx) }

// Deprecated: Counted is internal wiring.
func (j *Job) Counted(index int, start, n uint32) bool { return j.inner().Counted(index, start, n) }

// Deprecated: Failures is internal wiring.
func (j *Job) Failures() (first []TaskOutcome, latest time.Time) { return j.inner().Failures() }

// Deprecated: Files is internal wiring.
func (j *Job) Files() []home.KeptFile { return j.inner().Files() }

// Deprecated: Follows is internal wiring.
func (j *Job) Follows() bool { return j.inner().Follows() }

// Deprecated: Halt is internal wiring.
func (j *Job) Halt(on bool) { j.inner().Halt(on) }

// Deprecated: Halted is internal wiring.
func (j *Job) Halted() bool { return j.inner().Halted() }

// Deprecated: Has is internal wiring.
func (j *Job) Has(bodies [][]byte, same func(have, want []byte) bool) bool {
	return j.inner().Has(bodies, same)
}

// Deprecated: HasOutput is internal wiring.
func (j *Job) HasOutput() bool { return j.inner().HasOutput() }

// Deprecated: Header is internal wiring.
func (j *Job) Header() []byte { return j.inner().Header() }

// Deprecated: Hold is internal wiring.
func (j *Job) Hold(n int) { j.inner().Hold(n) }

// Deprecated: KeepFiles is internal wiring.
func (j *Job) KeepFiles(ctx context.Context, files []home.KeptFile) error {
	return j.inner().KeepFiles(ctx, files)
}

// Deprecated: Left is internal wiring.
func (j *Job) Left(running int) (l home.Left, ok bool) { return j.inner().Left(running) }

// Deprecated: Links is internal wiring.
func (j *Job) Links() (waits string, stuck bool) { return j.inner().Links() }

// Deprecated: NameFiles is internal wiring.
func (j *Job) NameFiles(files ...home.KeptFile) (done <-chan struct{}) {
	return j.inner().NameFiles(files...)
}

// Deprecated: Needs is internal wiring.
func (j *Job) Needs() task.Resources { return j.inner().Needs() }

// Deprecated: OutputsCut is internal wiring.
func (j *Job) OutputsCut() int { return j.inner().OutputsCut() }

// Deprecated: Paused is internal wiring.
func (j *Job) Paused() string { return j.inner().Paused() }

// Deprecated: Restored is internal wiring.
func (j *Job) Restored() core.Restored { return j.inner().Restored() }

// Deprecated: Terms is internal wiring.
func (j *Job) Terms() core.Terms { return j.inner().Terms() }

// Deprecated: Waits is internal wiring.
func (j *Job) Waits() string { return j.inner().Waits() }
