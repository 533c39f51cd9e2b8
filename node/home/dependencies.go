package home

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file has jobs whose tasks wait for those of others, and jobs that run tasks of others anew. The driver withholds what waits (core.Withhold).
//
// A task counts as done when it is, or when a job that runs it anew has done it. So what waits for a task that failed is not ended: it waits until the task is
// retried, or until a user cancels it, and a caller of Await learns why.
//
// What has ended is not kept twice: a restart reads from the outcomes which tasks are free. For that, jobs are remembered as long as others wait for them.

// A Link is what tasks of a job wait for.
type Link struct {
	Job   core.JobID // of the same table
	Along bool       // each waits for the task with its index there; else all wait for all
}

// Again is which tasks of an older job a job runs anew.
type Again struct {
	Job   core.JobID
	Tasks []core.Span // in order, together as many as the new job has
}

// originalSpans returns the old indices of new tasks.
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

// depGraph are those of a table. mu is locked before the table or a job, never after them.
type depGraph struct {
	table   *Table
	mu      sync.Mutex    // guards what follows, and all linked
	changed chan struct{} // closed at the next change; nil: no caller waits
}

// A linked job waits for another one, or another one has to do with it.
type depNode struct {
	job        atomic.Pointer[Job] // nil: it is forgotten
	name       string              // for people
	id         string              // that hints name, since they are read at other nodes, too
	numTasks   uint64              // tasks
	results    core.Spans[bool]    // those that have ended, here or anew, and not run again: whether they are done
	numDone    uint64              // of marks
	released   core.Spans[bool]    // those that wait for nothing more
	dependsOn  []depEdge           // what its tasks wait for
	dependents []depEdge           // what waits for it
	retryOf    *Again              // of origin; nil: none
	origin     *depNode
	retries    []*depNode // run tasks of it
	pins       int        // jobs that wait for it
	finished   bool
}

type depEdge struct {
	to       *depNode
	oneToOne bool
}

func (x *depNode) numFailed() uint64 { return x.results.Len() - x.numDone }

func (x *depNode) setResult(s core.Span, done bool) {
	x.clearResult(s)
	x.results.Set(s, done)
	if done {
		x.numDone += s.Len()
	}
}

func (x *depNode) clearResult(s core.Span) {
	for _, r := range spansWithValue(&x.results, s, true) {
		x.numDone -= r.Len()
	}
	x.results.Clear(s)
}

// reopen forgets how tasks have ended that run again, also in the job that they were retried from.
func (x *depNode) reopen(s core.Span) {
	x.clearResult(s)
	if x.origin != nil {
		for _, old := range x.retryOf.originalSpans(s) {
			x.origin.reopen(old)
		}
	}
}

// pin has a job be remembered for n more that wait for it, and what runs its tasks anew.
func (x *depNode) pin(n int) {
	if j := x.job.Load(); j != nil {
		j.Hold(n)
	}
	x.pins += n
	for _, a := range x.retries {
		a.pin(n)
	}
}

// spansWithValue returns the parts of s that have a value.
func spansWithValue(in *core.Spans[bool], s core.Span, value bool) (parts []core.Span) {
	for _, r := range in.In(s) {
		if r.Value == value {
			parts = append(parts, r.Span)
		}
	}
	return parts
}

// unsetSpans returns the parts of s that have none.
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

// check returns what is wrong with the links of a new job.
func (l *depGraph) check(s *Submission) error {
	for _, a := range s.After {
		switch j := l.table.Job(a.Job); {
		case j == nil:
			return fmt.Errorf("cannot depend on job %v, which this node does not know", a.Job)
		case a.Along && j.N != s.Len():
			return fmt.Errorf("%d tasks cannot depend one-to-one on the %d tasks of job %v: the jobs must have the same number of tasks", s.Len(), j.N, a.Job)
		}
	}
	return nil
}

// nodeOf returns the record of a job. mu is held.
func (l *depGraph) nodeOf(j *Job) *depNode {
	if x := j.deps.Load(); x != nil {
		return x
	}
	x := &depNode{numTasks: uint64(j.N), id: j.ID.String(), name: shortJobID(j.ID)}
	if j.Title != "" {
		x.name = fmt.Sprintf("%s (%s)", j.Title, x.name)
	}
	x.job.Store(j)
	j.deps.Store(x) // first: what ends from now on comes to ended, too
	j.mu.Lock()
	defer j.mu.Unlock()
	for p, page := range j.outcomes.pages {
		for i := range page {
			if at := uint64(p*outcomesPerPage + i); page[i].state != 0 {
				x.setResult(core.Span{Lo: at, Hi: at + 1}, page[i].state == task.Done)
			}
		}
	}
	return x
}

