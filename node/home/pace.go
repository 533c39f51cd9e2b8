package home

import (
	"math"
	"slices"
	"time"
)

// This file estimates how long a job still takes. One number misleads where long and short tasks mix, so the result is a range, or nothing.

const (
	paceBins    = 64
	paceWindows = 4 // parts of the time so far, of which the slowest and the fastest give the range
	// So many tasks have to have ended, or a tenth of all: the first few say little of thousands.
	minPaceSamples = 30
	// maxPaceRatio is by which factor the paces at the ends of a range may differ. A wider range helps no reader.
	maxPaceRatio = 8
	// A pace that falls in each window, to less than this share, gives no estimate: long tasks take one core after the other, and none has ended.
	slowdownRatio = 0.8
)

// A Pace records when the tasks of a job ended, and how long they ran. The zero value is ready. Its owner locks it.
type Pace struct {
	start    time.Time     // of the first task that ended
	binWidth time.Duration // of a bin; it doubles when the bins are full
	bins     [paceBins]float64

	n, sum, sumSquares, longest float64 // of run times, in seconds
}

// Add records that n tasks have ended that ran for each.
func (p *Pace) Add(now time.Time, n uint64, each time.Duration) {
	if p.binWidth == 0 {
		p.start, p.binWidth = now.Add(-each), 10*time.Millisecond
	}
	elapsed := max(0, now.Sub(p.start))
	for ; elapsed/p.binWidth >= paceBins; p.binWidth *= 2 {
		for k := range paceBins / 2 {
			p.bins[k] = p.bins[2*k] + p.bins[2*k+1]
		}
		clear(p.bins[paceBins/2:])
	}
	p.bins[elapsed/p.binWidth] += float64(n)
	s := each.Seconds()
	p.n, p.sum, p.sumSquares, p.longest = p.n+float64(n), p.sum+float64(n)*s, p.sumSquares+float64(n)*s*s, max(p.longest, s)
}

// endedBy returns how many tasks had ended so many seconds after the start, when now have passed.
func (p *Pace) endedBy(at, now float64) (n float64) {
	width := p.binWidth.Seconds()
	for k, count := range p.bins {
		from := float64(k) * width
		if to := min(from+width, now); to <= at {
			n += count
		} else if from < at {
			n += count * (at - from) / (to - from)
		}
	}
	return n
}

// A Left is how long a job still takes, in seconds.
type Left struct {
	Likely      float64 // at the mean pace so far
	Least, Most float64
}

// Left estimates the time for the tasks without an outcome, of which some run. ok is false if there is too little to go by.
func (p *Pace) Left(now time.Time, open, running int) (l Left, ok bool) {
	elapsed, rest := now.Sub(p.start).Seconds(), float64(open)
	if p.n == 0 || open <= 0 || elapsed < 1 || p.n < min(minPaceSamples, (p.n+rest)/10) {
		return l, false
	}
	mean, begun := p.sum/p.n, float64(min(max(running, 0), open))
	slow, fast := p.n/elapsed, (p.n+begun)/elapsed // those that run may be about to end
	// Tasks of one length end in waves: a window has to have two of them.
	windows := math.Floor(min(max(elapsed/(2*mean), 1), paceWindows))
	var paces []float64 // the latest first
	for k, width := windows, elapsed/windows; k > 0; k-- {
		paces = append(paces, (p.endedBy(k*width, elapsed)-p.endedBy((k-1)*width, elapsed))/width)
	}
	if len(paces) == paceWindows && slices.IsSorted(paces) && paces[0] < slowdownRatio*paces[paceWindows-1] {
		return l, false
	}
	slow, fast = min(slow, slices.Min(paces)), max(fast, slices.Max(paces))
	doubt := 1.0 // two standard errors of the mean of what has ended, and of what has not
	if mean > 0 {
		doubt += 2 * math.Sqrt(max(0, p.sumSquares/p.n-mean*mean)*(1/p.n+1/rest)) / mean
	}
	if slow, fast = slow/doubt, fast*doubt; fast > maxPaceRatio*slow {
		return l, false
	}
	l = Left{Likely: rest * elapsed / p.n, Least: (rest - begun) / fast}
	l.Most = max(l.Likely, max(rest/slow, mean)+p.longest-mean) // the last task may be a long one
	return l, true
}

// Left estimates how long the job still takes, while so many of its tasks run. ok is false if too few have ended since the node started, or their
// pace is too uneven.
func (j *Job) Left(running int) (l Left, ok bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.pace.Left(time.Now(), j.N-j.counts.Ended(), running)
}

// Left is Job.Left for a stream with so many tasks without an outcome.
func (s *Stream) Left(open, running int) (l Left, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pace.Left(time.Now(), open, running)
}
