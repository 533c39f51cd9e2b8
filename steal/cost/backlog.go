package cost

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// This file follows this node's calls in flight on one node, and predicts when a further call would get a core. Like the
// scheduler, it serves the calls of one function and weight in order of arrival, and shares the cores among these queues
// by their weights. A long batch therefore delays another function only until the next core becomes free.

// weightPerNice is the factor by which each step of the nice value lowers a call's share of the cores.
const weightPerNice = 1.25

// A backlog holds the calls that were sent to a node and have not ended. Which of them are running is an assumption,
// because a node does not report the start of a call. Times of type float64 are in nanoseconds.
type backlog struct {
	calls     int           // the number of calls, running or waiting
	running   []*Flight     // the calls that have a core
	queues    []*callQueue  // the queues in which calls are waiting
	fullUntil time.Duration // when the calls last stopped occupying all cores; 0 if they never did
	timesLeft []float64     // scratch space of timeUntilCore
}

// A queueKey identifies the calls that the scheduler starts in order of arrival.
type queueKey struct {
	fn   *functionStats
	nice int
}

func (k queueKey) weight() float64 { return math.Pow(weightPerNice, -float64(k.nice)) }

// A callQueue holds waiting calls, oldest first.
type callQueue struct {
	queueKey
	waiting []*Flight
	work    float64 // the expected run time of the waiting calls
	service float64 // the run time of the calls that have started, divided by the weight
}

func (b *backlog) findQueue(key queueKey) *callQueue {
	for _, q := range b.queues {
		if q.queueKey == key {
			return q
		}
	}
	return nil
}

// nextQueue returns the queue that gets the next free core. There must be a queue.
func (b *backlog) nextQueue() *callQueue {
	turn := func(q *callQueue) float64 { return q.service + q.waiting[0].Expected.forecast.run/q.weight() }
	return slices.MinFunc(b.queues, func(x, y *callQueue) int { return cmp.Compare(turn(x), turn(y)) })
}

// add adds a call that has been sent to a node with the given number of cores.
func (b *backlog) add(fl *Flight, cores int) {
	f := &fl.Expected.forecast
	fl.dueAt = fl.Began + toDuration(min(f.unqueued.Mean+f.uploadWait+f.grantWait, math.MaxInt64/2))
	b.calls++
	if len(b.running) < cores {
		b.running = append(b.running, fl)
		return
	}
	q := b.findQueue(f.queue)
	if q == nil {
		q = &callQueue{queueKey: f.queue}
		if len(b.queues) > 0 {
			q.service = b.nextQueue().service
		}
		b.queues = append(b.queues, q)
	}
	q.waiting = append(q.waiting, fl)
	q.work += f.run
}

// remove removes a call that has ended, and gives its core to the next call.
func (b *backlog) remove(now time.Duration, fl *Flight, cores int) {
	if b.calls >= cores {
		b.fullUntil = now
	}
	b.calls--
	if k := slices.Index(b.running, fl); k >= 0 {
		b.running = slices.Delete(b.running, k, k+1)
	} else {
		b.dequeue(b.findQueue(fl.Expected.forecast.queue), fl)
	}
	for len(b.running) < cores && len(b.queues) > 0 {
		q := b.nextQueue()
		next := q.waiting[0]
		b.dequeue(q, next)
		q.service += next.Expected.forecast.run / q.weight()
		next.dueAt = max(next.dueAt, now+toDuration(next.Expected.forecast.run))
		b.running = append(b.running, next)
	}
}

func (b *backlog) dequeue(q *callQueue, fl *Flight) {
	k := slices.Index(q.waiting, fl)
	copy(q.waiting[1:], q.waiting[:k]) // the oldest calls usually leave first, so few entries move
	q.waiting[0], q.waiting = nil, q.waiting[1:]
	q.work -= fl.Expected.forecast.run
	if len(q.waiting) == 0 {
		b.queues = slices.DeleteFunc(b.queues, func(other *callQueue) bool { return other == q })
	}
}

// ahead returns the number and the run time of the waiting calls that would start before a new call in the given queue.
func (b *backlog) ahead(key queueKey, run float64) (calls int, work float64) {
	ownWork := run
	if q := b.findQueue(key); q != nil {
		ownWork += q.work
	}
	for _, q := range b.queues {
		each := max(1, q.work/float64(len(q.waiting)))
		share := ownWork * q.weight() / key.weight()
		count := math.Round(min(q.work, share) / each)
		calls += int(count)
		work += count * each
	}
	return calls, work
}

// timeUntilCore returns the time until a core is known to be free for a new call, if the given calls start before it. All
// cores must be busy.
func (b *backlog) timeUntilCore(now time.Duration, callsAhead int, workAhead float64) float64 {
	b.timesLeft = b.timesLeft[:0]
	for _, fl := range b.running {
		// The longer a call has overrun its estimate, the longer it is likely to continue.
		left := max(fl.dueAt-now, (now-fl.dueAt)/2)
		if deadline := fl.Expected.forecast.deadline; deadline > 0 {
			left = min(left, max(0, deadline-(now-fl.Began)))
		}
		b.timesLeft = append(b.timesLeft, float64(left))
	}
	slices.Sort(b.timesLeft)
	// The waiting calls take turns on the cores that become free first.
	each, soonest := workAhead/float64(max(1, callsAhead)), math.Inf(1)
	for cores := 1; cores <= len(b.timesLeft); cores++ {
		rounds := callsAhead / cores
		soonest = min(soonest, max(b.timesLeft[cores-1], b.timesLeft[callsAhead%cores]+float64(rounds)*each))
	}
	return soonest
}

// callsOfLowerWeight returns the number of running and waiting calls whose nice value is above nice.
func (b *backlog) callsOfLowerWeight(nice int) (calls int) {
	for _, fl := range b.running {
		if fl.Expected.forecast.queue.nice > nice {
			calls++
		}
	}
	for _, q := range b.queues {
		if q.nice > nice {
			calls += len(q.waiting)
		}
	}
	return calls
}

// runningWork returns the expected run time of the calls that have a core.
func (b *backlog) runningWork() (sum float64) {
	for _, fl := range b.running {
		sum += fl.Expected.forecast.run
	}
	return sum
}
