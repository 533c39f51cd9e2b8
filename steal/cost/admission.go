package cost

import (
	"math"
	"slices"
	"time"
)

// This file decides whether a node can still answer a call before its deadline. A call that starts too late wastes a
// core and delays all later calls, so an overloaded cluster answers the most calls if it refuses the excess at once.
//
// Announced loads are a second old, which is too old for this. The decision rests on this node's own calls in flight,
// and on how long the latest of them have taken. That also covers whatever else delays them, such as other callers.
//
// A burst may fill a node's queue up to the deadline. If calls then still have to be refused, the node is saturated. A
// long queue would now add no throughput, so the node gets only enough calls to stay busy. (CoDel makes the same
// distinction between a good and a standing queue: Nichols and Jacobson, Controlling queue delay, CACM 2012.)

const (
	burstDeadlineShare     = 0.9 // the share of its deadline that a call in a queue may be expected to take
	saturatedDeadlineShare = 0.4 // that share on a saturated node
	// saturatedDeadlineRatio limits saturation to calls with similar deadlines. A queue that is too long for urgent
	// calls is no reason to refuse patient calls.
	saturatedDeadlineRatio = 2
	delayWindow            = 6.0 // the number of calls over which their delays are averaged
	// The forecast replaces the announced queue while the latest calls have exceeded it by less than this factor, and
	// for this long after the last of them.
	maxForecastError = 1.2
	forecastTTL      = time.Second
	// maxUnansweredStreak is the number of consecutive unanswered calls that is still put down to their inputs.
	maxUnansweredStreak = 2
	// refusalTestInterval is how long an idle node is refused calls before it gets one that tests the estimate.
	refusalTestInterval = time.Second
)

// A forecast is the expected course of a call on one node, given this node's calls in flight. Times are in nanoseconds.
type forecast struct {
	unqueued   Dist    // the total time if the call waited for nothing
	run        float64 // the part of unqueued for which the call needs a core
	uploadWait float64 // the wait for the link
	coreWait   float64 // the further wait for a core
	load       float64 // the run time of all calls in flight, including this call, per core
}

func (f *forecast) wait() float64  { return f.uploadWait + f.coreWait }
func (f *forecast) total() float64 { return f.unqueued.Mean + f.wait() }

// forecast returns the expected course of a call on p.
func (v *taskProfile) forecast(now time.Duration, a *Ask, p *peerStats, e *costParts) forecast {
	f := forecast{run: e.run.Mean, uploadWait: p.uploadWait(now, a.In)}
	f.unqueued = p.uploadTime(a.In).Add(e.run).Add(e.transferBack)
	if a.Deadline > 0 {
		f.run = min(f.run, float64(a.Deadline))
	}
	cores := max(1, p.Cores)
	f.load = (p.runTimeInFlight + f.run) / float64(cores)
	if queued := len(p.flights) - cores; queued >= 0 {
		meanRun := p.runTimeInFlight / float64(len(p.flights))
		start := max(0, float64(p.flights[queued%cores].dueAt-now)) + float64(queued/cores)*meanRun
		f.coreWait = max(0, start+f.run-f.total())
	}
	return f
}

// addFlight appends a call to the peer's calls in flight.
func (p *peerStats) addFlight(fl *Flight) {
	f := &fl.Expected.forecast
	fl.dueAt = fl.Began + toDuration(min(f.unqueued.Mean+f.uploadWait, math.MaxInt64/2))
	p.flights = append(p.flights, fl)
	p.runTimeInFlight += f.run
	p.beginUpload(fl.Began, fl.Expected.inputBytes)
}

