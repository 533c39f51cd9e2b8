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
// has it, when it is there; so is what is told after it, like the answer to a cancel. For a full disk see diskfull.go.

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
	diskRetryInterval = time.Second // while the disk takes nothing
	minCompactGarbage = 8 << 20     // bytes that a journal may have beyond what is kept

	compactRetryDelay = time.Minute // after a snapshot that had no room: it fills the disk for a moment
)

type jobStore struct {
	Journal
	table     *Table
	log       Log
	jobs      map[uint64]*storedJob // what the log has, by core.JobID.Seq. Only functions that the log calls one at a time use it
	accepted  *acceptedList
	logBytes  atomic.Int64 // of the log, about
	liveBytes atomic.Int64 // of what a snapshot would have, about

	reserveUsed int64       // bytes written since the jobs are held; run uses it, like what follows
	deferred    []jobChange // for room
	nextCompact time.Time   // not before

	mu         sync.Mutex
	pending    []jobChange // guarded by mu, like what follows
	closed     bool
	fullReason string // why no task starts; empty: tasks do
	wake       chan struct{}
	closing    chan struct{} // closed by close
	done       chan struct{} // closed when run has returned
}

func newStore(t *Table, of Journal) *jobStore {
	return &jobStore{
		Journal: of, table: t, accepted: new(acceptedList), jobs: make(map[uint64]*storedJob),
		wake: make(chan struct{}, 1), closing: make(chan struct{}), done: make(chan struct{}),
	}
}

type storedJob struct {
	job      *Job
	numTasks int   // how many of its tasks are in the log
	size     int64 // of their records
}

// A change is what becomes of a durable job. What is not nil is recorded, and then follows.
type jobChange struct {
	job       *Job
	outcome   *spanOutcome
	files     []KeptFile
	notes     *core.Stretch[core.Note]
	granted   *core.Granted
	savePause bool        // job.ends and job.paused are to be recorded
	isCancel  bool        // it answers a cancel
	cancelled []jobChange // that the cancel ends: see cancelDeferred
	forgetSeq uint64      // core.JobID.Seq of a job; 0: none
	onWritten func()
}

// saveJob returns when a job is on the disk.
func (s *jobStore) saveJob(j *Job) error {
	there := &storedJob{job: j}
	for record, n := range j.journalRecords(j.N) {
		var err error
		if there.size == 0 {
			more := j.size
			if n > 0 { // the first tasks show how well they can be packed
				more = int64(len(record)) * int64(j.N) / int64(n)
			}
			if more < minReserveSize {
				more = 0
			}
			err = s.log.Reserve(more)
		}
		if err != nil {
			return saveError(err)
		}
		err = s.append(record, func() {
			there.numTasks += n
			there.size += int64(len(record))
			s.jobs[j.ID.Seq] = there
			s.liveBytes.Add(int64(len(record)))
		})
		if err != nil {
			s.forget(j) // in case some of it is there
			return saveError(err)
		}
	}
	s.accepted.add(j.acceptedEntry())
	return nil
}

func (s *jobStore) append(record []byte, apply func()) error {
	s.logBytes.Add(int64(len(record)))
	return s.log.Append(record, apply)
}

// enqueue adds a change. It does not wait.
func (s *jobStore) enqueue(c jobChange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return // what is not on the disk happens again after the next start
	}
	s.pending = append(s.pending, c)
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// handleEffect takes what the driver tells about a job.
func (s *jobStore) handleEffect(j *Job, e core.Effect) {
	switch e := e.(type) {
	case core.Noted:
		s.enqueue(jobChange{job: j, notes: &e.Notes, onWritten: func() {
			j.mu.Lock()
			defer j.mu.Unlock()
			j.notes.Set(e.Notes.Span, e.Notes.Value)
		}})
	case core.Mark:
		s.enqueue(jobChange{job: j, granted: &e.Granted, onWritten: func() {
			j.mu.Lock()
			j.granted = e.Granted
			j.mu.Unlock()
			_ = j.table.driver.Tell(core.Marked{Job: j.ID}) // an ended driver grants nothing
		}})
	default:
		_, cancel := e.(core.CancelAccepted)
		s.enqueue(jobChange{job: j, isCancel: cancel, onWritten: func() { j.applyCancelEffect(e) }})
	}
}

// close returns when all changes are on the disk, or cannot be written.
func (s *jobStore) close() {
	s.beginClose()
	<-s.done
}

// beginClose has the store take no more changes.
func (s *jobStore) beginClose() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.closed = true
		close(s.closing)
	}
}

// run writes changes, all that wait at once, until close is called.
func (s *jobStore) run() {
	defer close(s.done)
	defer s.accepted.close()
	for {
		s.mu.Lock()
		some, over := s.pending, s.closed
		s.pending = nil
		s.mu.Unlock()
		if len(some) > 0 {
			if !s.writeWithRetry(some) {
				return
			}
			s.afterWrite(some)
			s.maybeCompact()
			continue
		}
		if over {
			if len(s.deferred) > 0 {
				s.Warn("there is no disk space for the output of some finished tasks, so they will run again", errors.New(s.Full()))
			}
			return
		}
		select {
		case <-s.wake:
		case <-s.recheckTimer():
			s.checkSpace()
		case <-s.closing:
		}
	}
}

// writeWithRetry writes changes until the disk takes them; false: the table ends before.
func (s *jobStore) writeWithRetry(some []jobChange) bool {
	for {
		err := s.write(some, s.appendReserved)
		if err == nil {
			s.checkSpace()
			return true
		}
		s.pauseJobs(err)
		if s.log.Reserve(0) != nil {
			s.reserveUsed = maxReservedOutput // so that what is short gets through
		}
		select {
		case <-time.After(diskRetryInterval):
		case <-s.closing:
			return s.write(some, s.appendReserved) == nil
		}
	}
}

