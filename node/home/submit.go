package home

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// A Submission is what a job is made of. What it points to belongs to the table afterwards.
type Submission struct {
	Title  string     // for people
	Terms  core.Terms // Name and Kind are required
	Header []byte     // what all tasks have in common, encoded
	Bodies [][]byte   // what each task is, encoded; at least one
	Series *Series    // in place of Bodies: tasks that are made when they are wanted
	Files  []KeptFile // to which the tasks of a durable job refer
	At     time.Time  // no task starts before; zero: at once
	After  []Link     // what its tasks wait for
	Again  *Again     // tasks of another job that it runs anew; nil: none
	Later  bool       // nothing of it starts before Start
	// Show tells people what a body is; nil: nothing.
	Show func(body []byte) string
	// Open takes the value of a task apart, for commands, whose output may be in it; nil: it
	// is what a function returned.
	Open func(value []byte) (Printed, error)
	// Apart returns the journal that a durable job has for itself; nil: it is in the table's.
	Apart func(core.JobID) Journal
}

// Len returns how many tasks there are.
func (s *Submission) Len() int {
	if s.Series != nil {
		return s.Series.N
	}
	return len(s.Bodies)
}

// Submit makes a job. The error says what is wrong with it, wraps ErrTooMany if it is
// beyond a bound, or ErrEnded if the node ends.
func (t *Table) Submit(ctx context.Context, s Submission) (*Job, error) {
	n := s.Len()
	switch {
	case n == 0:
		return nil, errors.New("a job needs at least one task")
	case n > MaxTasks:
		return nil, limitError("tasks of one job", n, MaxTasks)
	case s.Terms.Name == "" || s.Terms.Kind == "":
		return nil, errors.New("a job needs a name and a task kind (command or function)")
	}
	if s.Terms.Durable && t.store == nil && s.Apart == nil {
		return nil, errors.New("a durable job needs a node with a data directory")
	}
	j := t.newJob(&s, wallClock())
	for i, b := range s.Bodies {
		if len(b) > MaxBody {
			return nil, fmt.Errorf("task %d: %w", i, limitError("bytes of arguments", len(b), MaxBody))
		}
	}
	if err := t.deps.check(&s); err != nil {
		return nil, err
	}
	t.forgetExcess(0)
	if err := t.reserve(j); err != nil {
		return nil, err
	}
	id, err := t.driver.Submit(ctx, j.terms, 0)
	if err != nil {
		t.release(j)
		return nil, mapDriverError(err)
	}
	// Known before it has any task: the driver asks for tasks at once.
	j.ID = id
	t.mu.Lock()
	if t.closed { // meanwhile: the waiting callers may have been notified already
		t.mu.Unlock()
		t.release(j)
		return nil, ErrEnded
	}
	t.entries[id] = j
	t.mu.Unlock()
	if j.terms.Durable {
		if err := t.persistJob(j, s.Apart); err != nil {
			t.withdraw(j)
			return nil, err
		}
	}
	if s.Later {
		return j, nil
	}
	if err := t.Start(j); err != nil {
		return nil, err
	}
	return j, nil
}

// Start has the tasks of a job start that was submitted for later.
func (t *Table) Start(j *Job) error {
	j.scheduleStart()
	if j.stageWaitReason() != "" {
		j.syncPause()
	}
	if err := t.deps.startJob(j); err != nil {
		j.shutdown()
		if !j.terms.Durable { // else it is on disk, and the next start of the node runs it
			return mapDriverError(err)
		}
	}
	// Listed when it has its tasks: any caller that finds it may cancel it, and a cancelled job gets no more.
	t.mu.Lock()
	t.jobs = append(t.jobs, j)
	t.numUnlisted--
	t.mu.Unlock()
	if j.Waits() != "" {
		j.syncPause() // since a moment ago
	}
	t.notifyLoad()
	return nil
}

// Withdraw forgets a job that was submitted for later and has not started.
func (t *Table) Withdraw(j *Job) {
	if j.terms.Durable {
		j.store.forget(j)
	}
	t.withdraw(j)
	j.shutdown()
}

// newJob returns a job without a name.
func (t *Table) newJob(s *Submission, at time.Time) *Job {
	j := &Job{
		Title: s.Title, Name: s.Terms.Name, Kind: s.Terms.Kind, N: s.Len(), Nice: int(s.Terms.Nice), Submitted: at,
		table: t, terms: s.Terms, encodedHeader: s.Header, tasks: taskBodies{bodies: s.Bodies, series: s.Series}, formatTask: s.Show, parsePrinted: s.Open, files: s.Files, dependsOn: s.After, retryOf: s.Again,
		outcomes: newOutcomes(s.Len()), newOutcome: make(chan struct{}), done: make(chan struct{}), crashes: 1,
	}
	j.notBefore.Store(toUnixNano(s.At))
	j.terms.Receipts = j.terms.Durable || j.terms.Carries
	for _, b := range s.Bodies {
		j.size += int64(len(b))
	}
	if s.Series != nil {
		j.size = int64(len(s.Series.Record)) + s.Series.Size
	}
	for _, f := range s.Files {
		j.size += int64(len(f.Record))
	}
	return j
}

// mapDriverError turns the driver's word for its end into ours.
func mapDriverError(err error) error {
	if errors.Is(err, steal.ErrEnded) {
		return ErrEnded
	}
	return err
}

// CheckRoom returns an error that wraps ErrTooMany if n more jobs would exceed MaxJobs. It lets a caller refuse a set
// of jobs before it has written any of them to the journal.
func (t *Table) CheckRoom(n int) error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.checkRoom(n)
}

// checkRoom is CheckRoom with t.mu held.
func (t *Table) checkRoom(n int) error {
	if n += len(t.jobs) + t.numUnlisted - t.numFinished; n > MaxJobs {
		return limitError("unfinished jobs", n, MaxJobs)
	}
	return nil
}

// reserve counts a job in, before it has a name.
func (t *Table) reserve(j *Job) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.closed:
		return ErrEnded
	case t.checkRoom(1) != nil:
		return t.checkRoom(1)
	case t.numTasks+j.N > MaxAllTasks:
		return limitError("tasks of all jobs", t.numTasks+j.N, MaxAllTasks)
	case t.bodyBytes+j.size > MaxAllBodies:
		return limitError("bytes of all jobs' arguments", int(t.bodyBytes+j.size), MaxAllBodies)
	}
	t.numUnlisted++
	t.numTasks += j.N
	t.bodyBytes += j.size
	return nil
}

func (t *Table) release(j *Job) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.numUnlisted--
	t.numTasks -= j.N
	t.bodyBytes -= j.size
}
