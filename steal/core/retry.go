package core

import (
	"container/heap"
	"time"
)

// This file implements retry backoff. A failed task waits for Terms.Rest after its first failure and twice as long
// after each further failure, up to Terms.LongestRest. Each delay has up to 25% jitter, so that tasks that failed
// together are not retried together. A waiting task is in the withheld state (withheld.go). A restart of the home node
// ends all delays.

// A retryDelay is the retry delay of one task.
type retryDelay struct {
	retryAt   time.Duration
	job       JobID
	taskIndex uint64
}

// retryHeap is a min-heap ordered by the end of the delay.
type retryHeap []retryDelay

func (r retryHeap) Len() int           { return len(r) }
func (r retryHeap) Less(i, j int) bool { return r[i].retryAt < r[j].retryAt }
func (r retryHeap) Swap(i, j int)      { r[i], r[j] = r[j], r[i] }
func (r *retryHeap) Push(x any)        { *r = append(*r, x.(retryDelay)) }
func (r *retryHeap) Pop() any {
	last := (*r)[len(*r)-1]
	*r = (*r)[:len(*r)-1]
	return last
}

// startRetryDelay starts the retry delay of a failed task that no node holds any more. It returns the delay, or 0 if
// the job has no backoff.
func (c *home) startRetryDelay(j *job, i uint64) time.Duration {
	t := &j.terms
	if t.Rest <= 0 {
		return 0
	}
	long := t.Rest
	for n := j.noteAt(i).Fails; n > 1 && long < t.LongestRest; n-- {
		long *= 2
	}
	long = c.jitter(min(long, max(t.Rest, t.LongestRest)))
	j.setState(Span{i, i + 1}, taskWithheld)
	heap.Push(&c.retryDelays, retryDelay{c.now + long, j.id, i})
	c.wakeAt(c.now + long)
	return long
}

// releaseDueRetries requeues the tasks that have waited out their retry delay.
func (c *Core) releaseDueRetries() {
	for len(c.retryDelays) > 0 && c.retryDelays[0].retryAt <= c.now {
		r := heap.Pop(&c.retryDelays).(retryDelay)
		c.releaseWithheld(Release{r.job, Span{r.taskIndex, r.taskIndex + 1}})
	}
	if len(c.retryDelays) > 0 {
		c.wakeAt(c.retryDelays[0].retryAt)
	}
}
