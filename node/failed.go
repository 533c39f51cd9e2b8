package node

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/steal/core"
)

// This file remembers for a day which jobs and runs of this home had failures, also when the home has forgotten them, or was restarted.

const (
	failedFor    = 24 * time.Hour
	maxDescribed = 100  // of failed jobs, the latest
	maxFailed    = 4096 // that are counted
	maxReason    = 200  // bytes
)

// failedJobs are those of a home. It is safe for concurrent use.
type failedJobs struct {
	mu      sync.Mutex
	by      map[string]*failedJob // by the ID of the job or run; guarded by mu, like changed
	changed bool                  // since it was stored
}

// A failedJob is stored as JSON.
type failedJob struct {
	Key  string             `json:"key"`
	Seq  uint64             `json:"seq"`
	Last time.Time          `json:"last"`
	By   string             `json:"by,omitempty"`  // its submitter
	View *control.FailedJob `json:"job,omitempty"` // never changed; nil: it is only counted

	earlier *control.FailedJob // View as an earlier process of the node left it
}

// restore adds stored ones. Those that the home still has get their true state with the next refresh.
func (f *failedJobs) restore(stored []failedJob) {
	f.by = make(map[string]*failedJob)
	for _, j := range stored {
		if j.earlier = j.View; j.View != nil && j.View.Ended == nil {
			j.View.State = control.JobLost
		}
		f.by[j.Key] = &j
	}
}

// A failing is a job or run of the home with failures.
type failing struct {
	failed   int
	ended    bool
	describe func(*failedJob) *control.FailedJob
}

// refresh looks at the home's jobs and runs, and returns the failed ones of the last day, the latest first.
func (f *failedJobs) refresh(ctx context.Context, n *Node) []failedJob {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.by == nil {
		f.by = make(map[string]*failedJob)
	}
	live := f.failing(ctx, n)
	all := slices.SortedFunc(maps.Values(f.by), func(a, b *failedJob) int { return cmp.Or(b.Last.Compare(a.Last), cmp.Compare(a.Key, b.Key)) })
	var kept []failedJob
	for k, j := range all {
		switch is, ok := live[j.Key]; {
		case k >= maxFailed || time.Since(j.Last) >= failedFor || n.hasMoved(j.Key):
			delete(f.by, j.Key)
			f.changed = true
			continue
		case k >= maxDescribed:
			j.View, j.earlier = nil, nil
		case ok && (j.View == nil || j.View.Ended == nil || j.View.State == control.JobLost || !is.ended || j.View.Failed < is.failed):
			v := is.describe(j)
			f.changed = f.changed || j.View == nil || j.View.Failed != v.Failed || j.View.State != v.State
			j.View = v
		}
		kept = append(kept, *j)
	}
	return kept
}

// hasMoved reports whether another node has taken a job over. That node lists its failures.
func (n *Node) hasMoved(job string) bool {
	return n.work.copies != nil && n.work.copies.Next(job) != ""
}

// failing returns the jobs and runs with a failure in the last day that the home has now, and enters them in f. f.mu is held.
func (f *failedJobs) failing(ctx context.Context, n *Node) map[string]failing {
	live := make(map[string]failing)
	enter := func(key string, id core.JobID, last time.Time, is failing) {
		if time.Since(last) >= failedFor || n.hasMoved(key) {
			return
		}
		if f.by[key] == nil {
			f.by[key], f.changed = &failedJob{Key: key}, true
		}
		f.by[key].Seq, f.by[key].Last, live[key] = id.Seq, apiview.ByClock(last), is
	}
	for _, j := range n.work.table.Jobs() {
		if failed := j.Counts().Failed; failed > 0 {
			_, last := j.Failures()
			enter(j.ID.String(), j.ID, last, failing{failed: failed, ended: !j.Ended().IsZero(), describe: func(was *failedJob) *control.FailedJob { return n.failedJob(j, was) }})
		}
	}
	for _, k := range n.work.runs.list() {
		is := k.outcomes()
		if was := f.by[k.ID]; was != nil && is.counts.Failed == 0 { // it has come back to its home
			is.failedAt = was.Last
		}
		if !is.failedAt.IsZero() {
			enter(k.ID, k.id, is.failedAt, failing{failed: is.counts.Failed, ended: k.Ended != nil, describe: func(was *failedJob) *control.FailedJob { return n.failedRun(ctx, &k, was) }})
		}
	}
	return live
}

// failedJob describes a job with failures, and sets was.By.
func (n *Node) failedJob(j *Job, was *failedJob) *control.FailedJob {
	v := &control.FailedJob{Job: n.viewJob(j)}
	v.Name, v.Runs, v.Waits, v.Paused = task.Clip(v.Name, apiview.MaxLine), task.Clip(v.Runs, apiview.MaxLine), "", ""
	if h := apiview.HeaderOf(j); h != nil {
		was.By = h.By
	}
	first, _ := j.Failures()
	if was.View != nil && len(was.View.First) == len(first) {
		v.First = was.View.First
		return v
	}
	for _, o := range first {
		v.First = append(v.First, clipped(n.viewTask(j, o)))
	}
	return v
}

// failedRun describes a run with failures, and sets was.By. The home counts anew after a restart, so it adds what it had before.
func (n *Node) failedRun(ctx context.Context, k *knownRun, was *failedJob) *control.FailedJob {
	v := &control.FailedJob{Job: n.runAsJob(ctx, k), Run: k.ID}
	was.By = command.Submitter()
	if before := was.earlier; before != nil {
		v.Failed, v.First = v.Failed+before.Failed, slices.Clone(before.First)
		v.Done = max(v.Done-before.Failed, before.Done)
	}
	first := k.outcomes().failed
	for _, o := range first[:min(len(first), max(0, home.FirstFailed-len(v.First)))] {
		v.First = append(v.First, clipped(n.viewRunTask(k, o)))
	}
	if was.View != nil && was.View.Failed > v.Failed { // the run has connected anew
		v.Failed, v.First = was.View.Failed, was.View.First
	}
	return v
}

func clipped(t control.Task) control.Task {
	t.Runs, t.Reason = task.Clip(t.Runs, apiview.MaxLine), task.Clip(t.Reason, maxReason)
	return t
}

// stored returns what is to be stored; ok is false if that has not changed since the last call.
func (f *failedJobs) stored() (all []failedJob, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if ok, f.changed = f.changed, false; ok {
		for _, j := range f.by {
			all = append(all, *j)
		}
	}
	return all, ok
}

// Failures implements control.Backend.
func (a api) Failures(ctx context.Context) (control.HomeFailures, error) {
	n := a.node
	if err := a.up(); err != nil {
		return control.HomeFailures{}, err
	}
	all := control.HomeFailures{Jobs: []control.FailedJob{}}
	for _, j := range n.work.recorder.failed.refresh(ctx, n) {
		if j.View == nil {
			all.Older = append(all.Older, j.Last.Unix())
			continue
		}
		v := *j.View
		v.Home, v.HomeID, v.Last = n.config.Name, n.ID(), j.Last
		if id, _, err := n.parseJob(v.ID, false); err == nil {
			v.Outputs = n.work.table.Job(id) != nil
		}
		if v.Runs == control.Private && !control.SeesPrivate(ctx, j.By) {
			v.Job, v.First, v.Outputs = apiview.NameAndCounts(v.Job), nil, false
		}
		v.First = append([]control.Task{}, v.First...)
		all.Jobs = append(all.Jobs, v)
	}
	return all, nil
}
