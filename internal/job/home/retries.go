package home

import (
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file reports how a job is related to the jobs that it retries, and that retry it. dependencies.go keeps track of that.

// RetryOf returns the job of which this job retries tasks. It may be called only if IsRetry returns true.
func (j *Job) RetryOf() core.JobID { return j.links.retryOf.Job }

// Retries returns the IDs of the known jobs that retry tasks of this job, oldest first.
func (j *Job) Retries() (ids []string) {
	x, l := j.links.depEntry.Load(), &j.table.deps
	if x == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, retry := range x.retries {
		if retry.job.Load() != nil {
			ids = append(ids, retry.id)
		}
	}
	return ids
}

// Recovered returns how many failed tasks have since succeeded in another job. That job is a retry of this job, or of a job
// that this one retries.
func (j *Job) Recovered() int {
	x, l := j.links.depEntry.Load(), &j.table.deps
	if x == nil || j.Counts().Failed == 0 {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if n, isKnown := l.recoveredCounts[x]; isKnown || x.retriedJob == nil && len(x.retries) == 0 {
		return n
	}
	n := 0
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, s := range spansWithValue(x.latestResults(), core.Span{Hi: x.numTasks}, true) {
		for i := s.Lo; i < s.Hi; i++ {
			if j.progress.outcomes.at(int(i)).state == task.Failed {
				n++
			}
		}
	}
	if l.recoveredCounts == nil {
		l.recoveredCounts = make(map[*depJob]int)
	}
	l.recoveredCounts[x] = n
	return n
}

// latestResults returns true for each task of x whose latest retry has succeeded. Only the original job learns the results
// of all retries, so they are taken from it. depGraph.mu must be held.
func (x *depJob) latestResults() *core.Spans[bool] {
	if x.retriedJob == nil {
		return &x.taskSucceeded
	}
	original, results, first := x.retriedJob.latestResults(), new(core.Spans[bool]), uint64(0)
	for _, retried := range x.retryOf.Tasks {
		for _, s := range spansWithValue(original, retried, true) {
			results.Set(core.Span{Lo: first + s.Lo - retried.Lo, Hi: first + s.Hi - retried.Lo}, true)
		}
		first += retried.Len()
	}
	return results
}
