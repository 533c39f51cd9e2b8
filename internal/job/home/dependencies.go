package home

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/steal/core"
)

// This file implements dependencies between jobs, and jobs that retry tasks of other jobs. The driver withholds a task
// until its dependencies are done (core.Withhold).
//
// A task counts as done if it or a retry of it has succeeded. So a task that depends on a failed task does not fail. It
// waits for a retry or a cancellation, and Await returns so that its caller can report why.
//
// The graph is not stored: after a restart it is rebuilt from the outcomes. The table therefore remembers a job for as
// long as other jobs depend on it.

// A jobLinks connects a job to the jobs that it depends on or retries.
type jobLinks struct {
	dependsOn []Link
	retryOf   *Again                 // nil unless the job retries tasks of another job
	depEntry  atomic.Pointer[depJob] // the job's entry in the graph of dependencies and retries, or nil
}

// A Link is a dependency of a job's tasks on another job.
type Link struct {
	Job   core.JobID // the job that is depended on, which must be in the same table
	Along bool       // each task waits only for the task of Job with the same index, not for all of them
}

// IsRetry reports whether the job retries tasks of another job.
func (j *Job) IsRetry() bool { return j.links.retryOf != nil }

// Again identifies the tasks of an older job that a new job retries.
type Again struct {
	Job   core.JobID
	Tasks []core.Span // the retried tasks, in order; their total length is the size of the new job
}

// originalSpans maps a span of the new job's tasks to the corresponding spans of the older job.
func (a *Again) originalSpans(s core.Span) (old []core.Span) {
	at := uint64(0)
	for _, t := range a.Tasks {
		lo, hi := max(at, s.Lo), min(at+t.Len(), s.Hi)
		if lo < hi {
			old = append(old, core.Span{Lo: t.Lo + lo - at, Hi: t.Lo + hi - at})
		}
		if at += t.Len(); at >= s.Hi {
			break
		}
	}
	return old
}

// depGraph is the dependency graph of a table's jobs. Its mu is locked before that of the table or a job, never after.
type depGraph struct {
	table   *Table
	lists   ListReader    // see Table.ReadListsWith
	mu      sync.Mutex    // guards changed and every depJob
	changed chan struct{} // closed when the graph next changes; nil while no caller waits
	// stuckReasons caches the results of stuckReason until the graph changes, because each depends on a whole chain of jobs.
	stuckReasons map[*depJob]string
	// recoveredCounts likewise caches the results of Job.Recovered, which visits a job's outcomes.
	recoveredCounts map[*depJob]int
}

// A depJob is a job in the dependency graph.
type depJob struct {
	job           atomic.Pointer[Job] // nil once the job is forgotten
	name          string              // the job's name in messages
	id            string              // the job's full ID, for hints that are also read on other nodes
	numTasks      uint64
	taskSucceeded core.Spans[bool] // whether each ended task or its retry succeeded; unset during a retry
	numDone       uint64           // number of successes in results
	readyTasks    core.Spans[bool] // the tasks that have met all their dependencies
	dependsOn     []depEdge
	dependents    []depEdge
	retryOf       *Again // the tasks of origin that this job retries, or nil
	retriedJob    *depJob
	retries       []*depJob // jobs that retry tasks of this job
	pins          int       // number of unfinished jobs that depend on this job
	finished      bool
	// mayBeStuck is set for good once this job, or one that it depends on directly or indirectly, has had a failure. It
	// spares all other jobs a search through the graph.
	mayBeStuck  bool
	listState   listState
	listProblem string // why the list cannot be used, in the state listFailed
}

type depEdge struct {
	to       *depJob
	oneToOne bool
}

func (x *depJob) numFailed() uint64 { return x.taskSucceeded.Len() - x.numDone }

func (x *depJob) setResult(s core.Span, done bool) {
	x.clearResult(s)
	x.taskSucceeded.Set(s, done)
	if done {
		x.numDone += s.Len()
	} else {
		x.noteFailure()
	}
}

// noteFailure sets mayBeStuck for x and for all jobs that wait for it.
func (x *depJob) noteFailure() {
	if x.mayBeStuck {
		return
	}
	x.mayBeStuck = true
	for _, e := range x.dependents {
		e.to.noteFailure()
	}
}

