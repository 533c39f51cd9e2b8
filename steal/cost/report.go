package cost

import (
	"math"
	"time"
)

// A Report is the result of a choice.
type Report struct {
	Ask      Ask
	Expected Estimate      // for the chosen node
	Took     time.Duration // from the decision to the outcome
	Failed   bool
	TimedOut bool // it failed because its deadline passed
}

// Report learns from the total time of a placed task, which does not reveal the run time. If Learn has meanwhile
// received a run time from the peer, the report only contributes the unexplained remainder (see toll). Otherwise the
// difference between the expected and the actual time is split between run and queue in proportion to their variances.
//
// The time until a failure is only a lower bound of the total time; see overdue.go.
func (m *Model) Report(now time.Duration, r *Report) {
	p := m.peer(r.Expected.Peer)
	if p == nil || r.Took <= 0 {
		return
	}
	f := m.function(r.Ask.Function)
	h := f.healthOf(p)
	fl := Flight{Expected: r.Expected, Began: now - r.Took, patience: r.Expected.patience(), f: f}
	if h.landed < max(fl.Began, 0) { // otherwise End has seen the call
		h.observe(now, p, &fl, r.ending())
	}
	if r.Failed {
		return
	}
	m.errors.learn(r.Expected.Total, r.Took)
	if t := f.find(p); t != nil && t.seen > 0 && now-t.seen <= r.Took {
		e := &r.Expected // its outcome arrived meanwhile
		t.toll.learn(now, float64(r.Took)-t.ran-(e.Total.Mean-e.Run.Mean-e.Toll.Mean), e.Total)
		return
	}
	if h.bound > 0 && r.Took > fl.patience {
		return // the peer did not answer, and the result probably came from another node
	}
	e := &r.Expected
	off := (float64(r.Took) - e.Total.Mean) / max(e.Total.Var, 1)
	p.waits.learn(max(0, e.Queue.Mean+off*e.Queue.Var))
	ran := max(duration(e.Run.Mean+off*(e.Run.Var+e.Cold.Var)), time.Duration(leastRun*float64(r.Took)))
	f.learn(now, p, Sample{In: r.Ask.In, Out: -1, Ran: ran})
	p.settle()
}

func (r *Report) ending() Ending {
	switch {
	case !r.Failed:
		return Answered
	case r.TimedOut:
		return TimedOut
	}
	return Abandoned
}

// leastRun is the smallest share of the time that counts as run time, however wrong the rest of the estimate was.
const leastRun = 0.1

// A toll is the time that calls of a function on a peer take beyond the estimated queue, transfers and run. The usual
// cause is a link that has become slow. Only a node that receives a large transfer measures the link's pace, so a node
// that sends small inputs notices the slowdown only in the total time of each report. Without the toll, that node would
// keep expecting the peer to be fast despite the reports.
type toll struct {
	n, mean, v float64
	row        int8 // consecutive reports that far exceeded the estimate
	last       time.Duration
}

const (
	tollMemory = 4.0              // maximum effective number of reports
	tollStep   = 8.0              // cap on one report, in expected totals, so that one stall does not dominate
	tollLife   = 10 * time.Second // half-life; a toll must fade, since only a new call can show a recovery
	tollClear  = 3.0              // standard deviations of the estimate below which an excess is noise
	tollRow    = 2                // reports that have to agree: a single call may have waited in a queue
)

// learn adds a report. over is its unexplained time in nanoseconds, and whole is its expected total.
func (t *toll) learn(now time.Duration, over float64, whole Dist) {
	if over < max(whole.Mean, tollClear*math.Sqrt(whole.Var)) {
		t.row, over = 0, 0
		if t.mean == 0 {
			return
		}
	} else if t.row++; t.row < tollRow && t.mean == 0 {
		return
	}
	over = min(over, tollStep*whole.Mean)
	t.mean *= t.keep(now)
	t.last = now
	t.n = min(t.n+1, tollMemory)
	d := over - t.mean
	t.mean += d / t.n
	t.v += (d*d*(1-1/t.n) - t.v) / t.n
}

func (t *toll) keep(now time.Duration) float64 {
	return math.Exp2(-float64(now-t.last) / float64(tollLife))
}

// now returns the toll, decayed to the given time.
func (t *toll) now(now time.Duration) Dist {
	if t.mean <= 0 {
		return Dist{}
	}
	keep := t.keep(now)
	return Dist{Mean: keep * t.mean, Var: keep * keep * t.v, Doubt: keep * keep * t.v / t.n}
}

// An errorRatio tracks the error of the estimates as the discounted mean of |log(actual time / expected median)|.
type errorRatio struct {
	n, mean float64
	over    float64 // share of tasks that took longer than their 90th percentile
}

const errorMemory = 100

// learn adds an estimate and the real time.
func (e *errorRatio) learn(expected Dist, took time.Duration) {
	p50 := float64(expected.P50())
	if p50 <= 0 || took <= 0 {
		return
	}
	e.n = min(e.n+1, errorMemory)
	e.mean += (math.Abs(math.Log(float64(took)/p50)) - e.mean) / e.n
	over := 0.0
	if took > expected.P90() {
		over = 1
	}
	e.over += (over - e.over) / e.n
}

// Accuracy describes how accurate the recent estimates were.
type Accuracy struct {
	Reports int     // number of reports that it is based on, at most 100
	Ratio   float64 // typical error; 0.25 means off by a factor of 1.25 in either direction
	Over90  float64 // fraction of tasks that exceeded their 90th percentile; ideally 0.1
}

// Accuracy returns the accuracy of the recent estimates.
func (m *Model) Accuracy() Accuracy {
	e := &m.errors
	return Accuracy{int(e.n), math.Expm1(e.mean), e.over}
}
