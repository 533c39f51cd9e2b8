package home

import (
	"errors"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file keeps durable jobs in a journal. Submit returns when all of a job is there. An outcome is seen by others, and acknowledged to the peer that
// has it, when it is there; so is what is told after it, like the answer to a cancel. For a full disk see room.go.

// A Log is what a Table needs of a journal.Log.
type Log interface {
	Append(record []byte, apply func()) error
	AppendReserved(record []byte, apply func()) error
	Reserve(more int64) error
	Snapshot(state func() iter.Seq[[]byte]) error
	Size() (int64, error)
}

// A Journal is where a Table keeps its durable jobs.
type Journal struct {
	Home core.PeerID // the home's own name: jobs of others are left out
	// Open opens the log, as journal.Open does.
	Open func(record func([]byte), lost func(error)) (Log, error)
	// Describe sets Show and Open of the submission that a job was.
	Describe func(*Submission)
	// Warn is told what people should know.
	Warn func(what string, err error)
	// Forget deletes the journal of a single job, which it has for itself; nil: the journal is the table's.
	Forget func()
	// Accepted is a file for the list of accepted jobs, which names those that the log has lost; "": there is none.
	Accepted string
	// Leash is the number under which the node's commands have a deadline that the journal moves: see steal.Executor; nil: none.
	Leash func() uint64
}

const (
	retryEvery = time.Second // while the disk takes nothing
	minWaste   = 8 << 20     // bytes that a journal may have beyond what is kept

	shrinkPause = time.Minute // after a snapshot that had no room: it fills the disk for a moment
)

type store struct {
	Journal
	table *Table
	log   Log
	jobs  map[uint64]*stored // what the log has, by core.JobID.Seq. Only functions that the log calls one at a time use it
	list  *acceptedList
	size  atomic.Int64 // of the log, about
	live  atomic.Int64 // of what a snapshot would have, about

	spent     int64     // bytes written since the jobs are held; run uses it, like what follows
	waiting   []change  // for room
	shrinkNow time.Time // not before

	mu     sync.Mutex
	todo   []change // guarded by mu, like what follows
	closed bool
	full   string // why no task starts; empty: tasks do
	wake   chan struct{}
	ending chan struct{} // closed by close
	ended  chan struct{} // closed when run has returned
}

func newStore(t *Table, of Journal) *store {
	return &store{
		Journal: of, table: t, list: new(acceptedList), jobs: make(map[uint64]*stored),
		wake: make(chan struct{}, 1), ending: make(chan struct{}), ended: make(chan struct{}),
	}
}

type stored struct {
	job   *Job
	tasks int   // how many of its tasks are in the log
	size  int64 // of their records
}

// A change is what becomes of a durable job. What is not nil is recorded, and then follows.
type change struct {
	job    *Job
	end    *ending
	files  []KeptFile
	notes  *core.Stretch[core.Note]
	mark   *core.Granted
	pause  bool     // job.ends and job.paused are to be recorded
	cancel bool     // it answers a cancel
	given  []change // that the cancel ends: see giveUp
	forget uint64   // core.JobID.Seq of a job; 0: none
	then   func()
}

// accept returns when a job is on the disk.
func (s *store) accept(j *Job) error {
	there := &stored{job: j}
	for record, n := range j.records(j.N) {
		var err error
		if there.size == 0 {
			more := j.size
			if n > 0 { // the first tasks show how well they can be packed
				more = int64(len(record)) * int64(j.N) / int64(n)
			}
			if more < worthAsking {
				more = 0
			}
			err = s.log.Reserve(more)
		}
		if err != nil {
			return notKept(err)
		}
		err = s.append(record, func() {
			there.tasks += n
			there.size += int64(len(record))
			s.jobs[j.ID.Seq] = there
			s.live.Add(int64(len(record)))
		})
		if err != nil {
			s.forget(j) // in case some of it is there
			return notKept(err)
		}
	}
	s.list.add(j.acceptedAs())
	return nil
}

func (s *store) append(record []byte, apply func()) error {
	s.size.Add(int64(len(record)))
	return s.log.Append(record, apply)
}

// put adds a change. It does not wait.
func (s *store) put(c change) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return // what is not on the disk happens again after the next start
	}
	s.todo = append(s.todo, c)
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// tell takes what the driver tells about a job.
func (s *store) tell(j *Job, e core.Effect) {
	switch e := e.(type) {
	case core.Noted:
		s.put(change{job: j, notes: &e.Notes, then: func() {
			j.mu.Lock()
			defer j.mu.Unlock()
			j.notes.Set(e.Notes.Span, e.Notes.Value)
		}})
	case core.Mark:
		s.put(change{job: j, mark: &e.Granted, then: func() {
			j.mu.Lock()
			j.granted = e.Granted
			j.mu.Unlock()
			_ = j.table.driver.Tell(core.Marked{Job: j.ID}) // an ended driver grants nothing
		}})
	default:
		_, cancel := e.(core.CancelAccepted)
		s.put(change{job: j, cancel: cancel, then: func() { j.answer(e) }})
	}
}

