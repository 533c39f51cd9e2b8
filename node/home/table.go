package home

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// A Driver is what a Table needs of a steal.Driver.
type Driver interface {
	Submit(ctx context.Context, t core.Terms, n uint64) (core.JobID, error)
	Tell(events ...core.Event) error
	ExtendBy(job core.JobID, more func() uint64) error
}

// A record is a job of the protocol that the table answers for.
type record interface {
	header() ([]byte, error)
	body(b []byte, index uint64) ([]byte, error)
	// committed is called by the driver, and later is what is left of it for Run; nil:
	// nothing.
	committed(c core.Commit, outputs []steal.Output) (later func())
	told(e core.Effect)
	// end says that nothing more will be told.
	end()
}

// A Table is the home of what is submitted to a node. Make one with New, connect it with
// Begin, and Run it. All methods may be called concurrently.
type Table struct {
	driver Driver
	stir   func() // something was submitted or committed
	store  *store // of durable jobs; nil: there are none

	mu       sync.RWMutex
	records  map[core.JobID]record // guarded by mu, like what follows
	jobs     []*Job                // the oldest first
	finished int                   // of jobs
	unlisted int                   // jobs that were reserved and are not in jobs yet
	cancels  int                   // calls of CancelAll in progress
	tasks    int                   // of jobs
	bodies   int64                 // bytes of arguments of jobs' tasks without an outcome
	kept     int64                 // bytes of output
	calls    map[callsKey][]*Calls
	closed   bool
	lost     []LostJob       // written by Restore
	life     context.Context // over when the table takes and tells nothing any more
	die      context.CancelFunc

	callsKnown     int // in calls
	newDescendants int // Calls with a root job that were made since idle ones were last forgotten

	links  links
	flight *Flight
	ranges atomic.Int64 // calls of ranges without an outcome
	later  queue
	counts counts

	// Stage brings home what commands have changed in the folders of their jobs; nil: there are none. It is set before Restore.
	Stage Stage
	// Remember is how long ended jobs are remembered at most; 0: until a limit is reached. It is set before Begin.
	Remember time.Duration
	expiry   *time.Timer // calls forgetLate; nil: no ended job is remembered, or Remember is 0. Guarded by mu

	// Wanted, if not nil, is told that offers of peers wait for work. It is set before Begin and must not block.
	Wanted func()
	// NameOf, if not nil, returns a node's name for error messages, or "". It is set before Begin and must not block.
	NameOf func(core.PeerID) string
	keeper atomic.Pointer[Keeper] // nil: none
}

var _ steal.Home = (*Table)(nil)

// New returns an empty table. stir, if not nil, is called whenever there is something
// more or less to do; it must not block.
func New(stir func()) *Table {
	if stir == nil {
		stir = func() {}
	}
	t := &Table{stir: stir, records: make(map[core.JobID]record), calls: make(map[callsKey][]*Calls)}
	t.life, t.die = context.WithCancel(context.Background())
	t.flight = t.NewFlight(MaxInFlight)
	t.links.table = t
	t.later.wake = make(chan struct{}, 1)
	return t
}

// Begin connects the table with its driver, before anything is submitted.
func (t *Table) Begin(d Driver) { t.driver = d }

// Run does what the driver must not wait for, until ctx is done; then whoever waits for
// a job or a call is told that the node has ended.
func (t *Table) Run(ctx context.Context) error {
	defer t.end()
	if t.store != nil {
		go t.store.run()
	}
	t.forgetLate()
	for _, j := range t.Jobs() { // that have come back
		j.awaitTime()
	}
	for {
		for {
			f, ok := t.later.take()
			if !ok {
				break
			}
			f()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.later.wake:
		}
	}
}

// end tells everybody that nothing more will come.
func (t *Table) end() {
	t.mu.Lock()
	t.closed = true
	if t.expiry != nil {
		t.expiry.Stop()
	}
	all := make([]record, 0, len(t.records))
	for _, r := range t.records {
		all = append(all, r)
	}
	t.mu.Unlock()
	for {
		f, ok := t.later.take()
		if !ok {
			break
		}
		f()
	}
	if t.store != nil {
		t.endsWell()
		t.store.close()
	}
	t.closeApart()
	for _, r := range all {
		r.end()
	}
	for _, f := range t.later.end() { // of what had its outcome meanwhile, and so was not told of the end
		f()
	}
	t.die()
}

// Life returns a context that ends with the table.
func (t *Table) Life() context.Context { return t.life }

// Refuse has the table take nothing more: the node is about to end.
func (t *Table) Refuse() {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
}

// Header implements steal.Home.
func (t *Table) Header(id core.JobID) ([]byte, error) {
	r := t.record(id)
	if r == nil {
		return nil, ErrUnknown
	}
	return r.header()
}

// Body implements steal.Home.
func (t *Table) Body(b []byte, id core.JobID, index uint64) ([]byte, error) {
	r := t.record(id)
	if r == nil {
		return b, ErrUnknown
	}
	return r.body(b, index)
}

// Bodies implements steal.Home.
func (t *Table) Bodies(id core.JobID, s core.Span, most int) ([][]byte, error) {
	if x := t.StreamOf(id); x != nil {
		return x.owner.Bodies(s, most)
	}
	return steal.Bodies(s, most, func(i uint64) ([]byte, error) { return t.Body(nil, id, i) })
}

