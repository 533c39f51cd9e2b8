package exec

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/park"
)

// JobConfig describes a job.
type JobConfig struct {
	// Name is used in messages.
	Name string
	// Tenant is the owner of the job; "" is the default tenant. The machine is first divided among tenants, and each
	// tenant's share is then divided among its jobs.
	Tenant string
	// Nice sets the job's weight within its tenant, from -20 to 19. As with nice(1), each step changes the weight by a
	// factor of 1.25.
	Nice int
	// MaxWorkers limits how many workers serve the job at once; 0 means no limit.
	MaxWorkers int
	// MaxQueued limits the number of submitted tasks that wait to start; Submit blocks at the limit. 0 means
	// DefaultMaxQueued.
	MaxQueued int

	weight int64 // overrides Nice in tests
}

// DefaultMaxQueued is the default limit on a job's submitted tasks that wait to start. It is enough to keep the workers
// busy while the submitter is descheduled, and costs little memory.
const DefaultMaxQueued = 1 << 16

// A Job is a set of tasks submitted together, and the unit of fairness. All methods are safe for concurrent use.
type Job struct {
	e      *Engine
	name   string
	ctx    context.Context
	cancel context.CancelCauseFunc
	done   chan struct{}
	fair   *fair.Job // the job's entry in the queue that divides workers among jobs; guarded by Engine.mu

	presence park.Presence
	inbox    inbox

	// runningUnits counts the job's work in progress, in units: pieces and calls taken from its queue, and stolen child
	// tasks. The job cannot finish while a unit is running.
	runningUnits atomic.Int64
	// avgTaskNanos is an exponentially weighted moving average of the task duration, in nanoseconds. Workers update it
	// without a lock at the end of each batch, so some samples may be lost.
	avgTaskNanos atomic.Int64

	hasOffloaded atomic.Bool  // see HasOffloaded
	canSplit     atomic.Bool  // see CanSplit
	tasksRun     atomic.Int64 // tasks that have run, excluding spawned child tasks
	failures     failures
}

// failures collects the errors of a job's tasks.
type failures struct {
	mu    sync.Mutex
	n     int
	first error
}

func (f *failures) add(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.n++
	if f.first == nil {
		f.first = err
	}
}

func (f *failures) err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.n > 1 {
		return fmt.Errorf("%d tasks failed; the first error was: %w", f.n, f.first)
	}
	return f.first
}

// NewJob opens a job. It must be closed with Job.Close; a job that is neither
// closed nor cancelled stays until the engine closes.
func (e *Engine) NewJob(c JobConfig) (*Job, error) {
	weight, err := fair.WeightOf(c.Nice)
	if err != nil {
		return nil, fmt.Errorf("exec: job %q: %w", c.Name, err)
	}
	if c.MaxWorkers < 0 || c.MaxQueued < 0 {
		return nil, fmt.Errorf("exec: job %q: MaxWorkers (%d) and MaxQueued (%d) must not be negative", c.Name, c.MaxWorkers, c.MaxQueued)
	}
	if c.MaxQueued == 0 {
		c.MaxQueued = DefaultMaxQueued
	}
	j := &Job{e: e, name: c.Name, done: make(chan struct{})}
	j.ctx, j.cancel = context.WithCancelCause(context.Background())
	j.inbox.init(c.MaxQueued)
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return nil, ErrClosed
	}
	if c.weight != 0 {
		weight = c.weight
	}
	j.fair = e.queue.Root().Child(c.Tenant).NewJob(weight, c.MaxWorkers)
	j.fair.Owner = j
	e.jobs[j] = struct{}{}
	return j, nil
}

// SetTenant sets the nice value of a tenant relative to the others.
func (e *Engine) SetTenant(name string, nice int) error {
	weight, err := fair.WeightOf(nice)
	if err != nil {
		return fmt.Errorf("exec: tenant %q: %w", name, err)
	}
	e.setTenantWeight(name, weight)
	return nil
}

// WeighTenant sets the weight of a tenant, on a scale where the default weight is 1.
func (e *Engine) WeighTenant(name string, weight float64) {
	same, _ := fair.WeightOf(0)
	e.setTenantWeight(name, int64(weight*float64(same)))
}

func (e *Engine) setTenantWeight(name string, weight int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.queue.Root().Child(name).SetShare(fair.Share{Weight: weight})
}

