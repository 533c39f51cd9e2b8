package home

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// A Submission describes a new job. Submit takes ownership of the data that it refers to.
type Submission struct {
	Title  string     // a human-readable name
	Terms  core.Terms // Name and Kind are required
	Header []byte     // the encoded data that all tasks share
	Bodies [][]byte   // the encoded tasks; at least one
	Series *Series    // if set, generates the tasks on demand, and Bodies is unused
	Files  []KeptFile // the files that the tasks of a durable job refer to
	At     time.Time  // the earliest start time, or zero
	After  []Link     // the jobs that the tasks depend on
	List   []byte     // if set, describes the list whose tasks will replace the only one in Bodies (list.go)
	Again  *Again     // the tasks of another job that this job retries, or nil
	Later  bool       // no task starts until Table.Start is called
	Inputs TaskInputs // knows the files that the tasks read; may be nil
	Source Source     // who has caused the job
	// Show, if not nil, returns a human-readable description of an encoded task.
	Show func(body []byte) string
	// Open decodes the value of a command's outcome, which may contain its output. If Open is nil, the value is the
	// result of a function.
	Open func(value []byte) (Printed, error)
	// Apart returns a separate journal for a durable job. If Apart is nil, the job goes into the table's journal.
	Apart func(core.JobID) Journal
}

// A Source tells who has brought a job to its home node. Unlike the job's header, it is never taken from another node, so
// rights may depend on it. Its values are stored in the journal.
type Source uint8

// These are the sources of jobs.
const (
	SourceUnknown Source = iota // earlier releases record no source
	SourceLocal                 // a user or program on this machine has submitted the job
	SourceMember                // another member has submitted or retried the job, or this node has taken it over
)

// Source returns who has brought the job to this node.
func (j *Job) Source() Source { return j.spec.source }

// Len returns how many tasks there are.
func (s *Submission) Len() int {
	if s.Series != nil {
		return s.Series.N
	}
	return len(s.Bodies)
}

// TaskInputs tells the scheduler which files the tasks of a job read (Table.Reads).
type TaskInputs interface {
	// Declare is called for all tasks before they can start, and again for tasks whose dependencies have finished. It may
	// block briefly.
	Declare(job core.JobID, tasks core.Span)
	// Ran is called when a task has succeeded on the given node.
	Ran(index uint64, host core.PeerID)
}

