package cost

import (
	"cmp"
	"container/list"
	"slices"
	"time"
)

// This file learns from calls that have not been answered. A node that hangs sends no run times, so its track keeps the
// good times of the past. But a call that has been outstanding for some time, or was given up after some time, shows
// that calls on its node take at least that long. These lower bounds are kept apart from the track, so that they can be
// dropped as soon as the node answers again.
//
// One slow call says little about a node if a later call to the same node has been answered. Such an overtaken call
// counts only when more than a tenth of the calls go unanswered, because that affects the 90th percentile.
//
// A call with a large input may be late because of a slow link. It therefore counts against calls with smaller inputs
// only in proportion to their size.

const (
	overdueP90Factor = 1.5 // a call is overdue after at least this multiple of its 90th percentile
	// overdueSlack is a margin for scheduling delays, which would otherwise make every short call overdue.
	overdueSlack         = 10 * time.Millisecond
	unansweredTimeFactor = 2 // a call that has gone unanswered for some time is expected to take twice as long
	// unansweredStdDev is the standard deviation of the delay that unanswered calls imply, as a fraction of it.
	unansweredStdDev     = 0.3
	unansweredRateWindow = 20.0 // calls over which the share of unanswered calls is averaged
	// maxUnansweredRate is the share of unanswered calls above which a call counts against a node even if a later call was
	// answered.
	maxUnansweredRate = 0.1
	// maxFlightsExamined is how many of the oldest unanswered calls an estimate examines, which bounds its cost.
	maxFlightsExamined = 4
)

// totalWithoutOverdue returns the total time without Overdue. Calls are judged by this time, because a node must not
// earn a longer timeout by being late.
func (e *Estimate) totalWithoutOverdue() Dist {
	return e.Queue.Add(e.Transfer).Add(e.Cold).Add(e.Run).Add(e.Back)
}

// overdueTimeout returns the time after which a call with this estimate is overdue. That is at least the 99.5th
// percentile.
func (e *Estimate) overdueTimeout() time.Duration {
	total := e.totalWithoutOverdue()
	p90 := total.p90()
	return toDuration(p90*max(overdueP90Factor, p90/max(float64(total.P50()), 1)) + float64(overdueSlack))
}

// A Flight is a call that has been sent to a node. Model.Begin creates it, and Model.End ends it.
type Flight struct {
	Expected Estimate
	Began    time.Duration

	overdueTimeout time.Duration
	dueAt          time.Duration // when the answer is expected, if the call has a core
	isBackup       bool          // the call is a duplicate of an overdue call
	ended          bool
	generation     uint32 // tells the node from others that have had its index in Model.peers
	fn             *functionStats
	health         *peerHealth   // the node's record of answered calls; nil if it is no longer a member
	element        *list.Element // the call's entry in peerHealth.pendingFlights
}

// An Ending says how a Flight ended.
type Ending uint8

// The ways in which a Flight can end.
const (
	Answered  Ending = iota // the node returned a result
	TimedOut                // the call's deadline passed
	Abandoned               // the call was cancelled, ran on another node, or failed because of its input
	Failed                  // the function failed on the node
)

// A peerHealth records how reliably one node answers the calls of one function.
type peerHealth struct {
	slot       int32  // the node's index in Model.peers
	generation uint32 // tells the node from others that have had the same index

	callsInFlight       int           // the number of calls that were sent and have not ended
	pendingFlights      list.List     // the unfinished calls that no later call has overtaken, oldest first
	newestAnsweredStart time.Duration // when the most recently sent of the answered calls began
	lastAnswerAt        time.Duration // when the last answer arrived
	lastEndAt           time.Duration // when the last call ended
	longestUnanswered   time.Duration // longest time for which a call went unanswered; 0 once the node answers again
	unansweredRate      float64       // discounted share of the calls that went unanswered
	unansweredBytes     int64         // the smallest input among the calls behind longestUnanswered
	unansweredStreak    int           // the calls since the last answer that neither a queue nor a hard input explains
	lastOutcomeAt       time.Duration // when the last call ended or was reported
	trials              int           // the number of trials that the node has had; see explore.go
	hardInputs          hardInputStats
	adviceTest          adviceTest
	delays              delayStats
	failures            failureStats
	probes              probeSchedule
}

