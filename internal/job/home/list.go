package home

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/internal/base/again"
	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/steal/core"
)

// This file gives a job its tasks from a list that the jobs before it may write (Submission.List).
//
// Until then, the job has a single task that never starts. When its dependencies have succeeded, the table reads the list,
// replaces that task by those of the list, and releases them once they are in the journal. Jobs that depend on it one-to-one
// get their tasks from the same text. If the list cannot be used, the job is stuck until RereadList succeeds.

// A ListReader turns the lists of jobs into tasks. Its methods may block, and are called concurrently.
type ListReader interface {
	// ReadList returns the text of the list that Job.List describes.
	ReadList(j *Job) ([]byte, error)
	// ListTasks returns the encoded tasks of j for the text of a list. Unless it fails, there is at least one.
	ListTasks(j *Job, text []byte) ([][]byte, error)
}

// ReadListsWith must be called before Run if any job may have a list.
func (t *Table) ReadListsWith(r ListReader) { t.deps.lists = r }

// A listState is the progress of a job's list in the dependency graph.
type listState uint8

const (
	listNone    listState = iota // the job has no list, or its tasks are stored
	listUnread                   // the job waits for its dependencies
	listReading                  // the list is being read or stored
	listFailed
)

// A jobList is the part of a job that concerns its list.
type jobList struct {
	description []byte // Submission.List

	// mu is held while the job gets its tasks, so that the driver cancels either the single task or all of them. It is
	// locked before depGraph.mu.
	mu          sync.Mutex
	isCancelled bool
}

func (l *jobList) cancel() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isCancelled = true
}

// Len returns the number of tasks. It changes only when the job reads its list, and never decreases.
func (j *Job) Len() int {
	if listed := j.spec.tasks.listed.Load(); listed != nil {
		return len(*listed)
	}
	return j.N
}

// List returns Submission.List. It is valid while AwaitsList returns true.
func (j *Job) List() []byte { return j.list.description }

// AwaitsList reports whether the job has a list that it has not read.
func (j *Job) AwaitsList() bool {
	return j.list.description != nil && j.spec.tasks.listed.Load() == nil
}

// readListIfDue starts reading the list of x if its dependencies allow that. l.mu must be held.
func (l *depGraph) readListIfDue(x *depJob) {
	isBlocking := func(e depEdge) bool {
		if e.oneToOne {
			return e.to.listState != listNone
		}
		return e.to.numDone < e.to.numTasks
	}
	j := x.job.Load()
	if j == nil || x.listState != listUnread || x.finished || slices.ContainsFunc(x.dependsOn, isBlocking) {
		return
	}
	x.listState = listReading
	l.table.runLater(func() { // after a restart, this waits until the driver knows the job
		go func() { _ = l.readList(l.table.Life(), j) }() // the error is recorded in listProblem
	})
}

// IsStuckOnList reports whether the job waits for RereadList.
func (j *Job) IsStuckOnList() bool {
	x, l := j.links.depEntry.Load(), &j.table.deps
	l.mu.Lock()
	defer l.mu.Unlock()
	return x != nil && x.listState == listFailed && !x.finished
}

// RereadList reads the list again if the job is stuck on it, and returns why it still cannot be used.
func (j *Job) RereadList(ctx context.Context) error {
	x, l := j.links.depEntry.Load(), &j.table.deps
	l.mu.Lock()
	if x == nil || x.listState != listFailed {
		l.mu.Unlock()
		return nil
	}
	x.listState = listReading
	l.notifyChange()
	l.mu.Unlock()
	return l.readList(ctx, j)
}

// readList gives j and the jobs that are paired with it their tasks. j must be in the state listReading.
func (l *depGraph) readList(ctx context.Context, j *Job) error {
	paired, err := l.tasksFromList(ctx, j)
	if err != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		x := j.links.depEntry.Load()
		x.listState, x.listProblem = listFailed, err.Error()
		x.noteFailure()
		l.notifyChange()
		return err
	}
	for _, p := range paired {
		if p.leader == nil || !p.leader.AwaitsList() { // otherwise the leader was cancelled
			l.adoptTasks(p.job, p.tasks)
		}
	}
	return nil
}

// A listedJob is a job with the tasks that it is about to get.
type listedJob struct {
	job, leader *Job // job depends one-to-one on leader, which is nil for the job that reads the list
	tasks       [][]byte
}

// tasksFromList reads the list of j, and returns the tasks of j and of the jobs that are paired with it, leaders first.
func (l *depGraph) tasksFromList(ctx context.Context, j *Job) ([]listedJob, error) {
	// The list may be among results that could not be written yet.
	err := again.Until(ctx, time.Millisecond, diskRetryInterval, func() (bool, error) { return j.stageWaitReason() == "" || j.isFinished(), nil })
	if err != nil {
		return nil, err
	}
	text, err := l.lists.ReadList(j)
	if err != nil {
		return nil, err
	}
	paired, size := l.pairedJobs(j), int64(0)
	for i := range paired {
		p := &paired[i]
		if p.tasks, err = l.lists.ListTasks(p.job, text); err != nil {
			return nil, err
		}
		size += totalSize(p.tasks)
	}
	if err := l.checkPairs(paired); err != nil {
		return nil, err
	}
	return paired, l.table.checkRoomForList(paired[0].tasks, len(paired), size)
}