// Submit validates a submission and creates its job. The error wraps ErrTooMany if a limit is exceeded, and is ErrEnded
// if the node is shutting down.
func (t *Table) Submit(ctx context.Context, s Submission) (*Job, error) {
	n := s.Len()
	switch {
	case n == 0:
		return nil, errors.New("a job needs at least one task")
	case n > defaults.MaxJobTasks:
		return nil, sizeError{limitError("tasks of one job", n, defaults.MaxJobTasks)}
	case s.Terms.Name == "" || s.Terms.Kind == "":
		return nil, errors.New("a job needs a name and a task kind (command or function)")
	}
	if s.Terms.Durable && t.store == nil && s.Apart == nil {
		return nil, errors.New("a durable job needs a node with a data directory")
	}
	j := t.newJob(&s, wallClock())
	for i, b := range s.Bodies {
		if len(b) > MaxBody {
			return nil, fmt.Errorf("task %d: %w", i, sizeError{limitError("bytes of arguments", len(b), MaxBody)})
		}
	}
	if j.spec.size > MaxAllBodies {
		return nil, sizeError{limitError("bytes of one job's arguments", int(j.spec.size), MaxAllBodies)}
	}
	if err := t.deps.check(&s); err != nil {
		return nil, err
	}
	t.forgetExcess(0)
	t.makeRoom(j.N, j.spec.size)
	if err := t.reserveRoom(j); err != nil {
		return nil, err
	}
	id, err := t.driver.Submit(ctx, j.spec.terms, 0)
	if err != nil {
		t.releaseRoom(j)
		return nil, mapDriverError(err)
	}
	// Register the job before it has any task, because the driver asks for task bodies at once.
	j.ID = id
	t.mu.Lock()
	if t.closed { // shutdown began meanwhile, and may have missed this job
		t.mu.Unlock()
		t.releaseRoom(j)
		return nil, ErrEnded
	}
	t.entries[id] = j
	t.mu.Unlock()
	if j.spec.terms.Durable {
		if err := t.persistJob(j, s.Apart); err != nil {
			t.forgetUnacceptedJob(j)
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

// Start starts a job that was submitted with Later set.
func (t *Table) Start(j *Job) error {
	if j.spec.inputs != nil {
		j.spec.inputs.Declare(j.ID, core.Span{Hi: uint64(j.N)})
	}
	j.scheduleStart()
	if j.stageWaitReason() != "" {
		j.tellDriverPauseState()
	}
	if err := t.deps.startJob(j); err != nil {
		j.shutdown()
		if !j.spec.terms.Durable { // a durable job is on disk and runs after the next start
			return mapDriverError(err)
		}
	}
	// List the job only now that it has its tasks. Any caller that finds it may cancel it, and a cancelled job accepts
	// no more tasks.
	t.mu.Lock()
	t.jobs, j.retention.isListed = append(t.jobs, j), true
	t.numUnlisted--
	t.mu.Unlock()
	if j.Waits() != "" {
		j.tellDriverPauseState() // Table.Steer skipped the job while it was not in t.jobs
	}
	t.notifyLoad()
	return nil
}

// Withdraw forgets a job that was submitted with Later set and has not been started.
func (t *Table) Withdraw(j *Job) {
	if j.spec.terms.Durable {
		j.store.forget(j)
	}
	t.forgetUnacceptedJob(j)
	j.shutdown()
}

// newJob creates a job that has no ID yet.
func (t *Table) newJob(s *Submission, at time.Time) *Job {
	j := &Job{
		Title: s.Title, Name: s.Terms.Name, Kind: s.Terms.Kind, N: s.Len(), Nice: int(s.Terms.Nice), Submitted: at,
		table: t, done: make(chan struct{}), updateSlot: make(chan struct{}, 1),
		spec: jobSpec{
			terms: s.Terms, source: s.Source, tasks: taskBodies{bodies: s.Bodies, series: s.Series},
			formatTask: s.Show, parsePrinted: s.Open, inputs: s.Inputs,
		},
		links:    jobLinks{dependsOn: s.After, retryOf: s.Again},
		list:     jobList{description: s.List},
		gate:     startGate{nodeCrashes: 1},
		progress: jobProgress{outcomes: newOutcomes(s.Len()), newOutcome: make(chan struct{})},
		journal:  journalState{files: s.Files},
	}
	j.spec.encodedHeader.Store(&storedHeader{whole: s.Header})
	j.gate.notBefore.Store(toUnixNano(s.At))
	j.spec.terms.Receipts = j.spec.terms.Durable || j.spec.terms.Carries
	for _, b := range s.Bodies {
		j.spec.size += int64(len(b))
	}
	if s.Series != nil {
		j.spec.size = int64(len(s.Series.Record)) + s.Series.Size
	}
	for _, f := range s.Files {
		j.spec.size += int64(len(f.Record))
	}
	return j
}

// mapDriverError translates steal.ErrEnded to ErrEnded, and returns other errors unchanged.
func mapDriverError(err error) error {
	if errors.Is(err, steal.ErrEnded) {
		return ErrEnded
	}
	return err
}

// CheckRoom returns an error that wraps ErrTooMany if n more jobs would exceed defaults.MaxNodeJobs. It lets a caller refuse a set
// of jobs before it has written any of them to the journal.
func (t *Table) CheckRoom(n int) error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.checkRoomLocked(n)
}

// checkRoomLocked is CheckRoom with t.mu held.
func (t *Table) checkRoomLocked(n int) error {
	if n += len(t.jobs) + t.numUnlisted - len(t.finished); n > defaults.MaxNodeJobs {
		return limitError("unfinished jobs", n, defaults.MaxNodeJobs)
	}
	return nil
}

// reserveRoom counts a new job against the table's limits, or returns an error if it does not fit.
func (t *Table) reserveRoom(j *Job) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.closed:
		return ErrEnded
	case t.checkRoomLocked(1) != nil:
		return t.checkRoomLocked(1)
	case t.numTasks+j.N > defaults.MaxNodeTasks:
		return limitError("tasks of all jobs", t.numTasks+j.N, defaults.MaxNodeTasks)
	case t.bodyBytes+j.spec.size > MaxAllBodies:
		return bodiesError{limitError("bytes of all jobs' arguments", int(t.bodyBytes+j.spec.size), MaxAllBodies), j.spec.size}
	}
	t.numUnlisted++
	t.numTasks += j.N
	t.bodyBytes += j.spec.size
	return nil
}

func (t *Table) releaseRoom(j *Job) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.numUnlisted--
	t.numTasks -= j.N
	t.bodyBytes -= j.spec.size
}
