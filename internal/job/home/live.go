package home

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/job/function"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// This file implements live calls. Their arguments and results remain Go values while they stay in this process, and
// are encoded only if a peer takes the call.

// A Live is a call that keeps its argument and result as Go values.
type Live interface {
	function.Local
	// Encode appends the call's wire encoding to b. It may be called from any goroutine, several times, and while the
	// call is running locally.
	Encode(b []byte) ([]byte, error)
	// Settle receives the call's outcome, exactly once. The driver calls it, so it must not block.
	Settle(r Reply)
	// Moved receives the call's new Place when the call is resubmitted under other scheduling terms. That happens if
	// its values cannot be encoded, or if none of its preferred nodes remains.
	Moved(to Place)
}

// An InputDeclarer is a Live or LiveRange that tells the scheduler which files its calls read (Table.Reads).
type InputDeclarer interface {
	// DeclareInputs is called when the calls have their place in a job, usually before the scheduler knows them. first is the
	// index of the first call.
	DeclareInputs(job core.JobID, first uint64)
}

// A TaskIDKeeper is a Live or LiveRange whose calls keep their task IDs when they are resubmitted in another job.
type TaskIDKeeper interface {
	// KeepTaskID is called with the position that a call is about to leave. It must not block.
	KeepTaskID(job core.JobID, index uint64)
}

// keepTaskID tells a Live or LiveRange that one of its calls is about to leave a job. calls may be nil.
func keepTaskID(calls any, job core.JobID, index uint64) {
	if keeper, ok := calls.(TaskIDKeeper); ok {
		keeper.KeepTaskID(job, index)
	}
}

// TaskID returns the ID of a job's task, in the form HOME/JOB/INDEX.
func TaskID(job core.JobID, index uint64) string {
	return job.String() + "/" + strconv.FormatUint(index, 10)
}

// A Place identifies a pending call in the Table, so that it can be cancelled.
type Place struct {
	calls *Calls
	index uint64
}

// TaskID returns the ID of the task at this place.
func (p Place) TaskID() string { return TaskID(p.calls.ID, p.index) }

// A Reply is the outcome of a call that uses Go values (Live). Value is set only if another process ran the call, and
// encodes either the result or the errors that the function's error wraps (call.Wrapping). A local execution stores
// these in the Live itself.
type Reply struct {
	Value   []byte
	Err     error // a *TaskError, ErrCancelled or ErrEnded
	Node    core.PeerID
	Attempt core.Attempt
	Ran     time.Duration // approximate run time, or 0 if unknown
}

// safeEncode calls encode to append to b. Since encode is user code that runs on the driver's goroutines, safeEncode
// turns a panic or invalid output into an error of the call, and then returns b unchanged.
func safeEncode(b []byte, encode func([]byte) ([]byte, error)) (all []byte, err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v", v)
		}
		if err == nil && len(all) < len(b) {
			err = errors.New("the custom codec must append to the buffer that it is given, but it returned a shorter buffer")
		}
		if err == nil && len(all)-len(b) > MaxArgument {
			err = TooLong(len(all) - len(b))
		}
		if err != nil {
			all, err = b, fmt.Errorf("the argument cannot be encoded: %w", err)
		}
	}()
	return encode(b)
}

type settledCall struct {
	call  Live
	reply Reply
}

// LiveCalls are the calls of one function, under one set of scheduling terms, that keep their arguments and results as
// Go values (see Live). Its methods may be called concurrently.
type LiveCalls struct{ calls *Calls }

// LiveCalls returns the object for making calls with Go values (see Live) to the function terms.Name. If otherwise is
// not nil, the placement in terms is only a preference, and otherwise applies once no remaining node may run a call.
func (t *Table) LiveCalls(ctx context.Context, terms core.Terms, otherwise *core.Terms) (LiveCalls, error) {
	c, err := t.findOrCreateCalls(ctx, terms, callsVariant{live: true, fallback: otherwise})
	return LiveCalls{c}, err
}

// Job returns the ID of the job that contains the calls.
func (l LiveCalls) Job() core.JobID { return l.calls.ID }

// Go adds a call and returns its Place. It blocks while MaxInFlight calls are pending. If Go returns an error, Settle
// is not called.
func (l LiveCalls) Go(ctx context.Context, call Live) (Place, error) {
	return l.calls.add(ctx, pendingCall{live: call, inUse: true}, true)
}

// TryGo is like Go, but returns ErrFull instead of blocking.
func (l LiveCalls) TryGo(ctx context.Context, call Live) (Place, error) {
	return l.calls.add(ctx, pendingCall{live: call, inUse: true}, false)
}

// GoInside is like Go for a call that a running task makes, and never blocks. Back-pressure applies only to outside
// callers, because a task that waited for a slot might be the task that has to free it.
func (l LiveCalls) GoInside(call Live) (Place, error) {
	l.calls.table.inFlightLimiter.inFlight.Add(1)
	return l.calls.enqueue(context.Background(), pendingCall{live: call, inUse: true})
}