// write records changes. Those that have to wait are emptied.
func (s *jobStore) write(some []jobChange, add func([]byte, func()) error) error {
	w := changesWriter{}
	w.write = func(record []byte) error {
		forgotten := w.batch.Forgotten
		return add(record, func() {
			for _, id := range forgotten {
				s.dropJob(id)
			}
		})
	}
	var err error
	for i := range some {
		switch c := &some[i]; {
		case s.deferIfFull(c):
			*c = jobChange{}
		case c.outcome != nil:
			err = c.outcome.write(&w, c.job)
		case len(c.files) > 0:
			for record := range fileRecords(c.job.ID.Seq, c.files) {
				err = errors.Join(err, add(record, nil))
			}
		case c.isCancel:
			s.cancelDeferred(c, some[:i])
			for _, g := range c.cancelled {
				err = errors.Join(err, g.outcome.write(&w, g.job))
			}
		case c.notes != nil:
			err = w.addNote(c.job, *c.notes)
		case c.granted != nil:
			err = w.addGrant(c.job, c.granted)
		case c.savePause:
			err = w.addPause(c.job)
		case c.forgetSeq != 0:
			w.batch.Forgotten = append(w.batch.Forgotten, c.forgetSeq)
		}
		if err != nil {
			return err
		}
	}
	return w.flush()
}

// dropJob forgets a job that the log does not have any more. The log calls it.
func (s *jobStore) dropJob(id uint64) {
	there := s.jobs[id]
	if there == nil {
		return
	}
	delete(s.jobs, id)
	s.accepted.add(LostJob{Seq: id, Forgotten: true})
	there.job.mu.Lock()
	defer there.job.mu.Unlock()
	s.liveBytes.Add(-there.size - there.job.journalBytes)
}

// write adds the outcomes of a span. Tasks with outputs are written one by one, since many outputs are more than a record.
func (e *spanOutcome) write(w *changesWriter, j *Job) error {
	if len(e.outputs) == 0 {
		return w.addOutcome(j, e.Lo, e.Len(), &e.outcome, e.host, nil)
	}
	for i := e.Lo; i < e.Hi; i++ {
		o, k := e.taskOutcome(i)
		if err := w.addOutcome(j, i, 1, &o, e.host, k); err != nil {
			return err
		}
	}
	return nil
}

// afterWrite does what follows on changes that are on the disk.
func (s *jobStore) afterWrite(some []jobChange) {
	var kept []core.Event
	var driver Driver
	follow := func(c *jobChange) {
		if c.onWritten != nil {
			c.onWritten()
		}
		if c.outcome != nil && (c.outcome.host != c.job.ID.Home || c.job.Kind == task.KindProc) && (c.outcome.state != task.Cancelled || c.outcome.host != "") {
			driver = c.job.table.driver
			kept = append(kept, core.Kept{Job: c.job.ID, Span: c.outcome.Span})
		}
	}
	for i := range some {
		for k := range some[i].cancelled {
			follow(&some[i].cancelled[k])
		}
		follow(&some[i])
	}
	if len(kept) > 0 {
		_ = driver.Tell(kept...) // after its end the peers report again
	}
}

// maybeCompact makes a snapshot when much of the log is not needed any more.
func (s *jobStore) maybeCompact() {
	live := s.liveBytes.Load()
	if s.logBytes.Load()-live < max(minCompactGarbage, live/4) || s.Full() != "" || time.Now().Before(s.nextCompact) {
		return
	}
	s.accepted.sync()
	if err := s.log.Snapshot(s.snapshotRecords); err != nil {
		s.Warn("cannot compact the journal of jobs", err)
		s.nextCompact = time.Now().Add(compactRetryDelay)
	}
	size, _ := s.log.Size()
	s.logBytes.Store(size)
	s.liveBytes.Store(min(live, size))
}

// snapshotRecords returns the records of what the log has.
func (s *jobStore) snapshotRecords() iter.Seq[[]byte] {
	type part struct {
		storedJob
		ends  int
		notes []core.Stretch[core.Note]
		mark  core.Granted
	}
	var all []part
	for _, id := range slices.Sorted(maps.Keys(s.jobs)) {
		one := *s.jobs[id]
		one.job.mu.Lock()
		all = append(all, part{one, len(one.job.finishOrder), one.job.unfinishedNotes(), one.job.granted})
		one.job.mu.Unlock()
	}
	return func(yield func([]byte) bool) {
		for _, p := range all {
			for record := range p.job.journalRecords(p.numTasks) {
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
			if p.ends < p.job.N && p.mark.Below > 0 && w.addGrant(p.job, &p.mark) != nil {
				return
			}
			for _, n := range p.notes {
				if w.addNote(p.job, n) != nil {
					return
				}
			}
			for at := range p.ends {
				if p.job.writeOutcome(&w, at) != nil {
					return
				}
			}
			if p.ends < p.job.N && w.addPause(p.job) != nil || w.flush() != nil {
				return
			}
		}
	}
}

var errStopped = errors.New("reading the journal was stopped early, because no more records are needed")

// writeOutcome adds the outcome that came as number at.
func (j *Job) writeOutcome(w *changesWriter, at int) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	i := j.finishOrder[at]
	o := j.outcomes.at(int(i))
	host := core.PeerID("")
	if o.host > 0 {
		host = j.hosts[o.host-1]
	}
	return w.addOutcome(j, uint64(i), 1, o, host, j.outputs[i])
}

// unfinishedNotes returns the notes of tasks without an outcome. j.mu is held.
func (j *Job) unfinishedNotes() (open []core.Stretch[core.Note]) {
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