// close returns when all changes are on the disk, or cannot be written.
func (s *store) close() {
	s.end()
	<-s.ended
}

// end has the store take no more changes.
func (s *store) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.closed = true
		close(s.ending)
	}
}

// run writes changes, all that wait at once, until close is called.
func (s *store) run() {
	defer close(s.ended)
	defer s.list.close()
	for {
		s.mu.Lock()
		some, over := s.todo, s.closed
		s.todo = nil
		s.mu.Unlock()
		if len(some) > 0 {
			if !s.insist(some) {
				return
			}
			s.apply(some)
			s.shrink()
			continue
		}
		if over {
			if len(s.waiting) > 0 {
				s.Warn("there is no disk space for the output of some finished tasks, so they will run again", errors.New(s.Full()))
			}
			return
		}
		select {
		case <-s.wake:
		case <-s.recheck():
			s.look()
		case <-s.ending:
		}
	}
}

// insist writes changes until the disk takes them; false: the table ends before.
func (s *store) insist(some []change) bool {
	for {
		err := s.write(some, s.appendReserved)
		if err == nil {
			s.look()
			return true
		}
		s.hold(err)
		if s.log.Reserve(0) != nil {
			s.spent = outputShare // so that what is short gets through
		}
		select {
		case <-time.After(retryEvery):
		case <-s.ending:
			return s.write(some, s.appendReserved) == nil
		}
	}
}

// write records changes. Those that have to wait are emptied.
func (s *store) write(some []change, add func([]byte, func()) error) error {
	w := changesWriter{}
	w.write = func(record []byte) error {
		forgotten := w.all.Forgotten
		return add(record, func() {
			for _, id := range forgotten {
				s.drop(id)
			}
		})
	}
	var err error
	for i := range some {
		switch c := &some[i]; {
		case s.later(c):
			*c = change{}
		case c.end != nil:
			err = c.end.write(&w, c.job)
		case len(c.files) > 0:
			for record := range fileRecords(c.job.ID.Seq, c.files) {
				err = errors.Join(err, add(record, nil))
			}
		case c.cancel:
			s.giveUp(c, some[:i])
			for _, g := range c.given {
				err = errors.Join(err, g.end.write(&w, g.job))
			}
		case c.notes != nil:
			err = w.note(c.job, *c.notes)
		case c.mark != nil:
			err = w.mark(c.job, c.mark)
		case c.pause:
			err = w.pause(c.job)
		case c.forget != 0:
			w.all.Forgotten = append(w.all.Forgotten, c.forget)
		}
		if err != nil {
			return err
		}
	}
	return w.flush()
}

// drop forgets a job that the log does not have any more. The log calls it.
func (s *store) drop(id uint64) {
	there := s.jobs[id]
	if there == nil {
		return
	}
	delete(s.jobs, id)
	s.list.add(LostJob{Seq: id, Forgotten: true})
	there.job.mu.Lock()
	defer there.job.mu.Unlock()
	s.live.Add(-there.size - there.job.logged)
}

