package home

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// Printed is what the value of a command's outcome has in it.
type Printed struct {
	Stdout, Stderr []byte
	Signal         int    // that ended it; 0: none
	Peak           int64  // of its memory, bytes; 0: not known
	Reason         string // why it failed, if it could not say so itself
}

// A Job is a set of tasks that was submitted to this node. Its methods may be called
// concurrently.
type Job struct {
	ID        core.JobID
	Title     string
	Name      string // what its tasks run: a function, or a program
	Kind      task.Kind
	N         int
	Nice      int
	Submitted time.Time

	table     *Table
	store     *jobStore // nil: the job does not survive the node
	halted    atomic.Bool
	notBefore atomic.Int64 // none of its tasks starts before, as toUnixNano has it; Continue changes it
	dependsOn []Link
	retryOf   *Again                  // nil: it runs no tasks anew
	deps      atomic.Pointer[depNode] // nil: no other job has to do with it

	countedFinished bool // the job counts in Table.finished; guarded by Table.mu

	pauseMu       sync.Mutex // held while the driver is told whether tasks may start
	terms         core.Terms
	encodedHeader []byte
	tasks         taskBodies
	size          int64 // bytes of tasks, and of the records of files
	formatTask    func([]byte) string
	parsePrinted  func([]byte) (Printed, error)

	mu           sync.Mutex
	outcomes     outcomeTable
	finishOrder  []uint32 // indices, as they ended
	newOutcome   chan struct{}
	hosts        []core.PeerID
	outputs      map[uint32]*output
	counts       JobCounts
	pace         Pace
	firstFailed  []int         // the first tasks that failed, at most FirstFailed
	lastFailure  time.Duration // the latest one, since the job was submitted
	endedAt      time.Time
	interrupted  bool                  // the node ended before the job did
	journalBytes int64                 // bytes of outcomes in the journal, about; of a durable job, like what follows
	files        []KeptFile            // nil when it is forgotten
	notes        core.Spans[core.Note] // what went wrong with its tasks
	crashes      uint8                 // as the journal has it: see paused.go, like what follows
	priorCrashes uint8                 // the same when the process began
	pauseReason  string                // why; empty: it is not
	startedEarly bool                  // before its time
	granted      core.Granted          // what peers may have of it
	cancel       cancelState
	pins         int           // Hold
	done         chan struct{} // closed when every task has its outcome, or the node has ended
}

// An Outcome is what a task ended in.
type Outcome struct {
	Index   int
	State   task.State // 0: none yet
	Exit    int        // of a command; 128 and more: a signal ended it
	Reason  string     // why it failed, or was cancelled
	Host    string     // peer ID of the node that ran it; "" if none did
	Attempt uint32     // the number of the attempt that counted, counted per job
	Tries   int        // how often the task was started, by its failures and losses; 0: not known, or it was cancelled
	Ran     time.Duration
	Ended   time.Time
	// Result is what a function returned, Stdout and Stderr are what a command printed. The lengths are of all
	// that it printed. Of a stream beyond MaxKept the beginning and the end are kept, with a line
	// in between that says how many bytes are missing there; so do StdoutMissing and StderrMissing.
	Result, Stdout, Stderr       []byte
	StdoutLength, StderrLength   int64
	StdoutMissing, StderrMissing int64
	OutputDropped, ResultDropped bool
	Peak                         int64 // of a command's memory, bytes; 0: not known
}

// JobCounts is how many tasks of a job are in which state.
type JobCounts struct{ Done, Failed, Cancelled int }

// Ended counts the tasks that have an outcome.
func (c JobCounts) Ended() int { return c.Done + c.Failed + c.Cancelled }

func (j *Job) header() ([]byte, error) { return j.encodedHeader, nil }

// Header returns what the job's tasks have in common. The caller does not change it.
func (j *Job) Header() []byte { return j.encodedHeader }

func (j *Job) body(b []byte, i uint64) ([]byte, error) {
	if i >= uint64(j.N) {
		return b, fmt.Errorf("job %v has no task %d", j.ID, i)
	}
	one, err := j.tasks.body(int(i))
	return append(b, one...), err
}

