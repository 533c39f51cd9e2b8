package cost

import "time"

// This file decides whether a function moves to another node. It stays where it last ran, initially on this node,
// unless another node is probably better by a sufficient margin. A move has costs that no estimate includes (caches,
// connections, attention), and noise must not flip the decision.

const (
	minGainToLeave        = 0.2  // gain required to leave this node, as a fraction of the total time
	wellSampledCount      = 10   // samples that both nodes need before minGainToLeaveSampled replaces minGainToLeave
	minGainToLeaveSampled = 0.1  // the gain required to leave this node once the samples include the unmodelled costs
	minRTTsGainedToLeave  = 2    // a gain that is only a guess must also exceed this many round trips
	minGainToMove         = 0.03 // gain required to move between peers or back to this node
	minConfidenceToLeave  = 0.8  // the required probability that a peer is faster, to leave this node
	// minConfidenceToMove is the required probability that a node is faster, for moves that do not leave this node.
	minConfidenceToMove  = 0.6
	stickyRunsAfterMove  = 3    // number of runs after a move during which minGainSoonAfterMove replaces minGainToMove
	minGainSoonAfterMove = 0.07 // gain required to move again soon after a move
)

// A placement is the node where a function ran last, and for how many runs.
type placement struct {
	peerSlot           int32 // the node's index in Model.peers, or −1 before the first choice
	generation         uint32
	consecutiveChoices int // how many times in a row the node was chosen
}

// currentSlot returns the index in Model.peers of the node where the function ran last, or −1 if another member has
// that index now.
func (s *placement) currentSlot(m *Model) int32 {
	if s.peerSlot >= 0 && m.peers[s.peerSlot].generation != s.generation {
		s.peerSlot = -1
	}
	return s.peerSlot
}

func (s *placement) recordChoice(p *peerStats) {
	if s.peerSlot == p.slot && s.generation == p.generation {
		s.consecutiveChoices++
		return
	}
	*s = placement{p.slot, p.generation, 1}
}

// choiceFromResult makes a Choice from the result of the search.
func (s *peerSearch) choiceFromResult() Choice {
	c := Choice{Why: Nowhere, Candidates: s.candidateCount}
	if p := s.model.selfSlot; p >= 0 {
		c.Here = s.localEstimate
		if s.localEstimate.slot < 0 {
			c.Here = s.profile.estimate(s.now, s.ask, &s.model.peers[p], s.fn.findRunTimeStats(&s.model.peers[p]))
			c.Here.Rejected = s.ask.rejectionReason(&s.model.peers[p], nil)
		}
	}
	if s.best.slot < 0 {
		return c
	}
	chosen, why := s.decideStayOrMove()
	if !s.profile.isRace { // a Race tests other nodes with duplicates
		if trial, ok := s.tryStartTrial(chosen); ok {
			chosen, why = &trial, Explores
		} else if probe, ok := s.tryStartProbe(chosen, false); ok {
			chosen, why = &probe, Probes
		}
	}
	s.fn.earnTrialCredit()
	if why != Explores && why != Probes {
		s.fn.lastPlacement.recordChoice(&s.model.peers[chosen.slot])
	}
	switch {
	case why == Probes || why == Explores:
	case s.rule == anyTime && s.tryTestAdvice(chosen):
		why, chosen.testsRefusal = Probes, true
	case s.rule == anyTime:
		why = TooLate
	case s.rule == possiblyInTime:
		why = Hurries
	case why == Best && s.ask.Energy > 0 && s.knowsFasterThan(chosen):
		why = Saves
	}
	c.Why, c.Chosen, c.Peer, c.Local = why, *chosen, chosen.Peer, chosen.slot == s.model.selfSlot
	c.compareWithBestOther(s)
	return c
}

// knowsFasterThan reports whether the runner-up or this node would finish before the chosen candidate. The cost of energy
// can rank this node below any number of slower peers.
func (s *peerSearch) knowsFasterThan(chosen *Estimate) bool {
	isFaster := func(e *Estimate) bool { return e.slot >= 0 && e.Total.p90() < chosen.Total.p90() }
	return isFaster(&s.runnerUp) || isFaster(&s.localEstimate)
}

// compareWithBestOther sets Other, Confidence and Margin by comparing the chosen node with the best other candidate.
func (c *Choice) compareWithBestOther(s *peerSearch) {
	other := &s.best
	if other.slot == c.Chosen.slot {
		other = &s.runnerUp
	}
	c.Confidence = 1
	if other.slot < 0 {
		return
	}
	c.Other = *other
	c.Confidence = c.Chosen.cost().Sooner(other.cost())
	c.Margin = time.Duration(min(max(other.score-c.Chosen.score, -1e18), 1e18))
}

// decideStayOrMove decides whether the function stays on its current node or moves to the best candidate, and returns that
// node's estimate and the reason.
func (s *peerSearch) decideStayOrMove() (*Estimate, Why) {
	from := &s.lastNodeEstimate
	if s.fn.lastPlacement.peerSlot < 0 || from.slot < 0 {
		from = &s.localEstimate
	}
	switch {
	case s.runnerUp.slot < 0:
		return &s.best, Only
	case from.slot < 0 || from.slot == s.best.slot || s.rule == possiblyInTime:
		return &s.best, Best
	}
	gain, need, sure := from.score-s.best.score, minGainToMove*from.score, minConfidenceToMove
	leaving := from.slot == s.model.selfSlot
	staying := !leaving && s.fn.lastPlacement.consecutiveChoices < stickyRunsAfterMove
	switch {
	case leaving:
		share := minGainToLeave
		if min(from.Samples, s.best.Samples) >= wellSampledCount {
			share = minGainToLeaveSampled
		}
		need, sure = share*from.score, minConfidenceToLeave
		if s.best.Samples == 0 {
			need = max(need, float64(minRTTsGainedToLeave*s.best.RTT))
		}
	case staying:
		need = minGainSoonAfterMove * from.score
	}
	switch {
	case gain <= need && staying:
		return from, Stays
	case gain <= need:
		return from, TooLittle
	case s.best.cost().Sooner(from.cost()) < sure:
		return from, TooUnsure
	}
	return &s.best, Best
}