// Committed implements steal.Home.
func (t *Table) Committed(c core.Commit, outputs []steal.Output) {
	r := t.record(c.Piece.Job)
	if r == nil {
		steal.CloseAll(outputs)
		return
	}
	t.stir()
	if f := r.committed(c, outputs); f != nil && !t.later.put(f) {
		f() // nobody else does any more
	}
}

// Told implements steal.Home.
func (t *Table) Told(e core.Effect) {
	var id core.JobID
	switch e := e.(type) {
	case core.Noted:
		id = e.Job
	case core.Mark:
		id = e.Job
	case core.CancelAccepted:
		id = e.Job
	case core.Stopped:
		id = e.Job
	case core.Unconfirmed:
		id = e.Job
	case core.JobDone:
		id = e.Job
	case core.Retried:
		t.retried(&e.Failure)
		return
	case core.Wanted:
		if t.Wanted != nil {
			t.Wanted()
		}
		return
	default:
		return
	}
	r := t.record(id)
	switch r := r.(type) {
	case *Calls:
		return // each call that returns and has no other beside it is told here as the end of the calls' job
	case *Stream:
		r.told(e)
		return
	}
	if r != nil {
		t.later.put(func() { r.told(e) }) // behind the commits that came before it
		return
	}
	switch e.(type) {
	case core.Stopped, core.Unconfirmed:
		// It was forgotten while something of it still ran, and the driver forgets nothing that does.
		t.later.put(func() { _ = t.driver.Tell(core.Forget{Job: id}) })
	}
}

func (t *Table) record(id core.JobID) record {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.records[id]
}

// Jobs returns the jobs that are remembered, the oldest first; calls are not among them.
func (t *Table) Jobs() []*Job {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Clone(t.jobs)
}

// Job returns a job, or nil.
func (t *Table) Job(id core.JobID) *Job {
	j, _ := t.record(id).(*Job)
	return j
}

// Owns tells whether a job is remembered here, calls included, and what it runs.
func (t *Table) Owns(id core.JobID) (name string, kind task.Kind, ok bool) {
	switch r := t.record(id).(type) {
	case *Job:
		return r.Name, r.Kind, true
	case *Calls:
		return r.name, task.KindFunc, true
	case *Range:
		return r.name, task.KindFunc, true
	}
	return "", "", false
}

// makeRoom accounts for n bytes of output, for which the oldest ended jobs make room, and tells
// whether there is any.
func (t *Table) makeRoom(n int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, j := range t.jobs {
		if t.kept+n <= MaxAllKept {
			break
		}
		if j.over() {
			t.kept -= j.dropKept()
		}
	}
	if t.kept+n > MaxAllKept {
		return false
	}
	t.kept += n
	return true
}

// A queue is what is left for Run to do, in order. It is bounded by what may be submitted.
type queue struct {
	mu   sync.Mutex
	todo []func()
	head int
	over bool
	wake chan struct{}
}

// put adds f; false: the queue has ended.
func (q *queue) put(f func()) bool {
	q.mu.Lock()
	if q.over {
		q.mu.Unlock()
		return false
	}
	q.todo = append(q.todo, f)
	first := len(q.todo)-q.head == 1
	q.mu.Unlock()
	if first {
		select {
		case q.wake <- struct{}{}:
		default:
		}
	}
	return true
}

// end has the queue take nothing more, and returns what is left.
func (q *queue) end() []func() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.over = true
	return q.todo[q.head:]
}

func (q *queue) take() (func(), bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.head == len(q.todo) {
		q.todo, q.head = q.todo[:0], 0
		return nil, false
	}
	f := q.todo[q.head]
	q.todo[q.head] = nil
	q.head++
	return f, true
}

// counts are for metrics.
type counts struct{ done, failed, cancelled [2]atomic.Uint64 }

func kindIndex(k task.Kind) int {
	if k == task.KindProc {
		return 1
	}
	return 0
}

func (c *counts) add(k task.Kind, s task.State, n uint64) {
	i := kindIndex(k)
	switch s {
	case task.Done:
		c.done[i].Add(n)
	case task.Cancelled:
		c.cancelled[i].Add(n)
	default:
		c.failed[i].Add(n)
	}
}

// A Count is how many tasks of a kind ended in a state.
type Count struct {
	Kind  task.Kind
	State task.State
	N     uint64
}

// Counts tells how many tasks of this home ended in what, since it began.
func (t *Table) Counts() (all []Count) {
	for i, k := range []task.Kind{task.KindFunc, task.KindProc} {
		all = append(all, Count{k, task.Done, t.counts.done[i].Load()}, Count{k, task.Failed, t.counts.failed[i].Load()}, Count{k, task.Cancelled, t.counts.cancelled[i].Load()})
	}
	return all
}

// Waiting tells how many tasks of a kind have no outcome yet.
func (t *Table) Waiting() map[task.Kind]int64 {
	all := map[task.Kind]int64{task.KindFunc: t.flight.n.Load() + t.ranges.Load(), task.KindProc: 0}
	for _, j := range t.Jobs() {
		if !j.over() {
			all[j.Kind] += int64(j.N) - int64(j.Counts().Ended())
		}
	}
	return all
}

// monotone is when something happened, for people.
func monotone() time.Time { return time.Now() }
