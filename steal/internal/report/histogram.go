package report

import (
	"slices"
	"sort"
	"time"
)

// This file measures waiting and run times for metrics. It is part of the scheduler rather than the driver because only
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

// Observe adds n samples of the duration d.
func (h *Histogram) Observe(d time.Duration, n uint64) {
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

// ArrivalTimes records when a job's tasks arrived. Tasks may arrive singly or by the million, so they are grouped into
// batches. A task joins the latest batch if that batch is younger than a millisecond, or than a hundredth of the age of
// the oldest batch. This keeps the batches to a few thousand, however long the queue is.
type ArrivalTimes struct{ Batches []arrivalBatch }

type arrivalBatch struct {
	firstTask uint64
	ArrivedAt time.Duration
}

// These constants bound the number of batches; see ArrivalTimes.
const (
	MinArrivalInterval    = time.Millisecond
	ArrivalAgeDivisor     = 100
	arrivalPruneThreshold = 64 // the number of entries in ArrivalTimes at which obsolete ones are removed
)

// Add records that the tasks from index lo on have arrived. oldest is the first task that has not started.
func (a *ArrivalTimes) Add(now time.Duration, lo, oldest uint64) {
	if n := len(a.Batches); n > 0 {
		if now-a.Batches[n-1].ArrivedAt < max(MinArrivalInterval, (now-a.Batches[0].ArrivedAt)/ArrivalAgeDivisor) {
			return
		}
		if n >= arrivalPruneThreshold {
			a.Batches = slices.Delete(a.Batches, 0, max(0, a.SearchBatch(oldest)))
		}
	}
	a.Batches = append(a.Batches, arrivalBatch{lo, now})
}

// SearchBatch returns the index of the batch that contains task i, or -1 if the task precedes all batches.
func (a *ArrivalTimes) SearchBatch(i uint64) int {
	return sort.Search(len(a.Batches), func(k int) bool { return a.Batches[k].firstTask > i }) - 1
}