// Name returns the job's name.
func (j *Job) Name() string { return j.name }

// Context returns a context that is cancelled when the job is cancelled or has finished.
func (j *Job) Context() context.Context { return j.ctx }

// ErrJobClosed is returned for tasks submitted to a closed job.
var ErrJobClosed = errors.New("exec: job is closed")

// ErrCancelled is the cause of a job that was cancelled without one.
var ErrCancelled = errors.New("exec: job was cancelled")

// Close stops the job from accepting submissions, except from its own tasks. Use Wait to wait for the submitted tasks.
// It is safe to call Close more than once.
func (j *Job) Close() {
	j.inbox.mu.Lock()
	j.inbox.closed = true
	j.inbox.wakeSubmitters()
	j.inbox.mu.Unlock()
	j.checkDone()
}

// Cancel drops every submitted task that has not started, cancels the context of running tasks, and refuses new
// submissions. Children that have been spawned still run. Cancel does not wait. A nil cause means ErrCancelled, and
// only the first cause is kept.
func (j *Job) Cancel(cause error) {
	if cause == nil {
		cause = ErrCancelled
	}
	j.cancel(cause)
	j.e.dropReserved(j)
	for _, p := range j.inbox.drain() {
		p.chunk.drop(p)
	}
	j.checkDone()
}

// cancelled reports whether the job was cancelled. Workers call it between tasks.
func (j *Job) cancelled() bool { return j.ctx.Err() != nil }

// Wait blocks until the job is closed or cancelled and all its tasks have finished. It returns the cause if the job was
// cancelled, and otherwise the first failure of a task, if any. If ctx is done first, it returns the cause of ctx.
func (j *Job) Wait(ctx context.Context) error {
	select {
	case <-j.done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := context.Cause(j.ctx); err != nil && !errors.Is(err, errFinished) {
		return err
	}
	return j.failures.err()
}

// errFinished cancels the context of a finished job, so that contexts derived from it are released.
var errFinished = errors.New("exec: job has finished")

// Done returns a channel that is closed when the job is closed or cancelled and all its tasks have finished.
func (j *Job) Done() <-chan struct{} { return j.done }

// unitDone records that a piece, a call or a stolen child task has finished (see Job.runningUnits).
func (j *Job) unitDone() {
	if j.runningUnits.Add(-1) == 0 {
		j.checkDone()
	}
}

// checkDone finishes the job if it is closed or cancelled and no work is left.
func (j *Job) checkDone() {
	j.inbox.mu.Lock()
	over := (j.inbox.closed || j.inbox.cancelled) && j.inbox.queued == 0 && j.runningUnits.Load() == 0 && !j.inbox.jobFinished
	if over {
		j.inbox.jobFinished = true
	}
	j.inbox.mu.Unlock()
	if !over {
		return
	}
	j.e.mu.Lock()
	j.fair.SetWant(false)
	delete(j.e.jobs, j)
	if j.e.draining {
		j.e.retireIdleWorkers()
	}
	j.e.mu.Unlock()
	j.cancel(errFinished)
	close(j.done)
}

// JobStats are the counters of a job.
type JobStats struct {
	Ran     int64         // tasks that have finished, excluding spawned child tasks
	Failed  int           // tasks of a Bag that panicked, possibly by joining a child task that did
	Queued  int64         // submitted tasks that are waiting to start
	Service time.Duration // cores held × time (slot time), including turns in progress
}

// Stats returns the job's counters.
func (j *Job) Stats() JobStats {
	j.inbox.mu.Lock()
	queued := j.inbox.queued
	j.inbox.mu.Unlock()
	j.failures.mu.Lock()
	failed := j.failures.n
	j.failures.mu.Unlock()
	j.e.mu.Lock()
	defer j.e.mu.Unlock()
	return JobStats{Ran: j.tasksRun.Load(), Failed: failed, Queued: queued, Service: j.slotTime()}
}

// slotTime returns the total time for which the job has held workers, including turns in progress. The caller holds
// Engine.mu.
func (j *Job) slotTime() time.Duration {
	total := j.fair.Service()
	for _, w := range j.e.workers {
		if w.job == j && w.turn.Job != nil {
			total += j.e.slotTime(w)
		}
	}
	return total
}
