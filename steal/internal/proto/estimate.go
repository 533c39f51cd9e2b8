package proto

import (
	"math"
	"time"
)

// Estimator holds run time statistics for each function or program: an exponentially weighted mean and the 90th
// percentile. The percentile is found by stochastic approximation: it rises by 9 steps for each sample above it and
// falls by 1 step for each sample below it, where a step is a fraction of the mean.
type Estimator struct {
	current  map[string]*runTimeEstimate // the estimates of the functions with a recent sample
	previous map[string]*runTimeEstimate // the estimates that were in current when it last became full
}

type runTimeEstimate struct {
	mean, P90   time.Duration
	Samples     uint64
	resultBytes int64 // size of one task's result in bytes
}

const (
	MovingAverageDivisor = 8                      // a new sample has a weight of 1/8 in a moving average, so that one outlier changes little
	p90StepDivisor       = 50                     // a sample moves the estimated 90th percentile in steps of 1/50 of the mean
	DefaultRunTime       = 100 * time.Millisecond // for an unknown program: long enough to be stolen, and not to be batched
	MaxRunTimeSample     = 7 * 24 * time.Hour     // the cap on a run time sample, so that sums over all cores cannot overflow
	// MaxEstimatedNames is the size of Estimator.current; up to twice as many names are remembered.
	MaxEstimatedNames = 4096
)

func (e *Estimator) init() { e.current = make(map[string]*runTimeEstimate) }

// RecordRunTime records that n tasks of a function took a total time of ran.
func (e *Estimator) RecordRunTime(name string, ran time.Duration, n uint64) {
	if n == 0 {
		return
	}
	each := min(max(ran/time.Duration(min(n, 1<<32)), 0), MaxRunTimeSample) // clamped, because a peer may report any value
	s := e.ensureEstimate(name)
	if s.Samples++; s.Samples == 1 {
		s.mean, s.P90 = each, each
		return
	}
	s.mean += (each - s.mean) / MovingAverageDivisor
	step := max(s.mean/p90StepDivisor, 1)
	if each > s.P90 {
		s.P90 += 9 * step
	} else {
		s.P90 = max(s.P90-step, s.mean)
	}
}

// RaiseForSlowBatch records that a batch of n supposedly short tasks has run for ran without finishing. The estimate is
// evidently wrong, and the mean would adapt only slowly, so this function increases it at once. It goes no higher than
// the guess for an unknown function, because the machine may just have been suspended.
func (e *Estimator) RaiseForSlowBatch(name string, ran time.Duration, n uint64) {
	if s, each := e.Find(name), min(ran/time.Duration(max(1, n)), DefaultRunTime); s != nil {
		s.mean, s.P90 = max(s.mean, each), max(s.P90, each)
	}
}

// Find returns the estimate for a function, or nil if there is none.
func (e *Estimator) Find(name string) *runTimeEstimate {
	if s := e.current[name]; s != nil {
		return s
	}
	return e.previous[name]
}

// ensureEstimate returns the estimate for a function, creating it if necessary, and moves it into e.current.
func (e *Estimator) ensureEstimate(name string) *runTimeEstimate {
	if s := e.current[name]; s != nil {
		return s
	}
	s := e.previous[name]
	if s == nil {
		s = new(runTimeEstimate)
	}
	if len(e.current) >= MaxEstimatedNames {
		e.previous, e.current = e.current, make(map[string]*runTimeEstimate)
	}
	e.current[name] = s
	return s
}

// MeanRunTime returns the estimated run time of one task. It uses local samples, else the home node's estimate, else a
// guess.
func (e *Estimator) MeanRunTime(t *Terms) time.Duration {
	switch s := e.Find(t.Name); {
	case s != nil:
		return max(s.mean, time.Microsecond)
	case t.Estimate > 0:
		return min(t.Estimate, MaxRunTimeSample)
	}
	return DefaultRunTime
}

// SampleCount returns the number of samples for a function.
func (e *Estimator) SampleCount(name string) uint64 {
	if s := e.Find(name); s != nil {
		return s.Samples
	}
	return 0
}

// TotalRunTime returns the estimated total run time of n tasks, at most MaxTotalRunTime.
func (e *Estimator) TotalRunTime(t *Terms, n uint64) time.Duration {
	each := e.MeanRunTime(t)
	return each * time.Duration(min(n, uint64(MaxTotalRunTime/each)))
}

// MaxTotalRunTime is the cap on any sum of estimates.
const MaxTotalRunTime = 1 << 60 * time.Nanosecond

// P90 returns the 90th percentile of a function's run time, or 0 if it is unknown.
func (e *Estimator) P90(name string) time.Duration {
	if s := e.Find(name); s != nil {
		return s.P90
	}
	return 0
}

// RecordResultSize records the total size of the results of n tasks.
func (e *Estimator) RecordResultSize(name string, bytes int64, n uint64) {
	if s := e.Find(name); s != nil && n > 0 {
		s.resultBytes += (bytes/int64(n) - s.resultBytes) / MovingAverageDivisor
	}
}

// ResultBytes returns the estimated size of one task's result.
func (e *Estimator) ResultBytes(t *Terms) int64 {
	out := int64(t.OutBytes)
	if s := e.Find(t.Name); s != nil {
		out = max(out, s.resultBytes)
	}
	return out
}

// UsageDecayTime is the time in which past use of cores, and reports of service, decay to 1/e of their value.
// It spans many short tasks, whose leases say little, and still lets a new job reach its share within seconds.
const UsageDecayTime = 4 * time.Second

// DecayFactor returns the factor by which a measurement has decayed after d.
func DecayFactor(d time.Duration) float64 { return math.Exp(-float64(d) / float64(UsageDecayTime)) }