func (x *depJob) clearResult(s core.Span) {
	for _, r := range spansWithValue(&x.taskSucceeded, s, true) {
		x.numDone -= r.Len()
	}
	x.taskSucceeded.Clear(s)
}

// clearResultsForRetry clears the results of tasks that are being retried, and also those of the original tasks if this job is a
// retry itself.
func (x *depJob) clearResultsForRetry(s core.Span) {
	x.clearResult(s)
	if x.retriedJob != nil {
		for _, old := range x.retryOf.originalSpans(s) {
			x.retriedJob.clearResultsForRetry(old)
		}
	}
}

// pin adds n to the pin count of the job and its retries, so that the table does not forget them while other jobs
// depend on them.
func (x *depJob) pin(n int) {
	if j := x.job.Load(); j != nil {
		j.Hold(n)
	}
	x.pins += n
	for _, a := range x.retries {
		a.pin(n)
	}
}

// spansWithValue returns the parts of s that are set to value.
func spansWithValue(in *core.Spans[bool], s core.Span, value bool) (parts []core.Span) {
	for _, r := range in.In(s) {
		if r.Value == value {
			parts = append(parts, r.Span)
		}
	}
	return parts
}

// unsetSpans returns the parts of s that have no value.
func unsetSpans(in *core.Spans[bool], s core.Span) (parts []core.Span) {
	for _, r := range in.In(s) {
		if s.Lo < r.Lo {
			parts = append(parts, core.Span{Lo: s.Lo, Hi: r.Lo})
		}
		s.Lo = r.Hi
	}
	if s.Lo < s.Hi {
		parts = append(parts, s)
	}
	return parts
}

// check returns an error if the dependencies of a new job are invalid.
func (l *depGraph) check(s *Submission) error {
	if s.List != nil && (len(s.After) == 0 || len(s.Bodies) != 1) {
		return errors.New("a job with a list needs a single command, and a job to depend on")
	}
	for _, a := range s.After {
		switch j := l.table.Job(a.Job); {
		case j == nil:
			return fmt.Errorf("cannot depend on job %v, which this node does not know", a.Job)
		case s.List != nil: // the numbers of tasks are compared when the list is read
		case a.Along && j.AwaitsList():
			return fmt.Errorf("only a job with a list can depend one-to-one on job %v, whose number of tasks is not known yet", a.Job)
		case a.Along && j.Len() != s.Len():
			return fmt.Errorf("%s cannot depend one-to-one on the %s of job %v: the jobs must have the same number of tasks", plural.Count(s.Len(), "task"), plural.Count(j.Len(), "task"), a.Job)
		}
	}
	return nil
}

// nodeOf returns the graph node of a job, and creates it if necessary. l.mu must be held.
func (l *depGraph) nodeOf(j *Job) *depJob {
	if x := j.links.depEntry.Load(); x != nil {
		return x
	}
	x := &depJob{numTasks: uint64(j.Len()), id: j.ID.String(), name: shortJobID(j.ID)}
	if j.Title != "" {
		x.name = fmt.Sprintf("%s (%s)", j.Title, x.name)
	}
	if j.AwaitsList() {
		x.listState = listUnread
	}
	x.job.Store(j)
	j.links.depEntry.Store(x) // first, so that tasksEnded sees every later outcome
	j.mu.Lock()
	defer j.mu.Unlock()
	for p, page := range j.progress.outcomes.pages {
		for i := range page {
			if at := uint64(p*outcomesPerPage + i); page[i].state != 0 {
				x.setResult(core.Span{Lo: at, Hi: at + 1}, page[i].state == task.Done)
			}
		}
	}
	return x
}

// shortJobID returns a job's ID as its home node shows it, without the node's name.
func shortJobID(id core.JobID) string { return fmt.Sprintf("%d.%d", id.Seq>>32, uint32(id.Seq)) }

