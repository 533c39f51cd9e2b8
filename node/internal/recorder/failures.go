package recorder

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
	"github.com/filchsched/filch/node/internal/runlist"
	"github.com/filchsched/filch/steal/core"
)

// This file remembers for a day which jobs and runs of this home had failures, also when the home has forgotten them, or was restarted.

const (
	failureTTL       = 24 * time.Hour
	maxDescribedJobs = 100  // of failed jobs, the latest
	maxFailedJobs    = 4096 // that are counted
	maxReasonBytes   = 200  // bytes
)

// failedJobs are those of a home. It is safe for concurrent use.
type failedJobs struct {
	mu      sync.Mutex
	byKey   map[string]*FailedJob // by the ID of the job or run; guarded by mu, like changed
	changed bool                  // since it was stored
}

// A FailedJob is stored as JSON.
type FailedJob struct {
	Key  string             `json:"key"`
	Seq  uint64             `json:"seq"`
	Last time.Time          `json:"last"`
	By   string             `json:"by,omitempty"`  // its submitter
	View *control.FailedJob `json:"job,omitempty"` // never changed; nil: it is only counted

	restoredView *control.FailedJob // View as an earlier process of the node left it
}

// restore adds stored ones. Those that the home still has get their true state with the next refresh.
func (f *failedJobs) restore(stored []FailedJob) {
	f.byKey = make(map[string]*FailedJob)
	for _, j := range stored {
		if j.restoredView = j.View; j.View != nil && j.View.Ended == nil {
			j.View.State = control.JobLost
		}
		f.byKey[j.Key] = &j
	}
}

// A failing is a job or run of the home with failures.
type liveFailure struct {
	failed   int
	ended    bool
	describe func(*FailedJob) *control.FailedJob
}

// refresh looks at the home's jobs and runs, and returns the failed ones of the last day, the latest first.
func (f *failedJobs) refresh(ctx context.Context, n *Config) []FailedJob {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byKey == nil {
		f.byKey = make(map[string]*FailedJob)
	}
	live := f.collectLive(ctx, n)
	all := slices.SortedFunc(maps.Values(f.byKey), func(a, b *FailedJob) int { return cmp.Or(b.Last.Compare(a.Last), cmp.Compare(a.Key, b.Key)) })
	var kept []FailedJob
	for k, j := range all {
		switch is, ok := live[j.Key]; {
		case k >= maxFailedJobs || time.Since(j.Last) >= failureTTL || n.HasMoved(j.Key):
			delete(f.byKey, j.Key)
			f.changed = true
			continue
		case k >= maxDescribedJobs:
			j.View, j.restoredView = nil, nil
		case ok && (j.View == nil || j.View.Ended == nil || j.View.State == control.JobLost || !is.ended || j.View.Failed < is.failed):
			v := is.describe(j)
			f.changed = f.changed || j.View == nil || j.View.Failed != v.Failed || j.View.State != v.State
			j.View = v
		}
		kept = append(kept, *j)
	}
	return kept
}

// collectLive returns the jobs and runs with a failure in the last day that the home has now, and enters them in f. f.mu is held.
func (f *failedJobs) collectLive(ctx context.Context, n *Config) map[string]liveFailure {
	live := make(map[string]liveFailure)
	enter := func(key string, id core.JobID, last time.Time, is liveFailure) {
		if time.Since(last) >= failureTTL || n.HasMoved(key) {
			return
		}
		if f.byKey[key] == nil {
			f.byKey[key], f.changed = &FailedJob{Key: key}, true
		}
		f.byKey[key].Seq, f.byKey[key].Last, live[key] = id.Seq, apiview.ByClock(last), is
	}
	for _, j := range n.Table.Jobs() {
		if failed := j.Counts().Failed; failed > 0 {
			_, last := j.Failures()
			enter(j.ID.String(), j.ID, last, liveFailure{failed: failed, ended: !j.Ended().IsZero(), describe: func(was *FailedJob) *control.FailedJob { return n.describeFailedJob(j, was) }})
		}
	}
	for _, k := range n.Runs.All() {
		is := k.Outcomes()
		if was := f.byKey[k.ID]; was != nil && is.Counts.Failed == 0 { // it has come back to its home
			is.FailedAt = was.Last
		}
		if !is.FailedAt.IsZero() {
			enter(k.ID, k.JobID, is.FailedAt, liveFailure{failed: is.Counts.Failed, ended: k.Ended != nil, describe: func(was *FailedJob) *control.FailedJob { return n.describeFailedRun(ctx, &k, was) }})
		}
	}
	return live
}

// describeFailedJob describes a job with failures, and sets was.By.
func (n *Config) describeFailedJob(j *home.Job, was *FailedJob) *control.FailedJob {
	v := &control.FailedJob{Job: n.ViewJob(j)}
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
		v.First = append(v.First, clipTask(n.ViewTask(j, o)))
	}
	return v
}

// describeFailedRun describes a run with failures, and sets was.By. The home counts anew after a restart, so it adds what it had before.
func (n *Config) describeFailedRun(ctx context.Context, k *runlist.Run, was *FailedJob) *control.FailedJob {
	v := &control.FailedJob{Job: k.AsJob(ctx, n.Ask), Run: k.ID}
	was.By = command.Submitter()
	if before := was.restoredView; before != nil {
		v.Failed, v.First = v.Failed+before.Failed, slices.Clone(before.First)
		v.Done = max(v.Done-before.Failed, before.Done)
	}
	first := k.Outcomes().Failed
	for _, o := range first[:min(len(first), max(0, home.FirstFailed-len(v.First)))] {
		v.First = append(v.First, clipTask(k.ViewTask(o, n.NameOf)))
	}
	if was.View != nil && was.View.Failed > v.Failed { // the run has connected anew
		v.Failed, v.First = was.View.Failed, was.View.First
	}
	return v
}

func clipTask(t control.Task) control.Task {
	t.Runs, t.Reason = task.Clip(t.Runs, apiview.MaxLine), task.Clip(t.Reason, maxReasonBytes)
	return t
}

// takeChanges returns what is to be stored; ok is false if that has not changed since the last call.
func (f *failedJobs) takeChanges() (all []FailedJob, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if ok, f.changed = f.changed, false; ok {
		for _, j := range f.byKey {
			all = append(all, *j)
		}
	}
	return all, ok
}

// Failures returns the jobs and runs of this node that had failures in the last day, the latest first.
func (r *Recorder) Failures(ctx context.Context) []FailedJob { return r.failed.refresh(ctx, r.node) }
