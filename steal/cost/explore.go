package cost

import "math"

// This file decides when to try a peer with few samples. Until a function has run on a peer, its estimate rests on the
// peer's announced speed, and only a trial run can improve it. Each decision earns a little credit, and a trial costs
// the fraction by which it is expected to be slower than the choice that it displaces. Exploration therefore takes at
// most a fixed share (trialCreditPerChoice) of the total time, however many new peers there are, and costs nothing when a
// new peer looks best anyway. For exploring new peers and normalizing by input size, see ALTO, arXiv 1901.05205.

const (
	trialCreditPerChoice = 0.05 // credit for trial runs per decision, as a fraction of the chosen node's total time
	maxTrialCredit       = 1.0  // the most credit for trial runs on little-known peers that can be saved up
	minTrialPrice        = 0.1  // the least credit that a trial run costs, so that trials are not too frequent
	// maxTrialPeerSlowdown is a peer expected to be more than this many times slower than the chosen node gets no trial
	// run.
	maxTrialPeerSlowdown     = 3.0
	minSamplesToSkipTrial    = 2.0  // a peer with fewer samples than this may get a trial run
	retrialVarianceThreshold = 0.25 // a peer may get a trial run again above this relative variance of its mean run time
	optimismStdDevs          = 1.5  // standard deviations below the mean for the optimistic estimate; see optimisticMean

	trialPeersPerChoice = 64 // the number of peers that one choice examines for a trial run
)

// nextTrialPeerRange returns the range of Model.peers that this choice searches for peers with few samples, which is empty
// if there is no credit for a trial run. The window advances with each choice, so the cost of the search does not grow
// with the number of peers.
func (s *peerSearch) nextTrialPeerRange() (from, to int32) {
	if s.fn.trialCredit < minTrialPrice || s.rule != safelyInTime {
		return 0, 0
	}
	if from = s.fn.trialCursor; from >= int32(len(s.model.peers)) {
		from = 0
	}
	s.fn.trialCursor = from + trialPeersPerChoice
	return from, s.fn.trialCursor
}

func (f *functionStats) earnTrialCredit() {
	f.trialCredit = min(f.trialCredit+trialCreditPerChoice, maxTrialCredit)
}

// needsTrialRun reports whether so little is known about a function on a peer that a trial run would improve the estimate.
func needsTrialRun(t *runTimeStats, run Dist) bool {
	return t == nil || t.samples < minSamplesToSkipTrial || run.Doubt > retrialVarianceThreshold*run.Mean*run.Mean
}

// hasUnansweredCalls reports whether p has not answered an earlier call, or fails its calls. Such a peer gets no trial run, but it may get
// a call that tests whether it has recovered (a probe).
func (f *functionStats) hasUnansweredCalls(p *peerStats) bool {
	h := f.findHealth(p)
	return h != nil && (h.callsInFlight > 0 || h.longestUnanswered > 0 || h.failures.blamesNode())
}

// optimisticMean returns an optimistic estimate of the mean, given its uncertainty.
func (d Dist) optimisticMean() float64 { return d.Mean - optimismStdDevs*math.Sqrt(d.Doubt) }

// tryStartTrial reports whether the most promising peer with few samples should get a trial run in place of chosen. If
// so, it charges the price of the trial.
func (s *peerSearch) tryStartTrial(chosen *Estimate) bool {
	if s.trialCandidate.slot < 0 || s.trialCandidate.slot == chosen.slot {
		return false
	}
	best, worst := chosen.cost().Mean, s.trialCandidate.cost().Mean
	if s.trialOptimisticTime >= best || worst > maxTrialPeerSlowdown*best {
		return false
	}
	price := max(minTrialPrice, (worst-best)/best)
	if price > s.fn.trialCredit {
		return false
	}
	s.fn.trialCredit -= price
	s.fn.trial = trial{s.trialCandidate.slot, s.model.peers[s.trialCandidate.slot].generation, chosen.Run.Mean + chosen.energy.Mean, price}
	return true
}

// A trial is a call in progress that was sent to a little-known peer in order to measure it.
type trial struct {
	slot             int32 // the peer's index in Model.peers, or −1 if there is no trial
	generation       uint32
	displacedRunTime float64 // the run time and the price of energy on the node that would have been chosen, in nanoseconds
	price            float64
}

// finishTrial completes the trial run on p, if any, and charges the cost in excess of its price. The credit may become
// negative.
func (f *functionStats) finishTrial(p *peerStats, ran float64) {
	t := &f.trial
	if t.slot != p.slot || t.generation != p.generation {
		return
	}
	if more := ran/max(t.displacedRunTime, 1) - 1 - t.price; more > 0 {
		f.trialCredit = max(f.trialCredit-more, -maxTrialDebt)
	}
	t.slot = -1
}

// maxTrialDebt limits how far the credit for trial runs on little-known peers may fall below zero, and thus how long
// one expensive trial can block further trials.
const maxTrialDebt = 5.0