// pairedJobs returns j, followed by the jobs with unread lists that depend on it through one-to-one links.
func (l *depGraph) pairedJobs(j *Job) []listedJob {
	l.mu.Lock()
	defer l.mu.Unlock()
	paired, seen := []listedJob{{job: j}}, make(map[*Job]bool)
	for i := 0; i < len(paired); i++ {
		for _, e := range paired[i].job.links.depEntry.Load().dependents {
			if next := e.to.job.Load(); e.oneToOne && e.to.listState == listUnread && next != nil && !seen[next] {
				seen[next] = true
				paired = append(paired, listedJob{job: next, leader: paired[i].job})
			}
		}
	}
	return paired
}

// checkPairs returns an error unless the jobs will have as many tasks as those on which they depend one-to-one.
func (l *depGraph) checkPairs(paired []listedJob) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	counts := make(map[*depJob]uint64)
	for _, p := range paired {
		counts[p.job.links.depEntry.Load()] = uint64(len(p.tasks))
	}
	for _, p := range paired {
		x := p.job.links.depEntry.Load()
		for _, e := range x.dependsOn {
			other, isListed := counts[e.to]
			if !isListed {
				other = e.to.numTasks
			}
			if e.oneToOne && other != counts[x] {
				return fmt.Errorf("the list gives %s %s, but they are paired with the %d of %s", x.name, plural.Count(counts[x], "task"), other, e.to.name)
			}
		}
	}
	return nil
}

// checkRoomForList returns an error if the table cannot take the tasks of a list for numJobs jobs, with size bytes in all.
func (t *Table) checkRoomForList(tasks [][]byte, numJobs int, size int64) error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	numTasks := t.numTasks + numJobs*len(tasks)
	switch {
	case len(tasks) > defaults.MaxJobTasks:
		return limitError("tasks of one job", len(tasks), defaults.MaxJobTasks)
	case numTasks > defaults.MaxNodeTasks:
		return limitError("tasks of all jobs", numTasks, defaults.MaxNodeTasks)
	case t.bodyBytes+size > MaxAllBodies:
		return limitError("bytes of all jobs' arguments", int(t.bodyBytes+size), MaxAllBodies)
	}
	return nil
}

func totalSize(tasks [][]byte) (size int64) {
	for _, body := range tasks {
		size += int64(len(body))
	}
	return size
}

// adoptTasks gives j its tasks, and releases them once they are stored. It does nothing if j was cancelled or has them already.
func (l *depGraph) adoptTasks(j *Job, tasks [][]byte) {
	j.list.mu.Lock()
	defer j.list.mu.Unlock()
	if j.list.isCancelled || j.isFinished() || !j.AwaitsList() {
		return
	}
	t, x, size := l.table, j.links.depEntry.Load(), totalSize(tasks)
	l.mu.Lock()
	x.listState, x.numTasks = listReading, uint64(len(tasks))
	l.notifyChange()
	l.mu.Unlock()
	t.mu.Lock()
	t.numTasks += len(tasks) - j.N
	t.bodyBytes += size
	j.setListedTasks(tasks)
	t.mu.Unlock()
	_ = t.driver.Tell(core.Withhold{Job: j.ID, N: uint64(len(tasks) - j.N)}) // a stopped driver starts nothing
	release := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		x.listState = listNone
		l.startReady(x, core.Span{Hi: x.numTasks})
		l.notifyChange()
		t.notifyLoad()
	}
	if !j.Durable() {
		release()
		return
	}
	j.store.enqueue(jobChange{job: j, listedTasks: tasks, onWritten: func() {
		j.mu.Lock()
		j.journal.size += size
		j.mu.Unlock()
		j.store.liveBytes.Add(size)
		release()
	}})
}

// setListedTasks replaces the single task of j, which must not have an outcome.
func (j *Job) setListedTasks(tasks [][]byte) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.spec.size += totalSize(tasks)
	j.progress.outcomes = newOutcomes(len(tasks))
	j.spec.tasks.listed.Store(&tasks)
}

// A listedRecord stores some of the Total tasks that a list has produced, starting at index First. They count only once the
// journal has all of them.
type listedRecord struct {
	Job   uint64       `msgpack:"j"`
	Total int          `msgpack:"n"`
	First int          `msgpack:"f"`
	Tasks packedBodies `msgpack:"b"`
}

// writeListedTasks passes the journal records with the job's listed tasks to add.
func (j *Job) writeListedTasks(add func([]byte, func()) error) error {
	for r := (listedRecord{Job: j.ID.Seq, Total: j.Len()}); r.First < r.Total; r.First += r.Tasks.N {
		r.Tasks = j.spec.tasks.pack(r.First, r.Total)
		if err := add(encodeRecord(recordListed, r), nil); err != nil {
			return err
		}
	}
	return nil
}

// addListedTasks replays a listedRecord of size bytes. A crash or a full disk may have left the beginning of an earlier attempt.
func (j *replayedJob) addListedTasks(r *listedRecord, size int) error {
	if !j.AwaitsList() { // a compaction or an earlier attempt has stored the tasks
		return nil
	}
	if r.First == 0 {
		j.listedSoFar = nil
	}
	if r.First != len(j.listedSoFar) || r.Total > defaults.MaxJobTasks || r.Tasks.N < 1 || r.Tasks.N > r.Total-r.First {
		return errUnreadableTasks
	}
	more := make([][]byte, r.Tasks.N)
	if err := r.Tasks.unpackInto(more); err != nil {
		return err
	}
	j.listedSoFar = append(j.listedSoFar, more...)
	j.recordBytes += int64(size)
	if len(j.listedSoFar) == r.Total {
		j.setListedTasks(j.listedSoFar)
	}
	return nil
}
