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

// of returns the old indices of new tasks.
func (a *Again) of(s core.Span) (old []core.Span) {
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

// links are those of a table. mu is locked before the table or a job, never after them.
type links struct {
	table   *Table
	mu      sync.Mutex    // guards what follows, and all linked
	changed chan struct{} // closed at the next change; nil: no caller waits
}

// A linked job waits for another one, or another one has to do with it.
type linked struct {
	job    atomic.Pointer[Job] // nil: it is forgotten
	name   string              // for people
	id     string              // that hints name, since they are read at other nodes, too
	n      uint64              // tasks
	marks  core.Spans[bool]    // those that have ended, here or anew, and not run again: whether they are done
	done   uint64              // of marks
	free   core.Spans[bool]    // those that wait for nothing more
	after  []edge              // what its tasks wait for
	next   []edge              // what waits for it
	again  *Again              // of origin; nil: none
	origin *linked
	anew   []*linked // run tasks of it
	holds  int       // jobs that wait for it
	over   bool
}

type edge struct {
	to    *linked
	along bool
}

func (x *linked) failed() uint64 { return x.marks.Len() - x.done }

func (x *linked) set(s core.Span, done bool) {
	x.unset(s)
	x.marks.Set(s, done)
	if done {
		x.done += s.Len()
	}
}

func (x *linked) unset(s core.Span) {
	for _, r := range where(&x.marks, s, true) {
		x.done -= r.Len()
	}
	x.marks.Clear(s)
}

// reopen forgets how tasks have ended that run again, also in the job that they were retried from.
func (x *linked) reopen(s core.Span) {
	x.unset(s)
	if x.origin != nil {
		for _, old := range x.again.of(s) {
			x.origin.reopen(old)
		}
	}
}

// hold has a job be remembered for n more that wait for it, and what runs its tasks anew.
func (x *linked) hold(n int) {
	if j := x.job.Load(); j != nil {
		j.Hold(n)
	}
	x.holds += n
	for _, a := range x.anew {
		a.hold(n)
	}
}

// where returns the parts of s that have a value.
func where(in *core.Spans[bool], s core.Span, value bool) (parts []core.Span) {
	for _, r := range in.In(s) {
		if r.Value == value {
			parts = append(parts, r.Span)
		}
	}
	return parts
}

// without returns the parts of s that have none.
func without(in *core.Spans[bool], s core.Span) (parts []core.Span) {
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
func (l *links) check(s *Submission) error {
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

// of returns the record of a job. mu is held.
func (l *links) of(j *Job) *linked {
	if x := j.linked.Load(); x != nil {
		return x
	}
	x := &linked{n: uint64(j.N), id: j.ID.String(), name: numberOf(j.ID)}
	if j.Title != "" {
		x.name = fmt.Sprintf("%s (%s)", j.Title, x.name)
	}
	x.job.Store(j)
	j.linked.Store(x) // first: what ends from now on comes to ended, too
	j.mu.Lock()
	defer j.mu.Unlock()
	for p, page := range j.outcomes.pages {
		for i := range page {
			if at := uint64(p*outcomePage + i); page[i].state != 0 {
				x.set(core.Span{Lo: at, Hi: at + 1}, page[i].state == task.Done)
			}
		}
	}
	return x
}

// numberOf is what a job is called at its own node.
func numberOf(id core.JobID) string { return fmt.Sprintf("%d.%d", id.Seq>>32, uint32(id.Seq)) }

// begin gives a new job its tasks.
func (l *links) begin(j *Job) error {
	if len(j.after) == 0 && j.again == nil {
		return l.table.driver.Tell(core.Extend{Job: j.ID, N: uint64(j.N)})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	free := l.connect(j)
	if len(j.after) == 0 {
		return l.table.driver.Tell(core.Extend{Job: j.ID, N: uint64(j.N)})
	}
	all := []core.Event{core.Withhold{Job: j.ID, N: uint64(j.N)}}
	for _, s := range free {
		all = append(all, core.Release{Job: j.ID, Span: s})
	}
	return l.table.driver.Tell(all...)
}

// connect links a job, and returns which of its tasks are free. mu is held.
func (l *links) connect(j *Job) []core.Span {
	x := l.of(j)
	for _, a := range j.after {
		p := &linked{name: "job " + numberOf(a.Job) + ", which this node no longer knows", id: a.Job.String(), n: x.n}
		if of := l.table.Job(a.Job); of != nil {
			p = l.of(of)
		} else {
			p.set(core.Span{Hi: p.n}, false)
		}
		x.after = append(x.after, edge{p, a.Along})
		p.next = append(p.next, edge{x, a.Along})
		if x.over = j.over(); !x.over {
			p.hold(1)
		}
	}
	if j.again != nil {
		if of := l.table.Job(j.again.Job); of != nil {
			x.again, x.origin = j.again, l.of(of)
			x.origin.anew = append(x.origin.anew, x)
			x.hold(x.origin.holds)
			for _, s := range x.again.Tasks {
				x.origin.reopen(s)
			}
			for _, r := range x.marks.In(core.Span{Hi: x.n}) {
				l.mark(x, r.Span, r.Value)
			}
		}
	}
	return l.release(x, core.Span{Hi: x.n})
}

// ended takes in what tasks of a job have ended in.
func (l *links) ended(j *Job, s core.Span, done bool) {
	x := j.linked.Load()
	if x == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mark(x, s, done)
	if !x.over && j.over() {
		x.over = true
		for _, e := range x.after {
			e.to.hold(-1)
		}
	}
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

func (l *links) mark(x *linked, s core.Span, done bool) {
	x.set(s, done)
	if x.origin != nil {
		for _, old := range x.again.of(s) {
			l.mark(x.origin, old, done)
		}
	}
	if !done {
		return
	}
	for _, e := range x.next {
		some := s
		if !e.along {
			if x.done < x.n {
				continue
			}
			some = core.Span{Hi: e.to.n}
		}
		var all []core.Event
		j := e.to.job.Load()
		for _, free := range l.release(e.to, some) {
			if j != nil {
				all = append(all, core.Release{Job: j.ID, Span: free})
			}
		}
		if len(all) > 0 && l.table.driver != nil { // else Restored tells it
			_ = l.table.driver.Tell(all...) // an ended driver starts nothing
		}
	}
}

// release returns the tasks of a span that wait for nothing more, and were not free before.
func (l *links) release(x *linked, s core.Span) []core.Span {
	free := without(&x.free, s)
	for _, e := range x.after {
		if !e.along && e.to.done < e.to.n {
			return nil
		}
		if e.along {
			var both []core.Span
			for _, f := range free {
				both = append(both, where(&e.to.marks, f, true)...)
			}
			free = both
		}
	}
	for _, f := range free {
		x.free.Set(f, true)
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
	for _, a := range j.after {
		r.After = append(r.After, linkRecord{a.Job.Seq, a.Along})
	}
	if j.again != nil {
		r.Again = j.again.Job.Seq
		for _, s := range j.again.Tasks {
			r.Tasks = append(r.Tasks, s.Lo, s.Hi)
		}
	}
	return r
}

// links is the other half, for a job of n tasks.
func (r *linkRecords) links(s *Submission, home string, n int) {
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
func (l *links) restore() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, j := range l.table.Jobs() {
		if len(j.after) > 0 || j.again != nil {
			l.connect(j)
		}
	}
}

// withheld returns the tasks of a restored job that wait for others.
func (j *Job) withheld() (all []core.Span) {
	x := j.linked.Load()
	if x == nil || len(x.after) == 0 {
		return nil
	}
	for _, s := range without(&x.free, core.Span{Hi: x.n}) {
		all = append(all, without(&x.marks, s)...)
	}
	return all
}

// stuck returns why no task of a job can start any more as things are; "": one may, or all have ended. links.mu is held.
func (x *linked) stuck() string { return x.stuckAmong(make(map[*linked]string)) }

// stuckAmong is stuck with what is known of others.
func (x *linked) stuckAmong(known map[*linked]string) (why string) {
	if x.free.Len() > x.marks.Len() || x.marks.Len() == x.n || len(x.after) == 0 {
		return ""
	}
	if why, ok := known[x]; ok {
		return why
	}
	defer func() { known[x] = why }()
	var never core.Spans[bool]
	for _, e := range x.after {
		p := e.to
		before := p.stuckAmong(known)
		if before != "" && e.along {
			never.Set(core.Span{Hi: x.n}, true)
		}
		if failed := p.failed(); failed > 0 && before == "" {
			before = fmt.Sprintf("%d of %d tasks of %s did not succeed: run \"filch retry %s\" to rerun them, and this "+
				"job will continue", failed, p.n, p.name, p.id)
		}
		if before != "" && !e.along {
			return before
		}
		for _, s := range where(&p.marks, core.Span{Hi: x.n}, false) {
			never.Set(s, true)
		}
		why = cmp.Or(why, before)
	}
	for _, s := range without(&never, core.Span{Hi: x.n}) {
		if len(without(&x.free, s)) > 0 {
			return ""
		}
	}
	return why
}

// Follows reports whether tasks of the job wait for those of others, or have.
func (j *Job) Follows() bool { return len(j.after) > 0 }

// Links returns what the tasks of a job wait for in other jobs; "": one of them may start, or has. stuck: that does not end by itself.
func (j *Job) Links() (waits string, stuck bool) {
	x := j.linked.Load()
	if x == nil || len(x.after) == 0 {
		return "", false
	}
	l := &j.table.links
	l.mu.Lock()
	defer l.mu.Unlock()
	if why := x.stuck(); why != "" {
		return why, true
	}
	if x.free.Len() > x.marks.Len() || x.marks.Len() == x.n {
		return "", false
	}
	for _, e := range x.after {
		if e.to.done < e.to.n {
			return fmt.Sprintf("it depends on %s, which has %d of %d tasks done", e.to.name, e.to.done, e.to.n), false
		}
	}
	return "", false
}

// Await is Wait that also returns, with nil, when the job is stuck.
func (j *Job) Await(ctx context.Context) error {
	l := &j.table.links
	for {
		l.mu.Lock()
		if l.changed == nil {
			l.changed = make(chan struct{})
		}
		changed, x := l.changed, j.linked.Load()
		stuck := x != nil && x.stuck() != ""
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
	x := j.linked.Load()
	if x == nil {
		return false
	}
	l := &j.table.links
	l.mu.Lock()
	defer l.mu.Unlock()
	for at := uint64(index); ; {
		if done, ended := x.marks.Get(at); done || !ended {
			return true
		}
		if x.origin == nil {
			return false
		}
		old := x.again.of(core.Span{Lo: at, Hi: at + 1})
		if len(old) == 0 {
			return false
		}
		at, x = old[0].Lo, x.origin
	}
}
