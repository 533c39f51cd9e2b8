package recorder

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apiview"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/node/internal/runlist"
	"github.com/filchsched/filch/steal/core"
)

// This file remembers for one day which of this node's jobs and runs had failures, even if the job table has dropped
// them or the node has restarted.

const (
	failureTTL       = control.RecentPeriod
	maxDescribedJobs = 100  // how many of the latest failed jobs are stored with their details
	maxFailedJobs    = 4096 // how many failed jobs are counted
	maxReasonBytes   = 200
)

// failedJobs is the set of this node's jobs and runs with recent failures. It is safe for concurrent use.
type failedJobs struct {
	mu      sync.Mutex
	byKey   map[string]*FailedJob // by the ID of the job or run; guarded by mu, like changed
	changed bool                  // whether byKey has changed since the last call of takeChanges
}

// A FailedJob is the record of a job or run with failed tasks. It is stored as JSON.
type FailedJob struct {
	Key  string    `json:"key"`
	Seq  uint64    `json:"seq"`
	Last time.Time `json:"last"`
	By   string    `json:"by,omitempty"` // the user that submitted the job
	// View has the job's details, or is nil if the job is only counted. It is replaced, never modified.
	View *control.FailedJob `json:"job,omitempty"`

	restoredView *control.FailedJob // View as it was loaded from disk
}

// restore loads the stored records, and marks unfinished jobs as lost. The next refresh corrects the state of the jobs
// that the node still has.
func (f *failedJobs) restore(stored []FailedJob) {
	f.byKey = make(map[string]*FailedJob)
	for _, j := range stored {
		if j.restoredView = j.View; j.View != nil && j.View.Ended == nil {
			j.View.State = control.JobLost
		}
		f.byKey[j.Key] = &j
	}
}

// An inMemoryFailedJob describes a job or run with failures that the node still has in memory.
type inMemoryFailedJob struct {
	failed    int
	recovered int // how many of the failed tasks have succeeded in a retry
	ended     bool
	describe  func(*FailedJob) *control.FailedJob
}

// outdates reports whether the job may have changed since it was described as view, which may be nil.
func (is *inMemoryFailedJob) outdates(view *control.FailedJob) bool {
	if view == nil || view.Ended == nil || view.State == control.JobLost {
		return true
	}
	return !is.ended || view.Failed < is.failed || view.Recovered != is.recovered
}

// refresh updates the set from the node's jobs and runs, and returns the records of the last day, latest first.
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
		case k >= maxFailedJobs || n.isObsolete(*j):
			delete(f.byKey, j.Key)
			f.changed = true
			continue
		case k >= maxDescribedJobs:
			j.View, j.restoredView = nil, nil
		case ok && is.outdates(j.View):
			v := is.describe(j)
			f.changed = f.changed || j.View == nil || j.View.Failed != v.Failed || j.View.Recovered != v.Recovered || j.View.State != v.State
			j.View = v
		}
		kept = append(kept, *j)
	}
	return kept
}

// isObsolete reports whether a failure is too old to be listed, or its job has moved to another node.
func (n *Config) isObsolete(j FailedJob) bool {
	return time.Since(j.Last) >= failureTTL || n.HasMoved(j.Key)
}

// collectLive returns the node's current jobs and runs that had a failure in the last day, and adds them to f. It
// removes the jobs whose failed tasks have all succeeded in a retry. The caller must hold f.mu.
func (f *failedJobs) collectLive(ctx context.Context, n *Config) map[string]inMemoryFailedJob {
	live := make(map[string]inMemoryFailedJob)
	enter := func(key string, id core.JobID, last time.Time, is inMemoryFailedJob) {
		if time.Since(last) >= failureTTL || n.HasMoved(key) {
			return
		}
		if f.byKey[key] == nil {
			f.byKey[key], f.changed = &FailedJob{Key: key}, true
		}
		f.byKey[key].Seq, f.byKey[key].Last, live[key] = id.Seq, apiview.ToCurrentClock(last), is
	}
	for _, j := range n.Table.Jobs() {
		switch recovered, failed := j.Recovered(), j.Counts().Failed; {
		case failed > recovered:
			_, last := j.Failures()
			describe := func(was *FailedJob) *control.FailedJob { return n.describeFailedJob(j, was) }
			enter(j.ID.String(), j.ID, last, inMemoryFailedJob{failed: failed, recovered: recovered, ended: !j.Ended().IsZero(), describe: describe})
		case failed > 0 && f.byKey[j.ID.String()] != nil:
			delete(f.byKey, j.ID.String())
			f.changed = true
		}
	}
	for _, k := range n.Runs.All() {
		is := k.Outcomes()
		if was := f.byKey[k.ID]; was != nil && is.Counts.Failed == 0 {
			// The run has reconnected, and its counts start from zero.
			is.FailedAt = was.Last
		}
		if !is.FailedAt.IsZero() {
			enter(k.ID, k.JobID, is.FailedAt, inMemoryFailedJob{failed: is.Counts.Failed, ended: k.Ended != nil, describe: func(was *FailedJob) *control.FailedJob { return n.describeFailedRun(ctx, &k, was) }})
		}
	}
	return live
}

// describeFailedJob returns the API description of a job with failures, and sets was.By.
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

// describeFailedRun returns the API description of a run with failures, and sets was.By. A run's counts start from zero
// when the node restarts, so it adds the counts from before the restart.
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
	if was.View != nil && was.View.Failed > v.Failed { // the run has reconnected, which reset its counts
		v.Failed, v.First = was.View.Failed, was.View.First
	}
	if was.View != nil { // a scheduler that is shutting down no longer reports the tasks that wait
		v.Tasks = max(v.Tasks, was.View.Tasks)
	}
	return v
}

func clipTask(t control.Task) control.Task {
	t.Runs, t.Reason = task.Clip(t.Runs, apiview.MaxLine), task.Clip(t.Reason, maxReasonBytes)
	return t
}

// takeChanges returns all records if they have changed since the last call. Otherwise ok is false.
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