// shortJobID is what a job is called at its own node.
func shortJobID(id core.JobID) string { return fmt.Sprintf("%d.%d", id.Seq>>32, uint32(id.Seq)) }

// startJob gives a new job its tasks.
func (l *depGraph) startJob(j *Job) error {
	if len(j.dependsOn) == 0 && j.retryOf == nil {
		return l.table.driver.Tell(core.Extend{Job: j.ID, N: uint64(j.N)})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	free := l.connect(j)
	if len(j.dependsOn) == 0 {
		return l.table.driver.Tell(core.Extend{Job: j.ID, N: uint64(j.N)})
	}
	all := []core.Event{core.Withhold{Job: j.ID, N: uint64(j.N)}}
	for _, s := range free {
		all = append(all, core.Release{Job: j.ID, Span: s})
	}
	return l.table.driver.Tell(all...)
}

// connect links a job, and returns which of its tasks are free. mu is held.
func (l *depGraph) connect(j *Job) []core.Span {
	x := l.nodeOf(j)
	for _, a := range j.dependsOn {
		p := &depNode{name: "job " + shortJobID(a.Job) + ", which this node no longer knows", id: a.Job.String(), numTasks: x.numTasks}
		if of := l.table.Job(a.Job); of != nil {
			p = l.nodeOf(of)
		} else {
			p.setResult(core.Span{Hi: p.numTasks}, false)
		}
		x.dependsOn = append(x.dependsOn, depEdge{p, a.Along})
		p.dependents = append(p.dependents, depEdge{x, a.Along})
		if x.finished = j.isFinished(); !x.finished {
			p.pin(1)
		}
	}
	if j.retryOf != nil {
		if of := l.table.Job(j.retryOf.Job); of != nil {
			x.retryOf, x.origin = j.retryOf, l.nodeOf(of)
			x.origin.retries = append(x.origin.retries, x)
			x.pin(x.origin.pins)
			for _, s := range x.retryOf.Tasks {
				x.origin.reopen(s)
			}
			for _, r := range x.results.In(core.Span{Hi: x.numTasks}) {
				l.propagate(x, r.Span, r.Value)
			}
		}
	}
	return l.releaseReady(x, core.Span{Hi: x.numTasks})
}

// tasksEnded takes in what tasks of a job have ended in.
func (l *depGraph) tasksEnded(j *Job, s core.Span, done bool) {
	x := j.deps.Load()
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
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

func (l *depGraph) propagate(x *depNode, s core.Span, done bool) {
	x.setResult(s, done)
	if x.origin != nil {
		for _, old := range x.retryOf.originalSpans(s) {
			l.propagate(x.origin, old, done)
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
		var all []core.Event
		j := e.to.job.Load()
		for _, free := range l.releaseReady(e.to, some) {
			if j != nil {
				all = append(all, core.Release{Job: j.ID, Span: free})
			}
		}
		if len(all) > 0 && l.table.driver != nil { // else Restored tells it
			_ = l.table.driver.Tell(all...) // an ended driver starts nothing
		}
	}
}

// releaseReady returns the tasks of a span that wait for nothing more, and were not free before.
func (l *depGraph) releaseReady(x *depNode, s core.Span) []core.Span {
	free := unsetSpans(&x.released, s)
	for _, e := range x.dependsOn {
		if !e.oneToOne && e.to.numDone < e.to.numTasks {
			return nil
		}
		if e.oneToOne {
			var both []core.Span
			for _, f := range free {
				both = append(both, spansWithValue(&e.to.results, f, true)...)
			}
			free = both
		}
	}
	for _, f := range free {
		x.released.Set(f, true)
	}
	return free
}

// linkRecords are the keys of a jobRecord for what this file has, and for a Series.
type linkRecords struct {
	Series []byte       `msgpack:"r,omitempty"`
	After  []linkRecord `msgpack:"w,omitempty"`
	Again  uint64       `msgpack:"g,omitempty"` // the job; 0: none
	Tasks  []uint64     `msgpack:"i,omitempty"` // Again.Tasks: where each span begins and ends
}

type linkRecord struct {
	Job   uint64 `msgpack:"j"`
	Along bool   `msgpack:"a,omitempty"`
}

func (j *Job) linkRecords() (r linkRecords) {
	if j.tasks.series != nil {
		r.Series = j.tasks.series.Record
	}
	for _, a := range j.dependsOn {
		r.After = append(r.After, linkRecord{a.Job.Seq, a.Along})
	}
	if j.retryOf != nil {
		r.Again = j.retryOf.Job.Seq
		for _, s := range j.retryOf.Tasks {
			r.Tasks = append(r.Tasks, s.Lo, s.Hi)
		}
	}
	return r
}

// applyTo is the other half, for a job of n tasks.
func (r *linkRecords) applyTo(s *Submission, home string, n int) {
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

// restore links the jobs of earlier processes, the oldest first.
func (l *depGraph) restore() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, j := range l.table.Jobs() {
		if len(j.dependsOn) > 0 || j.retryOf != nil {
			l.connect(j)
		}
	}
}

// blockedTasks returns the tasks of a restored job that wait for others.
func (j *Job) blockedTasks() (all []core.Span) {
	x := j.deps.Load()
	if x == nil || len(x.dependsOn) == 0 {
		return nil
	}
	for _, s := range unsetSpans(&x.released, core.Span{Hi: x.numTasks}) {
		all = append(all, unsetSpans(&x.results, s)...)
	}
	return all
}

// stuckReason returns why no task of a job can start any more as things are; "": one may, or all have ended. links.mu is held.
func (x *depNode) stuckReason() string { return x.stuckReasonMemo(make(map[*depNode]string)) }

// stuckReasonMemo is stuck with what is known of others.
func (x *depNode) stuckReasonMemo(known map[*depNode]string) (why string) {
	if x.released.Len() > x.results.Len() || x.results.Len() == x.numTasks || len(x.dependsOn) == 0 {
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
			before = fmt.Sprintf("%d of %d tasks of %s did not succeed: run \"filch retry %s\" to rerun them, and this "+
				"job will continue", failed, p.numTasks, p.name, p.id)
		}
		if before != "" && !e.oneToOne {
			return before
		}
		for _, s := range spansWithValue(&p.results, core.Span{Hi: x.numTasks}, false) {
			never.Set(s, true)
		}
		why = cmp.Or(why, before)
	}
	for _, s := range unsetSpans(&never, core.Span{Hi: x.numTasks}) {
		if len(unsetSpans(&x.released, s)) > 0 {
			return ""
		}
	}
	return why
}

// Follows reports whether tasks of the job wait for those of others, or have.
func (j *Job) Follows() bool { return len(j.dependsOn) > 0 }

// Links returns what the tasks of a job wait for in other jobs; "": one of them may start, or has. stuck: that does not end by itself.
func (j *Job) Links() (waits string, stuck bool) {
	x := j.deps.Load()
	if x == nil || len(x.dependsOn) == 0 {
		return "", false
	}
	l := &j.table.deps
	l.mu.Lock()
	defer l.mu.Unlock()
	if why := x.stuckReason(); why != "" {
		return why, true
	}
	if x.released.Len() > x.results.Len() || x.results.Len() == x.numTasks {
		return "", false
	}
	for _, e := range x.dependsOn {
		if e.to.numDone < e.to.numTasks {
			return fmt.Sprintf("it depends on %s, which has %d of %d tasks done", e.to.name, e.to.numDone, e.to.numTasks), false
		}
	}
	return "", false
}

// Await is Wait that also returns, with nil, when the job is stuck.
func (j *Job) Await(ctx context.Context) error {
	l := &j.table.deps
	for {
		l.mu.Lock()
		if l.changed == nil {
			l.changed = make(chan struct{})
		}
		changed, x := l.changed, j.deps.Load()
		stuck := x != nil && x.stuckReason() != ""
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

// Anew reports whether a task that has ended runs again in another job, or was done there: in a retry of this one, or of the job that this one retries.
func (j *Job) Anew(index int) bool {
	x := j.deps.Load()
	if x == nil {
		return false
	}
	l := &j.table.deps
	l.mu.Lock()
	defer l.mu.Unlock()
	for at := uint64(index); ; {
		if done, ended := x.results.Get(at); done || !ended {
			return true
		}
		if x.origin == nil {
			return false
		}
		old := x.retryOf.originalSpans(core.Span{Lo: at, Hi: at + 1})
		if len(old) == 0 {
			return false
		}
		at, x = old[0].Lo, x.origin
	}
}