// Body returns what a task is, encoded. The caller does not change it.
func (j *Job) Body(index int) ([]byte, error) { return j.body(nil, uint64(index)) }

// Show tells people what a task is; "" if there is nothing to tell.
func (j *Job) Show(index int) string {
	if j.formatTask == nil || index < 0 || index >= j.N {
		return ""
	}
	body, err := j.tasks.body(index)
	if err != nil {
		return ""
	}
	return j.formatTask(body)
}

// Has reports whether the job's tasks are these, as same says of each.
func (j *Job) Has(bodies [][]byte, same func(have, want []byte) bool) bool {
	return slices.EqualFunc(j.tasks.all(), bodies, same)
}

// handleCommit leaves everything to Run, since outputs may have to be read from a disk.
func (j *Job) handleCommit(c core.Commit, outputs []steal.Output) func() {
	return func() { j.recordCommit(c, outputs) }
}

func (j *Job) recordCommit(c core.Commit, outputs []steal.Output) {
	ran := c.Ran / time.Duration(c.Piece.Len())
	if j.terms.Durable {
		ran = ran.Truncate(time.Microsecond) // as the journal has it
	}
	place := j.stageChanges(&c, ran, outputs)
	if place == nil {
		return
	}
	e := &spanOutcome{
		Span: core.Span{Lo: c.Piece.Lo, Hi: min(c.Piece.Hi, uint64(j.N))}, host: c.Host, outputs: j.retainOutputs(c, outputs),
		outcome: outcome{
			state: c.State, tries: triesOf(&c), exit: c.Exit, attempt: c.Piece.Attempt.N, startMark: Mark(j.ID, c.Piece.Attempt.Incarnation), ran: ran, endedAfter: time.Since(j.Submitted), reason: clipReason(c.Reason),
		},
	}
	if j.terms.Durable {
		e.endedAfter = e.endedAfter.Truncate(time.Millisecond) // likewise
		j.store.enqueue(jobChange{job: j, outcome: e, onWritten: func() { place(); j.publishOutcome(e) }})
		return
	}
	place()
	j.publishOutcome(e)
	if j.terms.Receipts {
		_ = j.table.driver.Tell(core.Kept{Job: j.ID, Span: c.Piece.Span}) // an ended driver starts nothing
	}
}

func (c *JobCounts) add(s task.State) {
	switch s {
	case task.Done:
		c.Done++
	case task.Cancelled:
		c.Cancelled++
	default:
		c.Failed++
	}
}

// hostIndex returns the number of a host; 0 is none.
func (j *Job) hostIndex(p core.PeerID) uint16 {
	if p == "" {
		return 0
	}
	i := slices.Index(j.hosts, p)
	if i < 0 && len(j.hosts) < 1<<16-1 {
		i = len(j.hosts)
		j.hosts = append(j.hosts, p)
	}
	return uint16(i + 1)
}

// shutdown is the end of the node before that of the job.
func (j *Job) shutdown() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.interrupted || !j.endedAt.IsZero() {
		return
	}
	j.interrupted = true
	close(j.newOutcome)
	j.newOutcome = make(chan struct{})
	close(j.done)
	j.cancel.shutdown()
}

func (j *Job) isFinished() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return !j.endedAt.IsZero()
}

// Counts tells how many tasks ended in what so far.
func (j *Job) Counts() JobCounts {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.counts
}

// Ended is when the last task got its outcome; zero before that.
func (j *Job) Ended() time.Time {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.endedAt
}

// Done is closed when every task has its outcome, or the node has ended.
func (j *Job) Done() <-chan struct{} { return j.done }

// A JobError says that a job has ended and not all of its tasks are done.
type JobError struct {
	Job    core.JobID
	Counts JobCounts
	First  Outcome // the first that failed, or was cancelled
}

// Error tells how many, and the first of them.
func (e *JobError) Error() string {
	what := fmt.Sprintf("%d of %d tasks failed", e.Counts.Failed, e.Counts.Ended())
	if e.Counts.Cancelled > 0 {
		what += fmt.Sprintf(", %d were cancelled", e.Counts.Cancelled)
	}
	why := e.First.Reason
	if why == "" {
		why = fmt.Sprintf("exit %d", e.First.Exit)
	}
	return fmt.Sprintf("%s; the first failure was task %d: %s", what, e.First.Index, why)
}

