package exec

import (
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/filchsched/filch/exec/deque"
)

// inboxDivisor returns n such that a worker takes at most 1/n of a job's queued tasks at once. It is twice the number
// of workers, so pieces shrink as the queue empties (guided self-scheduling, Polychronopoulos and Kuck 1987).
func (e *Engine) inboxDivisor() int64 { return 2 * e.numWorkers.Load() }

// tasksPerSlice returns how many tasks of the job fit into one time slice, judging by their average duration.
func (j *Job) tasksPerSlice() int64 {
	usual := j.avgTaskNanos.Load()
	if usual <= 0 {
		return 1 // no duration has been measured yet
	}
	return min(max(1, int64(j.e.queue.Slice())/usual), maxSpan)
}

// runPiece runs the tasks of p. If p is a task that needs several cores and must wait while another task is reserving
// cores, runPiece puts it back and returns false.
func (c *Ctx) runPiece(p piece) bool {
	if p.chunk.cores > 0 {
		return c.admitAndRun(p)
	}
	c.runUnit(p)
	return true
}

// runUnit runs as many tasks of the piece p as the turn allows, puts the rest back into the job's queue, and ends the
// piece with endUnit.
func (c *Ctx) runUnit(p piece) {
	c.inUnit = true
	if p.len() == 1 {
		c.runSingle(p)
	} else {
		c.runSpan(p)
	}
	c.endUnit()
}

// endUnit ends the piece, call or stolen child that the stack is running (its unit), after running any of its child
// tasks that were never joined. As in any fork-join, the stack is suspended when the turn is over, and it periodically
// lets a piece from the job's queue go first.
func (c *Ctx) endUnit() {
	for picks := 1; c.dq.Len() > 0; picks++ {
		if c.turnIsOver() || picks%inboxCheckPeriod == 0 && c.reservation == nil && c.job.Load().prioritizePiece() {
			c.suspendReady()
		}
		c.runOwnChild()
	}
	c.dq.Reset()
	c.inUnit = false
	c.job.Load().unitDone()
}

// runSingle runs a piece of one task.
func (c *Ctx) runSingle(p piece) {
	j := c.job.Load()
	if j.cancelled() {
		p.chunk.drop(p)
		return
	}
	defer p.chunk.onEnd(p.chunk, 1)
	start := c.e.now()
	c.runOne(p.chunk, p.lo)
	c.recordDuration(start, 1)
}

// runSpan publishes p as the stack's current range of tasks (span), where thieves can steal from it, and runs its tasks
// one by one.
func (c *Ctx) runSpan(p piece) {
	j := c.job.Load()
	c.span.open(p)
	if c.place > 0 && !j.presence.Marked(c.place) {
		c.markPresent()
	}
	n := int64(0) // number of tasks that have run
	defer func() { p.chunk.onEnd(p.chunk, n) }()
	for more := true; more; {
		if j.cancelled() { // checked before the first batch too, since p may have been stolen after the cancellation
			p.chunk.drop(c.span.close())
			return
		}
		before, start := n, c.e.now()
		size := min(maxBatch, max(1, batchDuration/max(1, j.avgTaskNanos.Load())))
		more = c.runBatch(p.chunk, size, &n)
		c.recordDuration(start, n-before)
		if more && c.lastClock >= c.w.turnDeadline && !c.e.renewTurn(c.w) {
			j.putBack(c.span.close())
			return
		}
	}
	c.span.close() // the range is empty; this drops its reference to the arguments
}

// runBatch runs up to size tasks from the stack's current range (span) and adds their number to *n. It returns false
// when the span is empty. It stops early if a task panics, if the watchdog flags the turn as overdue, or if a task may
// have been suspended, because size is based on the time that tasks hold a worker, which excludes waiting.
func (c *Ctx) runBatch(h *chunk, size int64, n *int64) (more bool) {
	finished := false
	defer func() {
		if !finished {
			c.job.Load().failures.add(newPanicError(recover()))
			more = true
		}
	}()
	uncut := c.lastYieldPoint
	for range size {
		i, ok := c.span.next()
		if !ok {
			finished = true
			return false
		}
		*n++
		h.run(c, h, i)
		if c.w.overdue.Load() || c.lastYieldPoint != uncut {
			break
		}
	}
	finished = true
	return true
}