// startJob hands a new job's tasks to the driver, which withholds those with unmet dependencies.
func (l *depGraph) startJob(j *Job) error {
	if len(j.links.dependsOn) == 0 && j.links.retryOf == nil {
		return l.table.driver.Tell(core.Extend{Job: j.ID, N: uint64(j.Len())})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	free := l.addEdges(j)
	if len(j.links.dependsOn) == 0 {
		return l.table.driver.Tell(core.Extend{Job: j.ID, N: uint64(j.Len())})
	}
	all := []core.Event{core.Withhold{Job: j.ID, N: uint64(j.Len())}}
	for _, s := range free {
		all = append(all, core.Release{Job: j.ID, Span: s})
	}
	return l.table.driver.Tell(all...)
}

// addEdges adds a job's edges to the graph and returns the tasks that may start. l.mu must be held.
func (l *depGraph) addEdges(j *Job) []core.Span {
	x := l.nodeOf(j)
	if j.IsRetry() || len(x.dependents) > 0 { // any other new job affects none of the earlier ones
		l.notifyChange()
	}
	for _, a := range j.links.dependsOn {
		p := &depJob{name: "job " + shortJobID(a.Job) + ", which this node no longer knows", id: a.Job.String(), numTasks: x.numTasks}
		if of := l.table.Job(a.Job); of != nil {
			p = l.nodeOf(of)
		} else {
			p.setResult(core.Span{Hi: p.numTasks}, false)
		}
		x.dependsOn = append(x.dependsOn, depEdge{p, a.Along})
		p.dependents = append(p.dependents, depEdge{x, a.Along})
		if p.mayBeStuck {
			x.noteFailure()
		}
		if x.finished = j.isFinished(); !x.finished {
			p.pin(1)
		}
	}
	if j.links.retryOf != nil {
		if of := l.table.Job(j.links.retryOf.Job); of != nil {
			x.retryOf, x.retriedJob = j.links.retryOf, l.nodeOf(of)
			x.retriedJob.retries = append(x.retriedJob.retries, x)
			x.pin(x.retriedJob.pins)
			for _, s := range x.retryOf.Tasks {
				x.retriedJob.clearResultsForRetry(s)
			}
			for _, r := range x.taskSucceeded.In(core.Span{Hi: x.numTasks}) {
				l.propagate(x, r.Span, r.Value)
			}
		}
	}
	return l.releaseReady(x, core.Span{Hi: x.numTasks})
}

// tasksEnded records that a span of a job's tasks has ended, successfully if done is set.
func (l *depGraph) tasksEnded(j *Job, s core.Span, done bool) {
	x := j.links.depEntry.Load()
	if x == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.propagate(x, s, done)
	if !x.finished && j.isFinished() {
		x.finished = true
		for _, e := range x.dependsOn {
			e.to.pin(-1)
		}
	}
	l.notifyChange()
}

// notifyChange discards the cached results, and wakes the callers of Await. l.mu must be held.
func (l *depGraph) notifyChange() {
	l.stuckReasons, l.recoveredCounts = nil, nil
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

func (l *depGraph) propagate(x *depJob, s core.Span, done bool) {
	x.setResult(s, done)
	if x.retriedJob != nil {
		for _, old := range x.retryOf.originalSpans(s) {
			l.propagate(x.retriedJob, old, done)
		}
	}
	if !done {
		return
	}
	for _, e := range x.dependents {
		some := s
		if !e.oneToOne {
			if x.numDone < x.numTasks {
				continue
			}
			some = core.Span{Hi: e.to.numTasks}
		}
		l.startReady(e.to, some)
	}
}

// startReady lets the tasks in s start that have met their dependencies. l.mu must be held.
func (l *depGraph) startReady(x *depJob, s core.Span) {
	var all []core.Event
	j := x.job.Load()
	for _, free := range l.releaseReady(x, s) {
		switch {
		case j == nil:
		case j.spec.inputs != nil: // the dependencies may have written the tasks' files
			l.table.runLater(func() {
				j.spec.inputs.Declare(j.ID, free)
				_ = l.table.driver.Tell(core.Release{Job: j.ID, Span: free}) // a stopped driver starts nothing
			})
		default:
			all = append(all, core.Release{Job: j.ID, Span: free})
		}
	}
	if len(all) > 0 && l.table.driver != nil { // without a driver yet, Job.Restored reports these tasks later
		_ = l.table.driver.Tell(all...) // a stopped driver starts nothing
	}
}

// releaseReady marks and returns the tasks in s that have met their dependencies and were not released before.
func (l *depGraph) releaseReady(x *depJob, s core.Span) []core.Span {
	if x.listState != listNone {
		l.readListIfDue(x)
		return nil
	}
	free := unsetSpans(&x.readyTasks, s)
	for _, e := range x.dependsOn {
		if !e.oneToOne && e.to.numDone < e.to.numTasks {
			return nil
		}
		if e.oneToOne {
			var both []core.Span
			for _, f := range free {
				both = append(both, spansWithValue(&e.to.taskSucceeded, f, true)...)
			}
			free = both
		}
	}
	for _, f := range free {
		x.readyTasks.Set(f, true)
	}
	return free
}

// linkRecords has the fields of a jobRecord that store a job's dependencies, the tasks that it retries, and the Series
// that generates its tasks.
type linkRecords struct {
	Series []byte       `msgpack:"r,omitempty"`
	After  []linkRecord `msgpack:"w,omitempty"`
	Again  uint64       `msgpack:"g,omitempty"`    // sequence number of the job that this job retries, or 0
	Tasks  []uint64     `msgpack:"i,omitempty"`    // the retried tasks (Again.Tasks), as pairs of start and end
	List   []byte       `msgpack:"list,omitempty"` // Submission.List, until the list has been read
}

type linkRecord struct {
	Job   uint64 `msgpack:"j"`
	Along bool   `msgpack:"a,omitempty"`
}

func (j *Job) linkRecords() (r linkRecords) {
	r.List = j.list.description
	if j.spec.tasks.series != nil {
		r.Series = j.spec.tasks.series.Record
	}
	for _, a := range j.links.dependsOn {
		r.After = append(r.After, linkRecord{a.Job.Seq, a.Along})
	}
	if j.links.retryOf != nil {
		r.Again = j.links.retryOf.Job.Seq
		for _, s := range j.links.retryOf.Tasks {
			r.Tasks = append(r.Tasks, s.Lo, s.Hi)
		}
	}
	return r
}

// applyTo copies the stored fields into the submission of a job with n tasks. It is the inverse of Job.linkRecords.
func (r *linkRecords) applyTo(s *Submission, home string, n int) {
	s.List = r.List
	if r.Series != nil {
		s.Series = &Series{N: n, Record: r.Series}
	}
	for _, a := range r.After {
		s.After = append(s.After, Link{core.JobID{Home: core.PeerID(home), Seq: a.Job}, a.Along})
	}
	if r.Again != 0 {
		s.Again = &Again{Job: core.JobID{Home: core.PeerID(home), Seq: r.Again}}
		for i := 0; i+1 < len(r.Tasks); i += 2 {
			s.Again.Tasks = append(s.Again.Tasks, core.Span{Lo: r.Tasks[i], Hi: r.Tasks[i+1]})
		}
	}
}

// restore rebuilds the graph for the jobs that were read from the journal, oldest first.
func (l *depGraph) restore() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, j := range l.table.Jobs() {
		if len(j.links.dependsOn) > 0 || j.links.retryOf != nil {
			l.addEdges(j)
		}
	}
}

// blockedTasks returns the tasks of a restored job that are waiting for dependencies.
func (j *Job) blockedTasks() (all []core.Span) {
	x := j.links.depEntry.Load()
	if x == nil || len(x.dependsOn) == 0 {
		return nil
	}
	for _, s := range unsetSpans(&x.readyTasks, core.Span{Hi: x.numTasks}) {
		all = append(all, unsetSpans(&x.taskSucceeded, s)...)
	}
	return all
}

// stuckReason returns why no task of the job can start until a user intervenes. It returns "" if a task may still
// start, or if all have ended. l.mu must be held.
func (l *depGraph) stuckReason(x *depJob) string {
	if l.stuckReasons == nil {
		l.stuckReasons = make(map[*depJob]string)
	}
	return x.stuckReasonMemo(l.stuckReasons)
}

// stuckReasonMemo is stuckReason with a cache of the results for other jobs.
func (x *depJob) stuckReasonMemo(known map[*depJob]string) (why string) {
	if !x.mayBeStuck {
		return ""
	}
	if x.listState == listFailed && !x.finished {
		return fmt.Sprintf("%s: correct that and run \"filch retry %s\", or cancel the job", x.listProblem, x.id)
	}
	if x.readyTasks.Len() > x.taskSucceeded.Len() || x.taskSucceeded.Len() == x.numTasks || len(x.dependsOn) == 0 {
		return ""
	}
	if why, ok := known[x]; ok {
		return why
	}
	defer func() { known[x] = why }()
	var never core.Spans[bool]
	for _, e := range x.dependsOn {
		p := e.to
		before := p.stuckReasonMemo(known)
		if before != "" && e.oneToOne {
			never.Set(core.Span{Hi: x.numTasks}, true)
		}
		if failed := p.numFailed(); failed > 0 && before == "" {
			before = fmt.Sprintf("%d of %s of %s did not succeed: run \"filch retry %s\" to rerun %s, and this "+
				"job will continue", failed, plural.Count(p.numTasks, "task"), p.name, p.id, plural.Choose(failed, "it", "them"))
		}
		if before != "" && !e.oneToOne {
			return before
		}
		for _, s := range spansWithValue(&p.taskSucceeded, core.Span{Hi: x.numTasks}, false) {
			never.Set(s, true)
		}
		why = cmp.Or(why, before)
	}
	for _, s := range unsetSpans(&never, core.Span{Hi: x.numTasks}) {
		if len(unsetSpans(&x.readyTasks, s)) > 0 {
			return ""
		}
	}
	return why
}

// Follows reports whether the job was submitted with dependencies on other jobs.
func (j *Job) Follows() bool { return len(j.links.dependsOn) > 0 }

// Links describes the dependency that the job is waiting for. It returns "" if a task may start or has started. stuck
// reports that the wait will not end unless a user intervenes.
func (j *Job) Links() (waits string, stuck bool) {
	x := j.links.depEntry.Load()
	if x == nil || len(x.dependsOn) == 0 {
		return "", false
	}
	l := &j.table.deps
	l.mu.Lock()
	defer l.mu.Unlock()
	if why := l.stuckReason(x); why != "" {
		return why, true
	}
	if x.readyTasks.Len() > x.taskSucceeded.Len() || x.taskSucceeded.Len() == x.numTasks {
		return "", false
	}
	for _, e := range x.dependsOn {
		if e.to.numDone < e.to.numTasks {
			return fmt.Sprintf("it depends on %s, which has %d of %s done", e.to.name, e.to.numDone, plural.Count(e.to.numTasks, "task")), false
		}
	}
	return "", false
}

// Await is like Wait, but also returns nil when the job is stuck on a failed dependency.
func (j *Job) Await(ctx context.Context) error {
	l := &j.table.deps
	for {
		l.mu.Lock()
		if l.changed == nil {
			l.changed = make(chan struct{})
		}
		changed, x := l.changed, j.links.depEntry.Load()
		stuck := x != nil && l.stuckReason(x) != ""
		l.mu.Unlock()
		if stuck {
			return nil
		}
		select {
		case <-j.done:
			return j.Wait(ctx)
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-changed:
		}
	}
}

// Anew reports whether an ended task is running again or has succeeded in another job. That job is a retry either of
// this job or of the job that this one retries.
func (j *Job) Anew(index int) bool {
	x := j.links.depEntry.Load()
	if x == nil {
		return false
	}
	l := &j.table.deps
	l.mu.Lock()
	defer l.mu.Unlock()
	for at := uint64(index); ; {
		if done, ended := x.taskSucceeded.Get(at); done || !ended {
			return true
		}
		if x.retriedJob == nil {
			return false
		}
		old := x.retryOf.originalSpans(core.Span{Lo: at, Hi: at + 1})
		if len(old) == 0 {
			return false
		}
		at, x = old[0].Lo, x.retriedJob
	}
}
