package cost

import "time"

// This file decides whether a function moves to another node. It stays where it last ran, initially on this node,
// unless another node is probably better by a sufficient margin. A move has costs that no estimate includes (caches,
// connections, attention), and noise must not flip the decision.

const (
	leaveShare = 0.2  // gain required to leave this node, as a fraction of the total time
	leaveCount = 10   // samples that both nodes need before leaveKnown replaces leaveShare
	leaveKnown = 0.1  // lower than leaveShare, because the samples now include the unmodelled costs
	leaveRTTs  = 2    // the gain of leaving must also exceed this many round trips
	moveShare  = 0.03 // gain required to move between peers or back to this node
	likely     = 0.8  // confidence required to leave this node
	moveLikely = 0.6  // confidence required for any other move
	stayRuns   = 3    // number of runs after a move during which stayShare replaces moveShare
	stayShare  = 0.07 // gain required to move again soon after a move
)

// A stay is the node where a function ran last, and for how many runs.
type stay struct {
	peer int32 // slot, or −1 before the first choice
	born uint32
	runs int // consecutive decisions for it
}

// slot returns the peer's slot, or −1 if another member has it now.
func (s *stay) slot(m *Model) int32 {
	if s.peer >= 0 && m.peers[s.peer].born != s.born {
		s.peer = -1
	}
	return s.peer
}

func (s *stay) at(p *peer) {
	if s.peer == p.slot && s.born == p.born {
		s.runs++
		return
	}
	*s = stay{p.slot, p.born, 1}
}

// settle makes a Choice from the result of the search.
func (s *search) settle() Choice {
	c := Choice{Why: Nowhere, Candidates: s.count}
	if p := s.m.self; p >= 0 {
		c.Here = s.here
		if s.here.slot < 0 {
			c.Here = s.view.estimate(s.now, s.a, &s.m.peers[p], s.f.find(&s.m.peers[p]))
			c.Here.Rejected = s.a.rejects(&s.m.peers[p], nil)
		}
	}
	if s.best.slot < 0 {
		return c
	}
	chosen, why := s.move()
	if !s.late && s.tries(chosen) {
		chosen, why = &s.try, Explores
	}
	var probe Estimate
	if why != Explores && !s.duplicates {
		var due bool
		if probe, due = s.probe(chosen, false); due {
			chosen, why = &probe, Probes
		}
	}
	s.f.earn()
	if why != Explores && why != Probes {
		s.f.stay.at(&s.m.peers[chosen.slot])
	}
	if s.late && why != Probes {
		why = Hurries
	}
	c.Why, c.Chosen, c.Peer, c.Local = why, *chosen, chosen.Peer, chosen.slot == s.m.self
	c.compare(s)
	return c
}

// compare sets Other, Confidence and Margin by comparing the chosen node with the best other candidate.
func (c *Choice) compare(s *search) {
	other := &s.best
	if other.slot == c.Chosen.slot {
		other = &s.second
	}
	c.Confidence = 1
	if other.slot < 0 {
		return
	}
	c.Other = *other
	c.Confidence = c.Chosen.Total.Sooner(other.Total)
	c.Margin = time.Duration(min(max(other.score-c.Chosen.score, -1e18), 1e18))
}

// move decides whether the function stays on its current node or moves to the best candidate, and returns that node's
// estimate and the reason.
func (s *search) move() (*Estimate, Why) {
	from := &s.stays
	if s.f.stay.peer < 0 || from.slot < 0 {
		from = &s.here
	}
	switch {
	case s.second.slot < 0:
		return &s.best, Only
	case from.slot < 0 || from.slot == s.best.slot:
		return &s.best, Best
	}
	gain, need, sure := from.score-s.best.score, moveShare*from.score, moveLikely
	leaving := from.slot == s.m.self
	staying := !leaving && s.f.stay.runs < stayRuns
	switch {
	case leaving:
		share := leaveShare
		if min(from.Samples, s.best.Samples) >= leaveCount {
			share = leaveKnown
		}
		need, sure = max(share*from.score, float64(leaveRTTs*s.best.RTT)), likely
	case staying:
		need = stayShare * from.score
	}
	switch {
	case gain <= need && staying:
		return from, Stays
	case gain <= need:
		return from, TooLittle
	case s.best.Total.Sooner(from.Total) < sure:
		return from, TooUnsure
	}
	return &s.best, Best
}
