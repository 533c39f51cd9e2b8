package home

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// An Owner has the tasks of a Stream. It executes those that start at their home, describes those that leave it, and keeps the outcomes of
// all. The driver calls Start, Order, Ended and Told, which must not block.
type Owner interface {
	// Start is called when there is a core for a task. The owner calls end once, from any goroutine, with Finished.Owner set.
	Start(r core.Run, end func(steal.End))
	// Order changes how a task goes on that was started: see steal.Order. It is halted when its outcome came from elsewhere, and frozen or
	// taken back only if the terms allow it (Terms.Yield).
	Order(index uint64, o steal.Order)
	// Bodies returns what the first tasks of a span are, encoded for peers: as many as make about most bytes, one at least. If most is 0, no
	// peer gets the answer. It is called by goroutines that may wait for a moment.
	Bodies(s core.Span, most int) ([][]byte, error)
	// Ended gets the outcome of a task that the owner has not reported itself. The outputs belong to the owner, which closes them, and calls Stream.Kept
	// when it has all.
	Ended(c core.Commit, outputs []steal.Output)
	// Told gets Stopped and Unconfirmed, after Stream.Cancel.
	Told(core.Effect)
}

// Here is an Owner of tasks that run nowhere else: it starts one.
type Here func(r core.Run, end func(steal.End))

// Start implements Owner.
func (h Here) Start(r core.Run, end func(steal.End)) { h(r, end) }

// Order implements Owner.
func (Here) Order(uint64, steal.Order) {}

// Bodies implements Owner.
func (Here) Bodies(core.Span, int) ([][]byte, error) { return nil, ErrUnknown }

// Ended implements Owner.
func (Here) Ended(_ core.Commit, outputs []steal.Output) { steal.CloseAll(outputs) }

// Told implements Owner.
func (Here) Told(core.Effect) {}

// A Stream is a job that gets its tasks one by one. The table remembers nothing of a task. Its methods may be called concurrently.
type Stream struct {
	ID            core.JobID
	owner         Owner
	encodedHeader []byte
	table         *Table
	counts        stateCounters

	mu              sync.Mutex
	pace            Pace
	firstFailed     []Outcome // the first ones, at most FirstFailed
	lastFailure     time.Time // the latest one
	stopped         bool      // nothing of the job runs any more, nor will
	forgetRequested bool      // its story is not wanted
}

// Stream makes a job without tasks. header is what its tasks have in common, encoded for peers. The error is ErrEnded when the table has ended, or the
// cause of ctx.
func (t *Table) Stream(ctx context.Context, terms core.Terms, header []byte, o Owner) (*Stream, error) {
	id, err := t.driver.Submit(ctx, terms, 0)
	if err != nil {
		return nil, mapDriverError(err)
	}
	s := &Stream{ID: id, owner: o, encodedHeader: header, table: t}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, ErrEnded
	}
	t.entries[id] = s
	return s, nil
}

// Adopt takes up a job of an earlier process of this home for its owner: see core.Adopt. out are the tasks without an outcome.
func (t *Table) Adopt(id core.JobID, terms core.Terms, tasks uint64, out []core.Span, o Owner) (*Stream, error) {
	s := &Stream{ID: id, owner: o, table: t}
	t.mu.Lock()
	if t.entries[id] != nil || t.closed {
		t.mu.Unlock()
		return nil, ErrUnknown
	}
	t.entries[id] = s
	t.mu.Unlock()
	return s, mapDriverError(t.driver.Tell(core.Adopt{Job: id, Terms: terms, Tasks: tasks, Out: out}))
}

// StreamOf returns the Stream of a job; nil if the job is none.
func (t *Table) StreamOf(id core.JobID) *Stream {
	s, _ := t.entry(id).(*Stream)
	return s
}

// Add adds n tasks, behind past ones that have their outcomes already and only take their numbers.
func (s *Stream) Add(past, n uint64) error {
	return mapDriverError(s.table.driver.Tell(core.Extend{Job: s.ID, Past: past, N: n}))
}

// Reads says what tasks read, so that they go where it is: see core.Inputs.
func (s *Stream) Reads(all []core.Files) error { return s.table.Reads(s.ID, all) }

// Reads is the same for any job.
func (t *Table) Reads(id core.JobID, all []core.Files) error {
	return mapDriverError(t.driver.Tell(core.Inputs{Job: id, Files: all}))
}

// Pause has no further task start. Those that run go on.
func (s *Stream) Pause() error {
	return mapDriverError(s.table.driver.Tell(core.PauseJob{Job: s.ID, On: true}))
}

