package core

import "time"

// runTimeEstimator holds run time statistics for each function or program: an exponentially weighted mean and the 90th
// percentile. The percentile is found by stochastic approximation: it rises by 9 steps for each sample above it and
// falls by 1 step for each sample below it, where a step is a fraction of the mean.
type runTimeEstimator struct {
	current  map[string]*runTimeEstimate // the estimates of the functions with a recent sample
	previous map[string]*runTimeEstimate // the estimates that were in current when it last became full
}

type runTimeEstimate struct {
	mean, p90   time.Duration
	samples     uint64
	resultBytes int64 // size of one task's result in bytes
}

const (
	movingAverageDivisor = 8  // a new sample has a weight of 1/8 in a moving average
	p90StepDivisor       = 50 // a sample moves the estimated 90th percentile in steps of 1/50 of the mean
	defaultRunTime       = 100 * time.Millisecond
	maxRunTimeSample     = 7 * 24 * time.Hour // the cap on a run time sample, so that sums over all cores cannot overflow
	// maxEstimatedNames is the size of runTimeEstimator.current; up to twice as many names are remembered.
	maxEstimatedNames = 4096
)

func (e *runTimeEstimator) init() { e.current = make(map[string]*runTimeEstimate) }

// recordRunTime records that n tasks of a function took a total time of ran.
func (e *runTimeEstimator) recordRunTime(name string, ran time.Duration, n uint64) {
	if n == 0 {
		return
	}
	each := min(max(ran/time.Duration(min(n, 1<<32)), 0), maxRunTimeSample) // clamped, because a peer may report any value
	s := e.ensureEstimate(name)
	if s.samples++; s.samples == 1 {
		s.mean, s.p90 = each, each
		return
	}
	s.mean += (each - s.mean) / movingAverageDivisor
	step := max(s.mean/p90StepDivisor, 1)
	if each > s.p90 {
		s.p90 += 9 * step
	} else {
		s.p90 = max(s.p90-step, s.mean)
	}
}

// raiseForSlowBatch records that a batch of n supposedly short tasks has run for ran without finishing. The estimate is
// evidently wrong, and the mean would adapt only slowly, so this function increases it at once. It goes no higher than
// the guess for an unknown function, because the machine may just have been suspended.
func (e *runTimeEstimator) raiseForSlowBatch(name string, ran time.Duration, n uint64) {
	if s, each := e.find(name), min(ran/time.Duration(max(1, n)), defaultRunTime); s != nil {
		s.mean, s.p90 = max(s.mean, each), max(s.p90, each)
	}
}

// find returns the estimate for a function, or nil if there is none.
func (e *runTimeEstimator) find(name string) *runTimeEstimate {
	if s := e.current[name]; s != nil {
		return s
	}
	return e.previous[name]
}

// ensureEstimate returns the estimate for a function, creating it if necessary, and moves it into e.current.
func (e *runTimeEstimator) ensureEstimate(name string) *runTimeEstimate {
	if s := e.current[name]; s != nil {
		return s
	}
	s := e.previous[name]
	if s == nil {
		s = new(runTimeEstimate)
	}
	if len(e.current) >= maxEstimatedNames {
		e.previous, e.current = e.current, make(map[string]*runTimeEstimate)
	}
	e.current[name] = s
	return s
}

// meanRunTime returns the estimated run time of one task. It uses local samples, else the home node's estimate, else a
// guess.
func (e *runTimeEstimator) meanRunTime(t *Terms) time.Duration {
	switch s := e.find(t.Name); {
	case s != nil:
		return max(s.mean, time.Microsecond)
	case t.Estimate > 0:
		return min(t.Estimate, maxRunTimeSample)
	}
	return defaultRunTime
}

// sampleCount returns the number of samples for a function.
func (e *runTimeEstimator) sampleCount(name string) uint64 {
	if s := e.find(name); s != nil {
		return s.samples
	}
	return 0
}

// totalRunTime returns the estimated total run time of n tasks, at most maxTotalRunTime.
func (e *runTimeEstimator) totalRunTime(t *Terms, n uint64) time.Duration {
	each := e.meanRunTime(t)
	return each * time.Duration(min(n, uint64(maxTotalRunTime/each)))
}

// maxTotalRunTime is the cap on any sum of estimates.
const maxTotalRunTime = 1 << 60 * time.Nanosecond

// p90 returns the 90th percentile of a function's run time, or 0 if it is unknown.
func (e *runTimeEstimator) p90(name string) time.Duration {
	if s := e.find(name); s != nil {
		return s.p90
	}
	return 0
}

// recordResultSize records the total size of the results of n tasks.
func (e *runTimeEstimator) recordResultSize(name string, bytes int64, n uint64) {
	if s := e.find(name); s != nil && n > 0 {
		s.resultBytes += (bytes/int64(n) - s.resultBytes) / movingAverageDivisor
	}
}

// resultBytes returns the estimated size of one task's result.
func (e *runTimeEstimator) resultBytes(t *Terms) int64 {
	out := int64(t.OutBytes)
	if s := e.find(t.Name); s != nil {
		out = max(out, s.resultBytes)
	}
	return out
}

// learnFromOutcome updates the home node's estimates from an outcome that a peer reports. It ignores outcomes of pieces
// that the peer no longer holds, because late and duplicate outcomes are biased towards slow tasks.
func (c *Core) learnFromOutcome(d *downlink, o *Outcome) {
	j := c.jobs[o.Job]
	if j == nil || o.Len() == 0 || o.Ran <= 0 || o.Host == c.cfg.ID || o.noneStarted() || !d.holdsPiece(o.Piece) {
		return
	}
	c.estimator.recordRunTime(j.terms.Name, o.Ran, o.Len())
	bytes := int64(0)
	for _, v := range o.Values {
		bytes += int64(len(v))
	}
	c.estimator.recordResultSize(j.terms.Name, bytes, o.Len())
}

// learnRunTime records the run time of an outcome's tasks, unless they failed to start.
func (c *peerMetrics) learnRunTime(t *Terms, o *Outcome) {
	if !o.noneStarted() {
		c.estimator.recordRunTime(t.Name, o.Ran, o.Len())
	}
}