// runOne runs task i of h and recovers its panic.
func (c *Ctx) runOne(h *chunk, i int64) {
	finished := false
	defer func() {
		if !finished {
			c.job.Load().failures.add(newPanicError(recover()))
		}
	}()
	h.run(c, h, i)
	finished = true
}

// recordDuration counts n tasks that ran since start, and adds their duration to the job's moving average, which has a
// half-life of about five samples. The average determines the advance charge for a turn and the size of batches. It
// measures how long a task holds its worker with no opportunity to end the turn, so for a task that forks or blocks
// only the last stretch counts.
func (c *Ctx) recordDuration(start, n int64) {
	j := c.job.Load()
	c.lastClock = c.e.now()
	if n == 0 {
		return
	}
	j.tasksRun.Add(n)
	per := max(1, min((c.lastClock-start)/n, c.lastClock-c.lastYieldPoint))
	old := j.avgTaskNanos.Load()
	if old != 0 {
		per = old + (per-old)/8
	}
	j.avgTaskNanos.Store(per)
	// A turn is charged for at least a slice, so the fair queue only needs to know about longer tasks.
	if slice := int64(j.e.queue.Slice()); per > slice || old > slice {
		j.e.mu.Lock()
		j.fair.SetUsual(time.Duration(per))
		j.e.mu.Unlock()
	}
}

// maxSpan is the maximum number of tasks in the piece that a stack is working on (see span).
const maxSpan = deque.MaxSpan

// A span is the piece that a stack is currently working on, and that thieves can steal from. It wraps deque.Span to
// work with pieces.
type span struct{ deque.Span[chunk] }

func (s *span) open(p piece)                 { s.Open(p.chunk, p.lo, p.hi) }
func (s *span) next() (i int64, ok bool)     { return s.Next() }
func (s *span) close() (p piece)             { p.chunk, p.lo, p.hi = s.Close(); return p }
func (s *span) steal() (p piece, again bool) { p.chunk, p.lo, p.hi, again = s.Steal(); return p, again }
func (s *span) empty() bool                  { return s.Empty() }

// A PanicError is a panic that was recovered from a task.
type PanicError struct {
	Value any    // value passed to panic
	Stack []byte // stack trace of the goroutine that ran the task
}

func (p *PanicError) Error() string {
	return fmt.Sprintf("exec: task panicked: %v", p.Value)
}

// Unwrap returns the value if it is an error.
func (p *PanicError) Unwrap() error {
	err, _ := p.Value.(error)
	return err
}

// ErrGoexit is the PanicError.Value of a task that called runtime.Goexit, as testing.T.FailNow does.
var ErrGoexit = errors.New("exec: task called runtime.Goexit")

// newPanicError converts the result of recover, in a task that did not return normally, to a PanicError. A nil v means
// that the task called runtime.Goexit.
func newPanicError(v any) *PanicError {
	if p, ok := v.(*PanicError); ok {
		return p // rethrown by Join: keep the original stack trace
	}
	if v == nil {
		v = ErrGoexit
	}
	return &PanicError{Value: v, Stack: debug.Stack()}
}

// onGoroutineExit runs when a stack's goroutine exits, either normally or because a task called runtime.Goexit. In the
// latter case the stack still holds a worker and may have children to run, so it continues on a new goroutine.
func (c *Ctx) onGoroutineExit() {
	c.goroutine.Store(0)
	if c.w != nil {
		go c.serve()
		return
	}
	c.e.retireStack(c)
	c.e.wg.Done()
}

// endInterruptedUnit finishes the piece, call or stolen child, if any, that was interrupted when a task called
// runtime.Goexit.
func (c *Ctx) endInterruptedUnit() {
	if c.inUnit {
		c.job.Load().putBack(c.span.close())
		c.endUnit()
	}
}