// A liveChild is a call that has left one of the engine's deques.
type liveChild struct {
	Live
	description core.ExportedChild
	encoded     []byte // the call's encoding, or nil if it has to be encoded when it is sent
}

// Encode implements Live.
func (c *liveChild) Encode(b []byte) ([]byte, error) {
	if c.encoded == nil {
		return c.Live.Encode(b)
	}
	return append(b, c.encoded...), nil
}

// GoChild is like GoInside for a child that was spawned age ago. It encodes the call at once, because its size decides
// which peers may get it. The encoding is not reused if the call has a deadline, which it states as the time that is left.
func (l LiveCalls) GoChild(call Live, age time.Duration, hasDeadline bool) (Place, error) {
	encoded, _ := safeEncode(nil, call.Encode) // an error occurs again, and is handled, if a peer takes the call
	child := &liveChild{Live: call, description: core.ExportedChild{Bytes: int64(len(encoded)), Age: age}}
	if !hasDeadline {
		child.encoded = encoded
	}
	return l.GoInside(child)
}

// Cancel cancels the call unless it has an outcome. It does not wait.
func (p Place) Cancel() {
	c, index := p.calls, p.index
	c.mu.Lock()
	untold := index >= c.numAnnounced
	c.mu.Unlock()
	if untold {
		// The driver cannot cancel a call that it does not know, and another caller may not have announced it yet.
		c.announce()
	}
	_ = c.table.driver.Tell(core.CancelTasks{Job: c.ID, Span: core.Span{Lo: index, Hi: index + 1}})
}

// Run implements function.Local.
func (c *Calls) Run(ctx context.Context, t *function.Task) error {
	c.mu.Lock()
	p := c.lookup(t.Index)
	var v Live
	if p != nil && p.inUse {
		v = p.live
	}
	c.mu.Unlock()
	if v == nil {
		return errCallerGone // another attempt has produced the outcome
	}
	return v.Run(ctx, t)
}

var errCallerGone = errors.New("the function was not run, because its caller is no longer waiting for the result")

// Local returns the runner that executes a job's tasks directly on Go values. It returns nil if the tasks have to be
// decoded.
func (t *Table) Local(id core.JobID) function.Local {
	switch r := t.entry(id).(type) {
	case *Calls:
		if r.variant.live {
			return r
		}
	case *Range:
		return r
	}
	return nil
}

// WaitingCall returns the Live or LiveRange that a task belongs to. It returns nil if the task has an outcome or is not
// a call with Go values.
func (t *Table) WaitingCall(id core.JobID, index uint64) any {
	switch r := t.entry(id).(type) {
	case *Calls:
		r.mu.Lock()
		defer r.mu.Unlock()
		if p := r.lookup(index); p != nil && p.live != nil {
			if child, ok := p.live.(*liveChild); ok {
				return child.Live
			}
			return p.live
		}
	case *Range:
		return r.calls
	}
	return nil
}

// IsPending reports whether a call may still get an outcome. A call in a range or a durable job counts until its job ends.
func (t *Table) IsPending(id core.JobID, index uint64) bool {
	if j := t.Job(id); j != nil {
		return j.Ended().IsZero()
	}
	return t.WaitingCall(id, index) != nil
}

// A LiveRange is a set of calls that keep their arguments and results as Go values, all known at the start and indexed
// from 0. Its methods are called from any goroutine.
type LiveRange interface {
	function.Local
	Encode(b []byte, index uint64) ([]byte, error)
	// Settle receives the outcome of a call. It is called once for each index, except for the calls that succeeded in
	// this process.
	Settle(index uint64, r Reply)
}

// A Range is the job that runs the calls of a LiveRange. The scheduler needs only a few hundred records for it, however
// many calls it has.
type Range struct {
	ID core.JobID

	table       *Table
	name        string
	calls       LiveRange
	n           uint64
	remaining   atomic.Int64
	closeOnce   sync.Once
	done        chan struct{} // closed when every call has an outcome, or at shutdown
	interrupted atomic.Bool   // the node shut down before every call had an outcome

	terms         core.Terms
	fallbackTerms *core.Terms // the terms that apply once no node can run the calls, or nil
	strandedSince time.Time   // since when no known node may run the calls, or zero
	fallback      rangeFallback

	encodeMu sync.RWMutex // read-locked during encoding, so that no call is being encoded once done is closed
	closed   bool         // no further call may be encoded; guarded by encodeMu
}