// Begin records that a call of the named function was sent to the node that e describes. The call counts towards the
// node's queue, and against the node when it is overdue, until it is passed to End.
func (m *Model) Begin(now time.Duration, name string, e *Estimate) *Flight {
	fl := &Flight{Expected: *e, Began: now, overdueTimeout: e.overdueTimeout(), fn: m.ensureFunction(name)}
	p := m.findPeer(e.Peer)
	if p == nil {
		return fl
	}
	h := fl.fn.ensureHealth(p)
	p.lastGrant = p.nextGrant(now, e.inputBytes)
	p.backlog.add(fl, max(1, p.Cores))
	p.beginUpload(now, e.inputBytes)
	h.callsInFlight++
	h.probes.postpone(now, fl.fn)
	fl.generation, fl.health, fl.element = p.generation, h, h.pendingFlights.PushBack(fl)
	return fl
}

// End records how a call that was sent to a node ended. Ending it again has no effect.
func (m *Model) End(now time.Duration, fl *Flight, how Ending) {
	h, again := fl.health, fl.ended
	if fl.ended = true; again || h == nil {
		return
	}
	h.callsInFlight--
	h.pendingFlights.Remove(fl.element)
	h.lastEndAt = now
	if p := &m.peers[h.slot]; p.generation == fl.generation {
		p.backlog.remove(now, fl, max(1, p.Cores))
		p.endUpload(fl.Expected.inputBytes)
		h.delays.observeEnd(now, fl, how, fl.runTime(p, how))
		h.observeEnd(now, p, fl, how)
	}
}

// runTime returns the run time in nanoseconds of a call that has just ended on p, or 0 if it is not known.
func (fl *Flight) runTime(p *peerStats, how Ending) float64 {
	t := fl.fn.findRunTimeStats(p)
	if how != Answered || t == nil || t.lastOutcomeAt <= fl.Began {
		return 0
	}
	return t.lastRunTime
}

// observeEnd learns from the end of a call on p.
func (h *peerHealth) observeEnd(now time.Duration, p *peerStats, fl *Flight, how Ending) {
	took := now - fl.Began
	h.probes.postpone(now, fl.fn)
	h.lastOutcomeAt, fl.fn.lastOutcomeAt = now, now
	if how == Failed {
		h.failures.observeFailure()
	}
	switch {
	case how == Answered:
		h.observeAnswer(now, p, fl)
		h.failures.observeResult(fl.Expected.isProbe)
	case fl.isBackup:
		// The call was slow on another node too, so its input may be to blame.
	case took > fl.overdueTimeout, how == TimedOut && took > fl.Expected.totalWithoutOverdue().P50():
		h.observeUnanswered(fl, took)
	}
}

// observeUnanswered learns from a call that was given up later than its answer was expected. A call that this node has
// put into a queue says little about the calls that will find no queue.
func (h *peerHealth) observeUnanswered(fl *Flight, took time.Duration) {
	wasQueued, wasOverdue := fl.Expected.forecast.wait() > 0, took > fl.overdueTimeout
	hasQueueMoved := h.lastAnswerAt > fl.Began
	if wasQueued && (!wasOverdue || hasQueueMoved) {
		return
	}
	h.hardInputs.observeSlowCall(fl)
	if h.hardInputs.explainsStreak(wasOverdue) {
		return
	}
	if !wasQueued {
		h.unansweredStreak++
		h.unansweredRate += (1 - h.unansweredRate) / unansweredRateWindow
	}
	if overtaken := fl.Began < h.newestAnsweredStart; !overtaken || h.unansweredRate > maxUnansweredRate {
		if h.longestUnanswered == 0 || fl.Expected.inputBytes < h.unansweredBytes {
			h.unansweredBytes = fl.Expected.inputBytes
		}
		h.longestUnanswered = max(h.longestUnanswered, took)
	}
}

