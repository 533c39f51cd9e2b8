package core

import (
	"container/heap"
	"time"
)

// This file implements retry backoff. A failed task waits for Terms.Rest after its first failure and twice as long
// after each further failure, up to Terms.LongestRest. Each delay has up to 25% jitter, so that tasks that failed
// together are not retried together. A waiting task is in the withheld state (withheld.go). A restart of the home node
// ends all delays.

// A rest is the retry delay of one task.
type rest struct {
	until time.Duration
	job   JobID
	index uint64
}

// rests is a min-heap ordered by the end of the delay.
type rests []rest

func (r rests) Len() int           { return len(r) }
func (r rests) Less(i, j int) bool { return r[i].until < r[j].until }
func (r rests) Swap(i, j int)      { r[i], r[j] = r[j], r[i] }
func (r *rests) Push(x any)        { *r = append(*r, x.(rest)) }
func (r *rests) Pop() any {
	last := (*r)[len(*r)-1]
	*r = (*r)[:len(*r)-1]
	return last
}

// rest starts the retry delay of a failed task that no node holds any more. It returns the delay, or 0 if the job has
// no backoff.
func (c *home) rest(j *job, i uint64) time.Duration {
	t := &j.terms
	if t.Rest <= 0 {
		return 0
	}
	long := t.Rest
	for n := j.noteAt(i).Fails; n > 1 && long < t.LongestRest; n-- {
		long *= 2
	}
	long = c.jitter(min(long, max(t.Rest, t.LongestRest)))
	j.put(Span{i, i + 1}, taskWithheld)
	heap.Push(&c.rests, rest{c.now + long, j.id, i})
	c.alarm(c.now + long)
	return long
}

// endRests requeues the tasks that have waited out their retry delay.
func (c *Core) endRests() {
	for len(c.rests) > 0 && c.rests[0].until <= c.now {
		r := heap.Pop(&c.rests).(rest)
		c.letStart(Release{r.job, Span{r.index, r.index + 1}})
	}
	if len(c.rests) > 0 {
		c.alarm(c.rests[0].until)
	}
}
