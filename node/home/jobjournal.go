package home

import (
	"context"
	"errors"

	"github.com/filchsched/filch/steal/core"
)

// This file is about durable jobs that have a journal of their own, which other nodes keep copies of: see package copies. Such a job may have to stop while
// its home lives, and go on at another node with what the journal has.

// persistJob returns when the journal has a new job.
func (t *Table) persistJob(j *Job, apart func(core.JobID) Journal) (err error) {
	if apart == nil {
		j.store = t.store
		return j.store.saveJob(j)
	}
	j.store = newStore(t, apart(j.ID))
	if j.store.log, err = j.store.Open(nil, nil); err != nil {
		return saveError(err)
	}
	if err = j.store.saveJob(j); err == nil {
		go j.store.run()
	}
	return err
}

// forget has the journal forget a job.
func (s *jobStore) forget(j *Job) {
	if s.Forget == nil {
		s.enqueue(jobChange{forgetSeq: j.ID.Seq})
		return
	}
	s.beginClose()
	s.Forget()
}

// closeJobJournals ends the journals of single jobs.
func (t *Table) closeJobJournals() {
	for _, j := range t.Jobs() {
		if j.store != nil && j.store != t.store {
			j.store.close()
		}
	}
}

// ErrNoJob is the error for a journal that has only a part of a job: its submission was never acknowledged.
var ErrNoJob = errors.New("the job's journal is incomplete, because its submission never finished")

// readJobJournal returns the job that a journal has for itself.
func (t *Table) readJobJournal(s *jobStore) (*Job, error) {
	r := replayer{table: t, store: s, jobs: make(map[uint64]*replayedJob)}
	if err := r.open(r.markDamaged); err != nil {
		return nil, err
	}
	for id, j := range r.jobs {
		if len(r.jobs) == 1 && j.tasksRead == j.N {
			s.jobs[id] = &storedJob{j.Job, j.N, j.recordBytes}
			return j.Job, nil
		}
	}
	if r.damaged {
		return nil, errDamaged
	}
	return nil, ErrNoJob
}

// errDamaged is the error for a job that may have been acknowledged.
var errDamaged = errors.New("the job's journal is damaged")

// RestoreApart reads a job that an earlier process of this home has left in a journal of its own. Go on with Enlist.
func (t *Table) RestoreApart(from Journal) (*Job, error) { return t.readJobJournal(newStore(t, from)) }

// Succeed makes a job of this home that goes on with one of another. It returns when all of it is in the journal that apart names. Go on with Enlist, or
// Abandon.
func (t *Table) Succeed(ctx context.Context, from Journal, apart func(core.JobID) Journal) (*Job, error) {
	s := newStore(t, from)
	j, err := t.readJobJournal(s)
	if err != nil {
		return nil, err
	}
	id, err := t.driver.Submit(ctx, j.terms, 0) // for a name that no other job gets
	if err != nil {
		return nil, mapDriverError(err)
	}
	_ = t.driver.Tell(core.Forget{Job: id})
	s.jobs = map[uint64]*storedJob{id.Seq: s.jobs[j.ID.Seq]}
	j.ID, j.granted = id, core.Granted{}
	var notes core.Spans[core.Note]
	for _, n := range j.unfinishedNotes() {
		n.Value.Failed = core.Attempt{} // attempts of another home say nothing here
		notes.Set(n.Span, n.Value)
	}
	j.notes = notes
	s.Journal = apart(id)
	if s.log, err = s.Open(nil, nil); err != nil {
		return nil, err
	}
	for record := range s.snapshotRecords() {
		if err := s.append(record, nil); err != nil {
			s.Forget()
			return nil, err
		}
	}
	return j, nil
}

// Abandon forgets a job that Succeed has made and that does not count.
func (j *Job) Abandon() { j.store.Forget() }

// Enlist takes a job up that RestoreApart or Succeed has returned. Nothing of it starts before Halt(false). terms are those of the job, with what the
// journal does not have.
func (t *Table) Enlist(j *Job, terms core.Terms) error {
	go j.store.run()
	t.mu.Lock()
	closed := t.closed
	if !closed {
		t.addRestored(j)
	}
	t.mu.Unlock()
	if closed {
		j.store.close()
		return ErrEnded
	}
	j.halted.Store(true)
	r := j.Restored()
	r.Terms = terms
	return mapDriverError(t.driver.Tell(core.Restore{Restored: r, Paused: true}))
}

// Halt ends what runs of a job, and starts nothing more of it, until it is called with false.
func (j *Job) Halt(on bool) {
	j.halted.Store(on)
	j.syncPause()
}

// Halted reports whether the job has to wait for other nodes.
func (j *Job) Halted() bool { return j.halted.Load() }

// Part ends a job here that goes on at another node. Callers of Wait get ErrEnded.
func (t *Table) Part(j *Job) {
	t.mu.Lock()
	if t.entries[j.ID] != tableEntry(j) {
		t.mu.Unlock()
		return
	}
	delete(t.entries, j.ID)
	for i, o := range t.jobs {
		if o == j {
			t.jobs = append(t.jobs[:i:i], t.jobs[i+1:]...)
			break
		}
	}
	if j.isFinished() {
		t.numFinished--
	}
	t.numTasks -= j.N
	t.bodyBytes -= j.size
	t.outputBytes -= j.dropOutputs()
	t.mu.Unlock()
	j.store.beginClose()
	j.shutdown()
	_ = t.driver.Tell(core.CancelJob{Job: j.ID}) // Told forgets it when nothing of it runs
}

// Terms returns what the job leases its tasks by.
func (j *Job) Terms() core.Terms { return j.terms }