// Wait returns when every task has its outcome: nil if all are done, else a *JobError; or
// ErrEnded if the node ended before; or the cause of ctx, if that is done before.
func (j *Job) Wait(ctx context.Context) error {
	select {
	case <-j.done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case j.interrupted:
		return ErrEnded
	case j.counts.Done == j.N:
		return nil
	}
	e := &JobError{Job: j.ID, Counts: j.counts}
	for _, i := range j.finishOrder {
		if j.outcomes.at(int(i)).state != task.Done {
			e.First = j.outcome(int(i), false)
			break
		}
	}
	return e
}

// Results yields the outcome of each task once, in the order in which they ended, until
// all have or ctx is done.
func (j *Job) Results(ctx context.Context) iter.Seq[Outcome] { return j.ResultsAfter(ctx, 0) }

// ResultsAfter is Results without the first n outcomes. A later start of the node has the outcomes of a durable job in the same order.
func (j *Job) ResultsAfter(ctx context.Context, n int) iter.Seq[Outcome] {
	return func(yield func(Outcome) bool) {
		for next := max(0, n); ; {
			j.mu.Lock()
			over, more := !j.endedAt.IsZero() || j.interrupted, j.newOutcome
			var some []Outcome
			for ; next < len(j.finishOrder) && len(some) < 256; next++ {
				some = append(some, j.outcome(int(j.finishOrder[next]), true))
			}
			over = over && next == len(j.finishOrder)
			j.mu.Unlock()
			for _, o := range some {
				if !yield(o) {
					return
				}
			}
			if over {
				return
			}
			if len(some) > 0 {
				continue
			}
			select {
			case <-more:
			case <-ctx.Done():
				return
			}
		}
	}
}

// Outcome returns what a task ended in, or its index alone if it has not ended.
func (j *Job) Outcome(index int) (Outcome, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if index < 0 || index >= j.N {
		return Outcome{}, fmt.Errorf("job %v has tasks 0 to %d, so there is no task %d", j.ID, j.N-1, index)
	}
	return j.outcome(index, true), nil
}

// Outcomes returns those of a page of tasks, by index, without their outputs.
func (j *Job) Outcomes(from, most int) []Outcome {
	j.mu.Lock()
	defer j.mu.Unlock()
	var all []Outcome
	for i := max(0, from); i < j.N && len(all) < most; i++ {
		all = append(all, j.outcome(i, false))
	}
	return all
}

// outcome is one for the outside. j.mu is held.
func (j *Job) outcome(i int, whole bool) Outcome {
	in := j.outcomes.at(i)
	o := Outcome{Index: i, State: in.state, Exit: int(in.exit), Reason: in.reason, Attempt: in.attempt, Tries: int(in.tries), Ran: in.ran}
	if in.state == 0 {
		return o
	}
	o.Ended = j.Submitted.Add(in.endedAfter)
	if in.host > 0 {
		o.Host = string(j.hosts[in.host-1])
	}
	k := j.outputs[uint32(i)]
	if k == nil {
		return o
	}
	o.StdoutLength, o.StderrLength, o.Peak = k.length[0], k.length[1], k.peak
	o.StdoutMissing, o.StderrMissing = k.missing[0], k.missing[1]
	o.OutputDropped, o.ResultDropped = k.dropped, k.dropped && j.Kind == task.KindFunc
	if whole {
		o.Result, o.Stdout, o.Stderr = k.result, k.streams[0], k.streams[1]
	}
	return o
}

// handleEffect is what else becomes of the job, behind the outcomes that came before it.
func (j *Job) handleEffect(e core.Effect) {
	if j.terms.Durable {
		j.store.handleEffect(j, e)
		return
	}
	j.applyCancelEffect(e)
}

func (j *Job) applyCancelEffect(e core.Effect) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.cancel.handleEffect(e)
}