// Lend is Pause for an owner that does not answer: other jobs may use the cores of its tasks that run here, until Pause or Resume.
func (s *Stream) Lend() error {
	return mapDriverError(s.table.driver.Tell(core.PauseJob{Job: s.ID, On: true, Lend: true}))
}

// Resume ends a pause.
func (s *Stream) Resume() error { return mapDriverError(s.table.driver.Tell(core.PauseJob{Job: s.ID})) }

// Cancel has no further task start, and ends those that run at peers. Those that run here are the owner's to end; then the job is forgotten.
func (s *Stream) Cancel() error {
	return mapDriverError(s.table.driver.Tell(core.CancelJob{Job: s.ID}))
}

// Kept says that the owner has the outcome of a task that a peer has run.
func (s *Stream) Kept(index uint64) error {
	return mapDriverError(s.table.driver.Tell(core.Kept{Job: s.ID, Span: core.Span{Lo: index, Hi: index + 1}}))
}

// Rerun is called instead of Kept to discard the outcome of a task, which then runs on this machine: see core.Rerun.
func (s *Stream) Rerun(of core.Commit, reason string) error {
	of.Piece.Job = s.ID
	s.counts.add(task.KindProc, of.State, ^uint64(0)) // subtracts one
	s.mu.Lock()
	s.firstFailed = slices.DeleteFunc(slices.Clone(s.firstFailed), func(o Outcome) bool { return uint64(o.Index) == of.Piece.Lo })
	s.mu.Unlock()
	return mapDriverError(s.table.driver.Tell(core.Rerun{Of: of, Reason: reason}))
}

// Counts returns how many tasks ended in what since this process has the job.
func (s *Stream) Counts() JobCounts {
	i := kindIndex(task.KindProc)
	return JobCounts{int(s.counts.done[i].Load()), int(s.counts.failed[i].Load()), int(s.counts.cancelled[i].Load())}
}

// Describe returns what a task is, for the user.
func (s *Stream) Describe(index uint64) ([]byte, error) {
	bodies, err := s.owner.Bodies(core.Span{Lo: index, Hi: index + 1}, 0)
	if err != nil {
		return nil, err
	}
	return bodies[0], nil
}

// Owners executes tasks: those of a Stream by its owner, all others by the Executor that is embedded.
type Owners struct {
	*Table
	steal.Executor // nil: there are no others
}

// Wants implements steal.Executor.
func (x Owners) Wants(id core.JobID) bool { return x.StreamOf(id) == nil && x.Executor.Wants(id) }

// Start implements steal.Executor.
func (x Owners) Start(r steal.Run, end func(steal.End)) {
	if s := x.StreamOf(r.Piece.Job); s != nil {
		s.owner.Start(r.Run, end)
		return
	}
	if j := x.Job(r.Piece.Job); j != nil && j.store != nil && j.store.Leash != nil {
		r.Leash = j.store.Leash()
	}
	x.Executor.Start(r, end)
}

// Order implements steal.Executor.
func (x Owners) Order(p core.Piece, o steal.Order) {
	if s := x.StreamOf(p.Job); s != nil {
		s.owner.Order(p.Lo, o)
		return
	}
	x.Executor.Order(p, o)
}

func (s *Stream) header() ([]byte, error) { return s.encodedHeader, nil }

// body has nothing at hand: peers ask for it.
func (s *Stream) body(b []byte, _ uint64) ([]byte, error) { return b, ErrUnknown }
func (s *Stream) shutdown()                               {}

func (s *Stream) handleCommit(c core.Commit, outputs []steal.Output) func() {
	s.table.counts.add(task.KindProc, c.State, c.Piece.Len())
	s.recordStats(&c)
	s.counts.add(task.KindProc, c.State, c.Piece.Len())
	if c.Owner {
		steal.CloseAll(outputs)
	} else {
		s.owner.Ended(c, outputs)
	}
	return nil
}

// Forget drops the job's story, once nothing of the job runs any more.
func (s *Stream) Forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetRequested = true
	s.maybeForget()
}

// maybeForget has the driver forget the job, if it can. The caller has mu.
func (s *Stream) maybeForget() {
	if !s.stopped || !s.forgetRequested {
		return
	}
	s.table.mu.Lock()
	delete(s.table.entries, s.ID)
	s.table.mu.Unlock()
	_ = s.table.driver.Tell(core.Forget{Job: s.ID})
}

func (s *Stream) handleEffect(e core.Effect) {
	switch e.(type) {
	case core.Stopped:
		s.mu.Lock()
		s.stopped = true
		s.maybeForget()
		s.mu.Unlock()
	case core.Unconfirmed:
	default:
		return
	}
	s.owner.Told(e)
}