// observeAnswer learns from a call that p has answered.
func (h *peerHealth) observeAnswer(now time.Duration, p *peerStats, fl *Flight) {
	h.newestAnsweredStart = max(h.newestAnsweredStart, fl.Began)
	for e := h.pendingFlights.Front(); e != nil && e.Value.(*Flight).Began < h.newestAnsweredStart; e = h.pendingFlights.Front() {
		h.pendingFlights.Remove(e)
	}
	took := now - fl.Began
	h.unansweredStreak, h.lastAnswerAt = 0, now
	if fl.Expected.testsRefusal {
		h.adviceTest.observeAnswer(now, took)
	}
	if ran := fl.runTime(p, Answered); ran > 0 {
		p.upload.limitPace(fl.Expected.inputBytes, float64(took-p.RTT/2)-ran)
	}
	h.probes.shouldRepeat = fl.Expected.isProbe && took < h.probes.chosenNodeP90 && !h.probes.wasRepeated
	if took > fl.overdueTimeout {
		h.hardInputs.observeSlowCall(fl)
		h.hardInputs.lateAnswerTime = max(took, (took+h.hardInputs.lateAnswerTime)/2)
		// The node is slow, but the answer shows how slow.
		h.longestUnanswered = min(h.longestUnanswered, took/unansweredTimeFactor)
		return
	}
	h.hardInputs.observeTimelyAnswer()
	if fl.Expected.isProbe {
		h.observeProbeAnswer(fl.fn.findRunTimeStats(p), took <= fl.Expected.Total.P90())
	}
	h.probes.resetBackoffIfStable(now)
	if h.unansweredRate -= h.unansweredRate / unansweredRateWindow; h.unansweredRate <= maxUnansweredRate {
		h.longestUnanswered = 0
	}
}

// overdueCalls returns the number of overdue calls among the oldest unanswered calls, and the longest time for which a
// call with an input of the given size is known to go unanswered.
func (h *peerHealth) overdueCalls(now time.Duration, bytes int64) (calls int, bound time.Duration) {
	if !h.hasQueueDrained(now) {
		bound = scaleToInput(h.longestUnanswered, h.unansweredBytes, bytes)
	}
	for e, k := h.pendingFlights.Front(), 0; e != nil && k < maxFlightsExamined; e, k = e.Next(), k+1 {
		if fl := e.Value.(*Flight); now-fl.Began > fl.overdueTimeout {
			calls++
			if calls+h.hardInputs.streak > h.hardInputs.tolerance() {
				bound = max(bound, scaleToInput(now-fl.Began, fl.Expected.inputBytes, bytes))
			}
		}
	}
	return calls, bound
}

// hasQueueDrained reports whether only queued calls have gone unanswered, and so long ago that their queue must be gone.
func (h *peerHealth) hasQueueDrained(now time.Duration) bool {
	onlyQueued := h.unansweredStreak == 0 && h.unansweredRate <= maxUnansweredRate
	return onlyQueued && now-h.lastOutcomeAt > max(minEvidenceTTL, h.longestUnanswered)
}

// scaleToInput returns the delay that a call with an input of the given size must expect, if a call with lateBytes of
// input has gone unanswered for that long.
func scaleToInput(delay time.Duration, lateBytes, bytes int64) time.Duration {
	if lateBytes <= SmallInputBytes || bytes >= lateBytes {
		return delay
	}
	return toDuration(float64(delay) * float64(bytes) / float64(lateBytes))
}

// addUnansweredPenalty raises the estimate for a node to the time that its unanswered calls imply.
func (h *peerHealth) addUnansweredPenalty(now time.Duration, a *Ask, e *costParts) {
	if _, bound := h.overdueCalls(now, a.In); bound > 0 {
		e.overdue = uncertainDist(max(0, unansweredTimeFactor*float64(bound)-e.total().Mean), unansweredStdDev)
	}
}

func (f *functionStats) healthIndex(slot int32) (int, bool) {
	return slices.BinarySearchFunc(f.peerHealths, slot, func(h *peerHealth, s int32) int { return cmp.Compare(h.slot, s) })
}

// findHealth returns the function's record of answered and unanswered calls on p, or nil.
func (f *functionStats) findHealth(p *peerStats) *peerHealth {
	if k, ok := f.healthIndex(p.slot); ok && f.peerHealths[k].generation == p.generation {
		return f.peerHealths[k]
	}
	return nil
}

// ensureHealth returns the function's record of answered and unanswered calls on p, and creates it if needed.
func (f *functionStats) ensureHealth(p *peerStats) *peerHealth {
	if h := f.findHealth(p); h != nil {
		return h
	}
	full := len(f.peerHealths) >= maxPeersPerFunction
	f.peerHealths = slices.DeleteFunc(f.peerHealths, func(h *peerHealth) bool { return h.slot == p.slot || full && h.callsInFlight == 0 })
	h := &peerHealth{slot: p.slot, generation: p.generation, lastEndAt: -1}
	k, _ := f.healthIndex(p.slot)
	f.peerHealths = slices.Insert(f.peerHealths, k, h)
	return h
}
