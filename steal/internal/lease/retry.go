package lease

import (
	"container/heap"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file implements retry backoff. A failed task waits for Terms.Rest after its first failure and twice as long
// after each further failure, up to Terms.LongestRest. Each delay has up to 25% jitter, so that tasks that failed
// together are not retried together. A waiting task is in the withheld state. A restart of the home node
// ends all delays.

// A retryDelay is the retry delay of one task.
type retryDelay struct {
	retryAt   time.Duration
	job       proto.JobID
	taskIndex uint64
}

// retryHeap is a min-heap ordered by the end of the delay.
type retryHeap []retryDelay

func (r retryHeap) Len() int { return len(r) }

func (r retryHeap) Less(i, j int) bool { return r[i].retryAt < r[j].retryAt }

func (r retryHeap) Swap(i, j int) { r[i], r[j] = r[j], r[i] }

func (r *retryHeap) Push(x any) { *r = append(*r, x.(retryDelay)) }

func (r *retryHeap) Pop() any {
	last := (*r)[len(*r)-1]
	*r = (*r)[:len(*r)-1]
	return last
}

// startRetryDelay starts the retry delay of a failed task that no node holds any more. It returns the delay, or 0 if
// the job has no backoff.
func (l *Ledger) startRetryDelay(j *Job, i uint64) time.Duration {
	t := &j.terms
	if t.Rest <= 0 {
		return 0
	}
	long := t.Rest
	for n := j.NoteAt(i).Fails; n > 1 && long < t.LongestRest; n-- {
		long *= 2
	}
	long = l.Jitter(min(long, max(t.Rest, t.LongestRest)))
	j.setState(proto.Single(i), Withheld)
	heap.Push(&l.retryDelays, retryDelay{l.Now + long, j.id, i})
	l.WakeAt(l.Now + long)
	return long
}

// TakeDueRetry returns the next task that has waited out its retry delay. The caller releases it.
func (l *Ledger) TakeDueRetry() (due proto.Release, ok bool) {
	if len(l.retryDelays) == 0 {
		return due, false
	}
	if at := l.retryDelays[0].retryAt; l.Now < at {
		l.WakeAt(at)
		return due, false
	}
	r := heap.Pop(&l.retryDelays).(retryDelay)
	return proto.Release{Job: r.job, Span: proto.Single(r.taskIndex)}, true
}
