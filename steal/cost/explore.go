package cost

import "math"

// This file decides when to try a peer with few samples. Until a function has run on a peer, its estimate rests on the
// peer's announced speed, and only a trial run can improve it. Each decision earns a little credit, and a trial costs
// the fraction by which it is expected to be slower than the choice that it displaces. Exploration therefore takes at
// most a fixed share (earned) of the total time, however many new peers there are, and costs nothing when a new peer
// looks best anyway. For exploring new peers and normalizing by input size, see ALTO, arXiv 1901.05205.

const (
	earned    = 0.05 // credit per decision, as a fraction of the chosen node's total time
	maxCredit = 1.0  // the most credit that can be saved up
	trialCost = 0.1  // minimum price of a trial, so that trials are not too frequent
	tooFar    = 3.0  // a peer expected to be slower than the choice by more than this factor gets no trial
	unknown   = 2.0  // a peer with fewer samples than this is a newcomer
	doubtful  = 0.25 // above this relative variance of its mean, a peer is a newcomer again
	hopeful   = 1.5  // standard deviations below the mean for the optimistic estimate; see hope

	trialWindow = 64 // peers that one choice searches for newcomers
)

// window returns the range of slots that this choice searches for newcomers, which is empty if there is no credit for a
// trial. The window advances with each choice, so the cost of the search does not grow with the number of peers.
func (s *search) window() (from, to int32) {
	if s.f.credit < trialCost || s.late {
		return 0, 0
	}
	if from = s.f.looked; from >= int32(len(s.m.peers)) {
		from = 0
	}
	s.f.looked = from + trialWindow
	return from, s.f.looked
}

func (f *function) earn() { f.credit = min(f.credit+earned, maxCredit) }

// newcomer reports whether a trial would improve the estimate.
func newcomer(t *track, run Dist) bool {
	return t == nil || t.n < unknown || run.Doubt > doubtful*run.Mean*run.Mean
}

// awaits reports whether p has not answered an earlier call. Such a peer gets no trial, but it may get a probe.
func (f *function) awaits(p *peer) bool {
	h := f.findHealth(p)
	return h != nil && (h.flying > 0 || h.bound > 0)
}

// hope returns an optimistic estimate of the mean, given its uncertainty.
func (d Dist) hope() float64 { return d.Mean - hopeful*math.Sqrt(d.Doubt) }

// tries reports whether the most promising newcomer should replace chosen. If so, it charges the price of the trial.
func (s *search) tries(chosen *Estimate) bool {
	if s.try.slot < 0 || s.try.slot == chosen.slot {
		return false
	}
	best, worst := chosen.Total.Mean, s.try.Total.Mean
	if s.hope >= best || worst > tooFar*best {
		return false
	}
	price := max(trialCost, (worst-best)/best)
	if price > s.f.credit {
		return false
	}
	s.f.credit -= price
	s.f.trial = trial{s.try.slot, s.m.peers[s.try.slot].born, chosen.Run.Mean, price}
	return true
}

// A trial is an exploratory run in progress.
type trial struct {
	peer  int32 // slot, or −1 if there is no trial
	born  uint32
	base  float64 // expected run time of the displaced choice, in nanoseconds
	price float64
}

// tried completes the trial on p, if any, and charges the cost in excess of its price. The credit may become negative.
func (f *function) tried(p *peer, ran float64) {
	t := &f.trial
	if t.peer != p.slot || t.born != p.born {
		return
	}
	if more := ran/max(t.base, 1) - 1 - t.price; more > 0 {
		f.credit = max(f.credit-more, -maxDebt)
	}
	t.peer = -1
}

// maxDebt limits how long one expensive trial can block further trials.
const maxDebt = 5.0
