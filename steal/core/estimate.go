package core

import "time"

// estimates holds run time statistics for each function or program: an exponentially weighted mean and the 90th
// percentile. The percentile is found by stochastic approximation: it rises by 9 steps for each sample above it and
// falls by 1 step for each sample below it, where a step is a fraction of the mean.
type estimates struct {
	by  map[string]*estimate // functions with a recent sample
	old map[string]*estimate // the previous generation; when by is full, it replaces old
}

type estimate struct {
	mean, p90 time.Duration
	samples   uint64
	out       int64 // size of one task's result in bytes
}

const (
	estimateWeight = 8  // a new sample has a weight of 1/8
	p90Step        = 50 // a step is 1/50 of the mean
	guess          = 100 * time.Millisecond
	maxEstimate    = 7 * 24 * time.Hour // cap on samples, so that sums over all cores cannot overflow
	maxFunctions   = 4096               // size of one generation, so up to twice as many names are remembered
)

func (e *estimates) init() { e.by = make(map[string]*estimate) }

// learn records that n tasks of a function took a total time of ran.
func (e *estimates) learn(name string, ran time.Duration, n uint64) {
	if n == 0 {
		return
	}
	each := min(max(ran/time.Duration(min(n, 1<<32)), 0), maxEstimate) // clamped, because a peer may report any value
	s := e.renew(name)
	if s.samples++; s.samples == 1 {
		s.mean, s.p90 = each, each
		return
	}
	s.mean += (each - s.mean) / estimateWeight
	step := max(s.mean/p90Step, 1)
	if each > s.p90 {
		s.p90 += 9 * step
	} else {
		s.p90 = max(s.p90-step, s.mean)
	}
}

// raise records that a batch of n supposedly short tasks has run for ran without finishing. The estimate is evidently
// wrong, and the mean would adapt only slowly, so raise increases it at once. It goes no higher than the guess for an
// unknown function, because the machine may just have been suspended.
func (e *estimates) raise(name string, ran time.Duration, n uint64) {
	if s, each := e.find(name), min(ran/time.Duration(max(1, n)), guess); s != nil {
		s.mean, s.p90 = max(s.mean, each), max(s.p90, each)
	}
}

// find returns the estimate for a function, or nil if there is none.
func (e *estimates) find(name string) *estimate {
	if s := e.by[name]; s != nil {
		return s
	}
	return e.old[name]
}

// renew returns the estimate for a function, creating it if necessary, and moves it into the current generation.
func (e *estimates) renew(name string) *estimate {
	if s := e.by[name]; s != nil {
		return s
	}
	s := e.old[name]
	if s == nil {
		s = new(estimate)
	}
	if len(e.by) >= maxFunctions {
		e.old, e.by = e.by, make(map[string]*estimate)
	}
	e.by[name] = s
	return s
}

// of returns the estimated run time of one task. It uses local samples, else the home node's estimate, else a guess.
func (e *estimates) of(t *Terms) time.Duration {
	switch s := e.find(t.Name); {
	case s != nil:
		return max(s.mean, time.Microsecond)
	case t.Estimate > 0:
		return min(t.Estimate, maxEstimate)
	}
	return guess
}

// known returns the number of samples for a function.
func (e *estimates) known(name string) uint64 {
	if s := e.find(name); s != nil {
		return s.samples
	}
	return 0
}

// work returns the estimated total run time of n tasks, at most maxWork.
func (e *estimates) work(t *Terms, n uint64) time.Duration {
	each := e.of(t)
	return each * time.Duration(min(n, uint64(maxWork/each)))
}

// maxWork is the cap on any sum of estimates.
const maxWork = 1 << 60 * time.Nanosecond

// p90 returns the 90th percentile of a function's run time, or 0 if it is unknown.
func (e *estimates) p90(name string) time.Duration {
	if s := e.find(name); s != nil {
		return s.p90
	}
	return 0
}

// learnBytes records the total size of the results of n tasks.
func (e *estimates) learnBytes(name string, bytes int64, n uint64) {
	if s := e.find(name); s != nil && n > 0 {
		s.out += (bytes/int64(n) - s.out) / estimateWeight
	}
}

// outBytes returns the estimated size of one task's result.
func (e *estimates) outBytes(t *Terms) int64 {
	out := int64(t.OutBytes)
	if s := e.find(t.Name); s != nil {
		out = max(out, s.out)
	}
	return out
}

// learnOf updates the home node's estimates from an outcome that a peer reports. It ignores outcomes of pieces that the
// peer no longer holds, because late and duplicate outcomes are biased towards slow tasks.
func (c *Core) learnOf(d *downlink, o *Outcome) {
	j := c.jobs[o.Job]
	if j == nil || o.Len() == 0 || o.Ran <= 0 || o.Host == c.cfg.ID || o.unstarted() || !d.covers(o.Piece) {
		return
	}
	c.est.learn(j.terms.Name, o.Ran, o.Len())
	bytes := int64(0)
	for _, v := range o.Values {
		bytes += int64(len(v))
	}
	c.est.learnBytes(j.terms.Name, bytes, o.Len())
}

// learnRun records the run time of an outcome's tasks, unless they failed to start.
func (c *counts) learnRun(t *Terms, o *Outcome) {
	if !o.unstarted() {
		c.est.learn(t.Name, o.Ran, o.Len())
	}
}