// write adds the outcomes of a span. Tasks with outputs are written one by one, since many outputs are more than a record.
func (e *ending) write(w *changesWriter, j *Job) error {
	if len(e.outputs) == 0 {
		return w.end(j, e.Lo, e.Len(), &e.outcome, e.host, nil)
	}
	for i := e.Lo; i < e.Hi; i++ {
		o, k := e.of(i)
		if err := w.end(j, i, 1, &o, e.host, k); err != nil {
			return err
		}
	}
	return nil
}

// apply does what follows on changes that are on the disk.
func (s *store) apply(some []change) {
	var kept []core.Event
	var driver Driver
	follow := func(c *change) {
		if c.then != nil {
			c.then()
		}
		if c.end != nil && (c.end.host != c.job.ID.Home || c.job.Kind == task.KindProc) && (c.end.state != task.Cancelled || c.end.host != "") {
			driver = c.job.table.driver
			kept = append(kept, core.Kept{Job: c.job.ID, Span: c.end.Span})
		}
	}
	for i := range some {
		for k := range some[i].given {
			follow(&some[i].given[k])
		}
		follow(&some[i])
	}
	if len(kept) > 0 {
		_ = driver.Tell(kept...) // after its end the peers report again
	}
}

// shrink makes a snapshot when much of the log is not needed any more.
func (s *store) shrink() {
	live := s.live.Load()
	if s.size.Load()-live < max(minWaste, live/4) || s.Full() != "" || time.Now().Before(s.shrinkNow) {
		return
	}
	s.list.sync()
	if err := s.log.Snapshot(s.state); err != nil {
		s.Warn("cannot compact the journal of jobs", err)
		s.shrinkNow = time.Now().Add(shrinkPause)
	}
	size, _ := s.log.Size()
	s.size.Store(size)
	s.live.Store(min(live, size))
}

// state returns the records of what the log has.
func (s *store) state() iter.Seq[[]byte] {
	type part struct {
		stored
		ends  int
		notes []core.Stretch[core.Note]
		mark  core.Granted
	}
	var all []part
	for _, id := range slices.Sorted(maps.Keys(s.jobs)) {
		one := *s.jobs[id]
		one.job.mu.Lock()
		all = append(all, part{one, len(one.job.order), one.job.openNotes(), one.job.granted})
		one.job.mu.Unlock()
	}
	return func(yield func([]byte) bool) {
		for _, p := range all {
			for record := range p.job.records(p.tasks) {
				if !yield(record) {
					return
				}
			}
			w := changesWriter{write: func(record []byte) error {
				if !yield(record) {
					return errStopped
				}
				return nil
			}}
			if p.ends < p.job.N && p.mark.Below > 0 && w.mark(p.job, &p.mark) != nil {
				return
			}
			for _, n := range p.notes {
				if w.note(p.job, n) != nil {
					return
				}
			}
			for at := range p.ends {
				if p.job.writeEnd(&w, at) != nil {
					return
				}
			}
			if p.ends < p.job.N && w.pause(p.job) != nil || w.flush() != nil {
				return
			}
		}
	}
}

var errStopped = errors.New("reading the journal was stopped early, because no more records are needed")

// writeEnd adds the outcome that came as number at.
func (j *Job) writeEnd(w *changesWriter, at int) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	i := j.order[at]
	o := j.outcomes.at(int(i))
	host := core.PeerID("")
	if o.host > 0 {
		host = j.hosts[o.host-1]
	}
	return w.end(j, uint64(i), 1, o, host, j.outputs[i])
}

// openNotes returns the notes of tasks without an outcome. j.mu is held.
func (j *Job) openNotes() (open []core.Stretch[core.Note]) {
	for r := range j.notes.Runs() {
		for i := r.Lo; i < r.Hi; i++ {
			if j.outcomes.at(int(i)).state != 0 {
				continue
			}
			if n := len(open); n > 0 && open[n-1].Hi == i && open[n-1].Value == r.Value {
				open[n-1].Hi++
			} else {
				open = append(open, core.Stretch[core.Note]{Span: core.Span{Lo: i, Hi: i + 1}, Value: r.Value})
			}
		}
	}
	return open
}