// LiveRange submits n calls that use Go values (see LiveRange) as one job. terms and otherwise are as for LiveCalls.
func (t *Table) LiveRange(
	ctx context.Context, terms core.Terms, otherwise *core.Terms, n int, of LiveRange,
) (*Range, error) {
	if n < 1 || n > defaults.MaxJobTasks {
		return nil, limitError("calls at once", n, defaults.MaxJobTasks)
	}
	terms.Kind = task.KindFunc
	r := &Range{
		table: t, name: terms.Name, terms: terms, fallbackTerms: otherwise, calls: of, n: uint64(n), done: make(chan struct{}),
	}
	r.remaining.Store(int64(n))
	t.mu.RLock()
	closed := t.closed
	t.mu.RUnlock()
	if closed {
		return nil, ErrEnded
	}
	id, err := t.driver.Submit(ctx, terms, 0)
	if err != nil {
		return nil, mapDriverError(err)
	}
	r.ID = id
	t.mu.Lock()
	if t.closed { // the table closed during Submit
		t.mu.Unlock()
		return nil, ErrEnded
	}
	t.entries[id] = r
	t.mu.Unlock()
	t.pendingRangeCalls.Add(int64(n))
	if declarer, ok := of.(InputDeclarer); ok {
		declarer.DeclareInputs(id, 0)
	}
	if err := t.driver.Tell(core.Extend{Job: id, N: r.n}); err != nil {
		r.shutdown()
		return nil, mapDriverError(err)
	}
	t.notifyLoad()
	return r, nil
}

// Done returns a channel that is closed when every call has an outcome or the node has shut down. Ended distinguishes
// the two cases.
func (r *Range) Done() <-chan struct{} { return r.done }

// Ended reports whether the node shut down before the range finished.
func (r *Range) Ended() bool { return r.interrupted.Load() }

// Cancel cancels every call that has no outcome. It does not wait; the outcomes arrive through Settle.
func (r *Range) Cancel() {
	_ = r.table.driver.Tell(core.CancelJob{Job: r.ID})
	r.fallback.cancel()
}

// Run implements function.Local.
func (r *Range) Run(ctx context.Context, t *function.Task) error { return r.calls.Run(ctx, t) }

func (r *Range) header() ([]byte, error) { return []byte(r.name), nil }

func (r *Range) body(b []byte, i uint64) ([]byte, error) {
	if i >= r.n {
		return b, fmt.Errorf("job %v has no task %d", r.ID, i)
	}
	r.encodeMu.RLock()
	defer r.encodeMu.RUnlock()
	if r.closed {
		return b, errCallerGone
	}
	if r.fallback.isUnencodable(i) {
		return b, nil // as in Calls.body, the other calls of a peer's batch must still run
	}
	all, err := safeEncode(b, func(b []byte) ([]byte, error) { return r.calls.Encode(b, i) })
	if err != nil {
		r.table.backgroundQueue.push(func() { r.fallBackToLocal(i, err) })
	}
	return all, err
}

func (r *Range) handleCommit(c core.Commit, outputs []steal.Output) func() {
	if len(outputs) > 0 {
		return func() { // outputs may have to be read from a disk
			r.settle(c, outputs)
			steal.CloseAll(outputs)
		}
	}
	r.settle(c, nil)
	return nil
}

func (r *Range) settle(c core.Commit, outputs []steal.Output) {
	reply := Reply{Node: c.Host, Attempt: c.Piece.Attempt, Ran: c.Ran / time.Duration(max(1, c.Piece.Len()))}
	if c.State != task.Done {
		reply.Err = r.table.commitErrorWithNode(r.name, &c)
	}
	n := int64(c.Piece.Len())
	here := c.State == task.Done && c.Host == r.ID.Home
	for i := c.Piece.Lo; i < c.Piece.Hi && i < r.n && !here; i++ {
		one := reply
		if c.Values != nil {
			one.Value = c.Values[i-c.Piece.Lo]
		}
		if len(outputs) > 0 && len(one.Value) == 0 {
			value, err := readLongResult(r.name, &c, outputs, i)
			one.Value, one.Err = value, cmp.Or(one.Err, err)
		}
		if why := r.fallbackReason(i, &c, one.Err); why != nil {
			n--
			r.table.runLater(func() { r.runDetached(i, why) })
			continue
		}
		if c.State == task.Cancelled {
			one.Err = r.fallback.cancelReason(one.Err)
		}
		r.calls.Settle(i, one)
	}
	r.table.counts.add(task.KindFunc, c.State, uint64(n))
	r.countSettled(n)
}

func (r *Range) handleEffect(core.Effect) {}

// close removes the range from the table and the driver, and closes done.
func (r *Range) close() {
	r.closeOnce.Do(func() {
		r.table.mu.Lock()
		delete(r.table.entries, r.ID)
		r.table.mu.Unlock()
		_ = r.table.driver.Tell(core.Forget{Job: r.ID})
		r.encodeMu.Lock()
		r.closed = true
		r.encodeMu.Unlock()
		close(r.done)
	})
}

func (r *Range) shutdown() {
	if left := r.remaining.Load(); left > 0 {
		r.interrupted.Store(true)
		r.table.pendingRangeCalls.Add(-left)
	}
	r.close()
}