// removeFlight removes a call that has ended. Its core goes to the first call in the queue.
func (p *peerStats) removeFlight(now time.Duration, fl *Flight) {
	k := slices.Index(p.flights, fl)
	copy(p.flights[1:], p.flights[:k]) // the oldest calls usually end first, so few entries move
	p.flights[0], p.flights = nil, p.flights[1:]
	p.runTimeInFlight -= fl.Expected.forecast.run
	p.endUpload(fl.Expected.inputBytes)
	switch cores := max(1, p.Cores); {
	case len(p.flights) == 0:
		p.runTimeInFlight = 0
	case k < cores && len(p.flights) >= cores:
		next := p.flights[cores-1]
		next.dueAt = max(next.dueAt, now+toDuration(next.Expected.forecast.run))
	}
}

// delayStats compares the latest calls of a function on a node with their forecasts.
type delayStats struct {
	perForecast float64 // the ratio of a call's time to forecast.total; 0 if it is not known
	perLoad     float64 // the ratio of a call's time to forecast.load; 0 if it is not known

	saturatedUntil    time.Duration
	saturatedDeadline time.Duration // the deadline of the call that found the node saturated
}

// observeEnd learns from a call that has ended after the given time.
func (d *delayStats) observeEnd(now time.Duration, fl *Flight, how Ending) {
	f, took := &fl.Expected.forecast, float64(now-fl.Began)
	if f.load == 0 || fl.Expected.Samples == 0 || how == Failed {
		return
	}
	if how != Answered && took < d.perForecast*f.total() {
		return // the time is only a lower bound
	}
	if d.perLoad == 0 {
		d.perForecast, d.perLoad = 1, took/f.load
	}
	// The average is geometric, so that a single slow call cannot dominate it.
	took = max(took, 1)
	d.perForecast *= math.Pow(took/f.total()/d.perForecast, 1/delayWindow)
	d.perLoad = math.Pow(d.perLoad, 1-1/delayWindow) * math.Pow(took/f.load, 1/delayWindow)
}

// isForecastAccurate reports whether the node's calls show that nothing but this node's own calls delays them.
func (h *peerHealth) isForecastAccurate(now time.Duration) bool {
	return h.delays.perForecast > 0 && h.delays.perForecast < maxForecastError && now-h.lastEndAt < forecastTTL
}

// saturate records that the node's queue was too long for a call with this deadline. The node stays saturated for as long as
// that queue needs to drain.
func (d *delayStats) saturate(now, deadline time.Duration) {
	d.saturatedUntil, d.saturatedDeadline = now+deadline, deadline
}

func (d *delayStats) isSaturated(now, deadline time.Duration) bool {
	return now < d.saturatedUntil && deadline/saturatedDeadlineRatio <= d.saturatedDeadline
}

// A verdict says whether a node can meet a call's deadline.
type verdict uint8

const (
	inTime  verdict = iota // the call has a fair chance
	tooBusy                // the call would have to wait too long
	tooSlow                // the call would be late even if the node were idle
)

// judge returns whether p can meet the call's deadline. A guess never counts against a node.
func (v *taskProfile) judge(now time.Duration, a *Ask, p *peerStats, t *runTimeStats, e *costParts) verdict {
	if a.Deadline <= 0 {
		return inTime
	}
	deadline, f, h := float64(a.Deadline), v.forecast(now, a, p, e), v.fn.findHealth(p)
	if h == nil {
		h = new(peerHealth)
	}
	known := f.unqueued
	if v.isSizeOutsideSamples || t == nil && a.Hint == 0 {
		known = p.uploadTime(a.In).Add(e.transferBack)
	}
	lucky := known.Mean - math.Sqrt(known.Var)
	switch {
	case lucky > deadline || h.leavesUnanswered(now, a):
		return tooSlow
	case t == nil && h.longestUnanswered > a.Deadline/unansweredTimeFactor && f.wait() > 0:
		return tooBusy // behind a queue, the node might never finish its first call
	case len(p.flights) == 0 || !v.hasSamples:
		return inTime
	}

	// Measurements overrule the forecast, which does not know that a blocked function lends its core to other calls.
	d := &h.delays
	if d.perLoad > 0 && max(d.perLoad*f.load, f.unqueued.Mean+f.uploadWait) <= saturatedDeadlineShare*deadline {
		return inTime
	}
	factor := max(1, d.perForecast)
	switch {
	case f.wait() == 0 && factor*lucky <= deadline:
		return inTime
	case factor*f.total() > burstDeadlineShare*deadline:
		return tooBusy
	case d.isSaturated(now, a.Deadline) && !p.mayRunDry(a, &f):
		return tooBusy
	}
	return inTime
}

