package runlist

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal/core"
)

// A List holds the "filch run"s that have their home at this node, or had it lately. It is safe for
// concurrent use.
type List struct {
	mu              sync.Mutex
	byID            map[core.PeerID]*Run
	order           []*Run // as they came
	endedWithEvents int    // of them have a story, and have ended
}

// A Run is what a node knows about one "filch run".
type Run struct {
	control.Run
	JobID         core.JobID
	Stream        *home.Stream    // nil: its story is forgotten
	finalOutcomes Outcomes        // of Stream, when that was forgotten
	report        *session.Report // of its latest connection
}

// Outcomes are what became of the tasks of a run, since this process is its home.
type Outcomes struct {
	Counts   home.JobCounts
	Failed   []home.Outcome // the first ones
	FailedAt time.Time      // the latest one
}

// Outcomes returns what became of the tasks of the run.
func (k *Run) Outcomes() Outcomes {
	if k.Stream == nil {
		return k.finalOutcomes
	}
	is := Outcomes{Counts: k.Stream.Counts()}
	if is.Counts.Failed > 0 {
		is.Failed, is.FailedAt = k.Stream.Failures()
	}
	return is
}

const (
	maxRuns            = 1024 // that are remembered, the oldest that ended are forgotten first
	maxEndedWithEvents = 32   // of runs that have ended
)

// Add adds a run that has connected, or updates a run that has connected again.
func (r *List) Add(about session.About, job *home.Stream, at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byID == nil {
		r.byID = make(map[core.PeerID]*Run)
	}
	if len(r.order) >= maxRuns {
		if k := slices.IndexFunc(r.order, func(x *Run) bool { return x.Ended != nil }); k >= 0 {
			r.forgetEvents(r.order[k])
			delete(r.byID, core.PeerID(r.order[k].ID))
			r.order = slices.Delete(r.order, k, k+1)
		}
	}
	if old := r.byID[about.ID]; old != nil { // it had lost its home here, and has come back
		if old.Ended != nil {
			r.forgetEvents(old)
		}
		old.Ended, old.JobID, old.Stream, old.report = nil, job.ID, job, about.Report
		return
	}
	k := &Run{Run: control.Run{ID: string(about.ID), Name: about.Job, Runs: about.Runs, Started: at, User: command.NameOf(command.Submitter()), Tenant: about.Tenant}, JobID: job.ID, Stream: job, report: about.Report}
	r.byID[about.ID] = k
	r.order = append(r.order, k)
}

// End records the end of a run, and forgets the oldest story if there are too many.
func (r *List) End(id core.PeerID, at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.byID[id]
	if k == nil || k.Ended != nil {
		return
	}
	k.Ended = &at
	r.endedWithEvents++
	for i := 0; r.endedWithEvents > maxEndedWithEvents && i < len(r.order); i++ {
		if o := r.order[i]; o != k && o.Ended != nil {
			r.forgetEvents(o)
		}
	}
}

// forgetEvents forgets that of a run that has ended. r.mu is held.
func (r *List) forgetEvents(k *Run) {
	if k.Stream != nil {
		k.finalOutcomes = k.Outcomes()
		k.Stream.Forget()
		k.Stream = nil
		r.endedWithEvents--
	}
}

// TasksAway counts the tasks of runs that peers have.
func (r *List) TasksAway(c *core.Core) (tasks uint64) {
	for _, k := range r.All() {
		if k.Ended == nil {
			tasks += c.Away(k.JobID)
		}
	}
	return tasks
}

// All are copies, the oldest first.
func (r *List) All() []Run {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := []Run{}
	for _, k := range r.order {
		all = append(all, *k)
	}
	return all
}

// ByJob returns the run that a job is of.
func (r *List) ByJob(id core.JobID) (Run, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := slices.IndexFunc(r.order, func(k *Run) bool { return k.JobID == id }); i >= 0 {
		return *r.order[i], true
	}
	return Run{}, false
}

// minRunPrefix is how much of a run's ID names it.
const minRunPrefix = len("run-") + 4

// ByName finds a run by its ID, the beginning of one, or its name: the newest one of those that live, else of
// those that have ended.
func (r *List) ByName(name string) (Run, bool) {
	all := r.All()
	slices.Reverse(all)
	for _, fits := range []func(*Run) bool{
		func(k *Run) bool { return k.ID == name },
		func(k *Run) bool { return len(name) >= minRunPrefix && strings.HasPrefix(k.ID, name) },
		func(k *Run) bool { return k.Name == name && k.Ended == nil },
		func(k *Run) bool { return k.Name == name },
	} {
		if i := slices.IndexFunc(all, func(k Run) bool { return fits(&k) }); i >= 0 {
			return all[i], true
		}
	}
	return Run{}, false
}
