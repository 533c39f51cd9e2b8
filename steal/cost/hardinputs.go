package cost

import (
	"math"
	"time"
)

// This file keeps the hard inputs of a few calls from counting against the node that happened to get them.

// hardInputStats tells calls that are slow because of their inputs from a node that has become slow. The former are
// followed by timely answers.
type hardInputStats struct {
	lateAnswerTime time.Duration // about the longest time after which a recent overdue call was still answered
	streak         int           // the number of overdue and timed-out calls since the last timely answer
	rate           float64       // discounted share of the timely answers that ended a short streak
}

const (
	hardInputWindow  = 60.0 // calls over which the share of hard inputs is averaged
	maxHardInputRate = 0.2  // the share of overdue calls that is still put down to their inputs
	hardInputStdDevs = 3.5  // standard deviations above which a single run time is put down to its input
	// falseAlarmRate is the accepted probability that hard inputs alone make a streak that counts against a node.
	falseAlarmRate = 0.005
)

// tolerance returns the longest streak of slow calls that hard inputs explain.
func (s *hardInputStats) tolerance() int {
	if s.rate <= 1/hardInputWindow { // a single slow call is no pattern
		return 0
	}
	return min(int(math.Log(falseAlarmRate)/math.Log(s.rate)), maxFlightsExamined-1)
}

// explainsStreak reports whether the latest slow call is put down to its input. Any share of the calls may miss a tight
// deadline, but a node on which many calls take far longer than the rest is unreliable.
func (s *hardInputStats) explainsStreak(wasOverdue bool) bool {
	return 0 < s.streak && s.streak <= s.tolerance() && (!wasOverdue || s.rate <= maxHardInputRate)
}

func (s *hardInputStats) observeSlowCall(fl *Flight) {
	if fl.Expected.Samples > 0 && !fl.Expected.isProbe {
		s.streak++
	}
}

func (s *hardInputStats) observeTimelyAnswer() {
	s.rate -= s.rate / hardInputWindow
	if s.streak > 0 && s.streak <= s.tolerance()+1 {
		s.rate += 1 / hardInputWindow
	}
	s.streak = 0
}

// longestPlausibleLogTime returns the limit for the next log run time in t, whose log input size is x. It does not apply to
// a second slow run in a row, which suggests that the node has changed.
func (f *functionStats) longestPlausibleLogTime(now time.Duration, t *runTimeStats, x float64) float64 {
	if t.samples < formerRunTimeWeight || t.outlierStreak > 0 {
		return math.Inf(1)
	}
	exponent, doubt := f.sizeExponent()
	dx := x - t.meanLogSize
	return t.meanLogTime + exponent*dx + hardInputStdDevs*math.Sqrt(t.variance()+t.varianceOfMean(now)+doubt*dx*dx)
}

// isBackupFutile reports whether an overdue call probably has a hard input, and a duplicate on the node of e would only
// block that node's last core for even longer.
func (r *Race) isBackupFutile(now time.Duration, e *Estimate) bool {
	h, first, p := r.First.health, &r.First.Expected, &r.model.peers[e.slot]
	if h == nil || h.hardInputs.tolerance() == 0 || first.forecast.wait() > 0 {
		return false
	}
	takesLastCore := p.backlog.calls+1 >= p.Cores
	return takesLastCore && e.Run.Mean >= first.Run.Mean && now-r.First.Began < h.hardInputs.lateAnswerTime
}