// mayRunDry reports whether so little is queued for the peer's cores and link that they may become idle without this call.
func (p *peerStats) mayRunDry(a *Ask, f *forecast) bool {
	return f.coreWait <= f.run && f.uploadWait <= float64(a.In)*p.uploadPace()
}

// leavesUnanswered reports whether the node has left several calls in a row unanswered, for so long that this call
// would be late too.
func (h *peerHealth) leavesUnanswered(now time.Duration, a *Ask) bool {
	if h.unansweredStreak <= maxUnansweredStreak {
		return false
	}
	_, bound := h.overdueCalls(now, a.In)
	return unansweredTimeFactor*bound > a.Deadline
}

// refuse records that no node can meet a call's deadline. Estimates that exclude a node are never corrected by its
// calls, so refuse occasionally returns an idle node that should get the call nevertheless.
func (s *peerSearch) refuse() (test Estimate, ok bool) {
	var tested *peerHealth
	for k := range s.model.peers {
		p := &s.model.peers[k]
		t := s.fn.findRunTimeStats(p)
		if p.ID == "" || s.ask.rejectionReason(p, t) != "" {
			continue
		}
		h, parts := s.fn.ensureHealth(p), s.profile.estimateParts(s.now, s.ask, p, t)
		switch {
		case s.profile.judge(s.now, s.ask, p, t, &parts) == tooBusy:
			h.delays.saturate(s.now, s.ask.Deadline)
		case h.nextRefusalTestAt == 0:
			h.nextRefusalTestAt = s.now + refusalTestInterval
		case s.now < h.nextRefusalTestAt || len(p.flights) >= max(1, p.Cores):
		case tested == nil || h.nextRefusalTestAt < tested.nextRefusalTestAt:
			test, tested = s.profile.estimate(s.now, s.ask, p, t), h
		}
	}
	if tested == nil {
		return Estimate{}, false
	}
	tested.nextRefusalTestAt = s.now + s.ask.Deadline + refusalTestInterval
	test.testsRefusal = true
	return test, true
}

// An adviceTest schedules the choices that recommend a node although it seems too slow. It is separate from the tests of
// refuse, because advice may be ignored, and must not use up the tests of real calls.
type adviceTest struct {
	refusals int           // the number of TooLate choices since the last test
	dueAt    time.Duration // the earliest time for the next test
	deadline time.Duration // the deadline of the last test
}

// observeAnswer makes the next test due at once if a test has met its deadline.
func (t *adviceTest) observeAnswer(now, took time.Duration) {
	if took <= t.deadline {
		t.refusals, t.dueAt = choicesBeforeProbe, now
	}
}

// tryTestAdvice reports whether a choice should recommend the chosen node instead of saying TooLate. A caller that drops
// every late call would otherwise never correct a wrong estimate.
func (s *peerSearch) tryTestAdvice(chosen *Estimate) bool {
	p := &s.model.peers[chosen.slot]
	if len(p.flights) >= max(1, p.Cores) {
		return false
	}
	test := &s.fn.ensureHealth(p).adviceTest
	if test.refusals == 0 {
		test.dueAt = s.now + test.deadline + refusalTestInterval
	}
	test.refusals++
	if test.refusals <= choicesBeforeProbe || s.now < test.dueAt {
		return false
	}
	*test = adviceTest{deadline: s.ask.Deadline}
	return true
}
