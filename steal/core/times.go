package core

import (
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file measures waiting and run times for metrics. It is part of this package rather than the driver because only
// the state machine knows when a task arrived.

// A Histogram counts durations in buckets. The zero value is empty.
type Histogram struct {
	Counts [len(histogramBounds) + 1]uint64 // Counts[i] covers (bounds[i-1], bounds[i]]; the last bucket has no upper bound
	Sum    time.Duration
}

// histogramBounds ranges from the duration of a function call to that of a long command. It has three buckets per
// decade at the low end, where most samples fall.
var histogramBounds = [...]time.Duration{
	100 * time.Microsecond, 200 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2 * time.Millisecond, 5 * time.Millisecond,
	10 * time.Millisecond, 20 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 200 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2 * time.Second, 5 * time.Second, 10 * time.Second, 30 * time.Second,
	time.Minute, 5 * time.Minute, 30 * time.Minute, time.Hour, 6 * time.Hour, 24 * time.Hour,
}

// Bounds returns the upper bounds of all but the last bucket of Histogram.Counts.
func Bounds() []time.Duration { return histogramBounds[:] }

func (h *Histogram) observe(d time.Duration, n uint64) {
	d = max(d, 0)
	k, _ := slices.BinarySearch(histogramBounds[:], d)
	h.Counts[k] += n
	h.Sum += d * time.Duration(n)
}

// Add adds the counts of another histogram.
func (h *Histogram) Add(o *Histogram) {
	for k, n := range o.Counts {
		h.Counts[k] += n
	}
	h.Sum += o.Sum
}

// Count returns the number of samples.
func (h *Histogram) Count() (n uint64) {
	for _, c := range h.Counts {
		n += c
	}
	return n
}

// KindTimes holds the histograms for tasks of one kind that this node has started, for any home node.
type KindTimes struct {
	Waits Histogram // time from a task's arrival on this node to its start
	Runs  Histogram // run times, excluding tasks that were stopped
}

// maxKindTimes limits the kinds that are counted separately, because jobs can name arbitrary kinds.
const maxKindTimes = 16

func (c *machine) timesOf(k task.Kind) *KindTimes {
	if t := c.timesByKind[k]; t != nil {
		return t
	}
	if len(c.timesByKind) >= maxKindTimes {
		k = "other"
	}
	t := c.timesByKind[k]
	if t == nil {
		t = new(KindTimes)
		c.timesByKind[k] = t
	}
	return t
}

// Times returns how long tasks waited and ran, by kind. The result is a copy.
func (c *machine) Times() map[task.Kind]KindTimes {
	all := make(map[task.Kind]KindTimes, len(c.timesByKind))
	for k, t := range c.timesByKind {
		all[k] = *t
	}
	return all
}

// Asks returns how long peers took to answer steal requests with a grant or a refusal, by distance level. The times
// include connecting. Requests that got no answer are not counted.
func (c *peerMetrics) Asks() map[uint8]Histogram { return maps.Clone(c.stealLatencies) }

// Handed returns how many tasks were granted to peers, by distance level. The result is a copy.
func (c *peerMetrics) Handed() map[uint8]uint64 { return maps.Clone(c.grantedByLevel) }

// observeStealLatency records how long a peer took to answer a steal request.
func (c *peerMetrics) observeStealLatency(level uint8, took time.Duration) {
	h := c.stealLatencies[level]
	h.observe(took, 1)
	c.stealLatencies[level] = h
}

// countGranted counts n tasks granted to a peer.
func (c *peerMetrics) countGranted(level uint8, n uint64) { c.grantedByLevel[level] += n }

// arrivalTimes records when a job's tasks arrived. Tasks may arrive singly or by the million, so they are grouped into
// batches. A task joins the latest batch if that batch is younger than a millisecond, or than a hundredth of the age of
// the oldest batch. This keeps the batches to a few thousand, however long the queue is.
type arrivalTimes struct{ batches []arrivalBatch }

type arrivalBatch struct {
	firstTask uint64
	arrivedAt time.Duration
}

const (
	minArrivalInterval    = time.Millisecond
	arrivalAgeDivisor     = 100
	arrivalPruneThreshold = 64 // the number of entries in arrivalTimes at which obsolete ones are removed
)

// add records that the tasks from index lo on have arrived. oldest is the first task that has not started.
func (a *arrivalTimes) add(now time.Duration, lo, oldest uint64) {
	if n := len(a.batches); n > 0 {
		if now-a.batches[n-1].arrivedAt < max(minArrivalInterval, (now-a.batches[0].arrivedAt)/arrivalAgeDivisor) {
			return
		}
		if n >= arrivalPruneThreshold {
			a.batches = slices.Delete(a.batches, 0, max(0, a.searchBatch(oldest)))
		}
	}
	a.batches = append(a.batches, arrivalBatch{lo, now})
}

// searchBatch returns the index of the batch that contains task i, or -1 if the task precedes all batches.
func (a *arrivalTimes) searchBatch(i uint64) int {
	return sort.Search(len(a.batches), func(k int) bool { return a.batches[k].firstTask > i }) - 1
}

// arrivalTime returns when task i arrived, or a slightly earlier time.
func (j *job) arrivalTime(i uint64) time.Duration {
	if k := j.arrivals.searchBatch(i); k >= 0 {
		return j.arrivals.batches[k].arrivedAt
	}
	return j.submittedAt
}
