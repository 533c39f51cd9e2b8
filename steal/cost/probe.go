package cost

import (
	"math"
	"time"
)

// This file decides when to probe a node that was given up. A node that has stopped answering or has become slow gets
// no more calls, so no sample would ever show that it has recovered. It is therefore sent a single call at growing
// intervals, provided that it would be the best choice if it were as fast as it used to be. If the probe is answered in
// that time, the node gets its former estimate back at once.
//
// The intervals do not shrink when a probe succeeds, but only after the node has been reliable for a while. A node that
// flaps is thus used less and less often.
//
// A probe is a duplicate of another call if the caller allows that (see Race). Otherwise a caller has to wait for the
// probe and may lose its call, so these probes are also limited to a small and shrinking share of the choices.

const (
	probeFirst   = time.Second      // interval before the first probe; it doubles with each level
	probeLongest = 8 * time.Second  // longest interval, which bounds how long a recovery goes unnoticed
	probeUnknown = 24 * time.Second // the same for a node that has never answered, and may simply be slow
	probeChoices = 8                // choices before the first probe that is not a duplicate; it doubles with each level
	slowChoices  = 128              // minimum of that number for a node that does answer, where less is to be gained
	maxLevel     = 5
	probeCalm    = time.Minute // time after the last probe at which an answer resets the level
	probeWindow  = 8           // nodes that one choice examines, which bounds its cost
	slowdown     = 0.4         // logarithm of the factor (1.5) by which a node must have slowed down to be probed
	formerCount  = 3.0         // samples that a node's former run time is worth
)

// A probing is the schedule of the probes of one function on one node.
type probing struct {
	level   int
	last    time.Duration // when the last probe was sent
	since   time.Duration // when a call to the node last began or ended
	choices uint64        // function.choices at that time

	rival    time.Duration // 90th percentile of the node that was chosen instead at the last probe
	repeat   bool          // the last probe beat that time, so the next probe follows after the shortest interval
	repeated bool          // the last probe was such a repetition, which is not repeated again
}

// send records that a probe is sent.
func (s *probing) send(now time.Duration, f *function, chosen *Estimate) {
	s.level, s.last, s.rival = min(s.level+1, maxLevel), now, chosen.Total.P90()
	s.repeat, s.repeated = false, s.repeat
	s.postpone(now, f)
}

// postpone restarts the interval until the next probe.
func (s *probing) postpone(now time.Duration, f *function) { s.since, s.choices = now, f.choices }

// forgive resets the level if the node has needed no probe for a while.
func (s *probing) forgive(now time.Duration) {
	if now-s.last > probeCalm {
		s.level = 0
	}
}

// slower reports whether calls on the node take clearly longer than they used to. t may be nil.
func (t *track) slower() bool { return t != nil && (t.runsSlower() || t.toll.mean > 0) }

// runsSlower reports whether the 90th percentile of the run time has clearly risen. A few slow runs can raise it through
// the variance alone.
func (t *track) runsSlower() bool {
	return t.slowed+z90*max(0, math.Sqrt(t.variance())-spread) > slowdown
}

// former returns the track as it was before the node slowed down.
func (t *track) former() track {
	was := *t
	if t.runsSlower() {
		was.y, was.slowed, was.n, was.v, was.side = t.y-t.slowed, 0, formerCount, 0, 0
		was.mid = math.Exp(was.y)
	}
	was.toll = toll{}
	return was
}

// passProbe learns from a probe that was answered before it was overdue. t is the node's track, or nil, and fast
// reports whether the probe took no longer than calls used to take.
func (h *health) passProbe(t *track, fast bool) {
	if fast && t != nil {
		*t = t.former()
	}
	if !t.slower() && h.missed <= 1/missMemory {
		h.probing.level = max(h.probing.level-1, 0) // a single straggler is not flapping
	}
	h.missed = 0
	h.probing.repeat = h.probing.repeat && t.slower()
}

// probe returns the former estimate of a node that is due for a probe, and records that the probe is sent. chosen is the
// node that the call would otherwise go to.
func (s *search) probe(chosen *Estimate, duplicate bool) (Estimate, bool) {
	f := s.f
	for range min(probeWindow, len(f.healths)) {
		f.nextProbe = (f.nextProbe + 1) % len(f.healths)
		h := f.healths[f.nextProbe]
		p := &s.m.peers[h.peer]
		if p.born != h.born || p.slot == chosen.slot || !s.probeDue(h, f.find(p), duplicate) {
			continue
		}
		if e, ok := s.promising(h, p, chosen); ok {
			h.probing.send(s.now, f, chosen)
			f.probed = f.choices
			return e, true
		}
	}
	return Estimate{}, false
}

// probeDue reports whether a node was given up and has not been heard of for long enough. t is its track, or nil.
func (s *search) probeDue(h *health, t *track, duplicate bool) bool {
	overdue, bound := h.overdue(s.now)
	level := h.probing.level
	if h.probing.repeat {
		level = 0
	}
	since, choices, need := h.probing.since, h.probing.choices, uint64(probeChoices)<<level
	if bound == 0 {
		if !t.slower() {
			return false
		}
		// Tasks that the node steals measure it as well as a probe does.
		since, choices, need = max(since, t.last), max(choices, t.choices), max(need, slowChoices)
	}
	longest := probeLongest
	if t == nil {
		longest = probeUnknown
	}
	if s.now-since < min(probeFirst<<level, longest) {
		return false
	}
	// While several callers are still waiting for the node, their calls serve as probes.
	return duplicate || overdue < 2 && s.f.choices-max(choices, s.f.probed) >= need
}

// promising returns the estimate that p would have if it had recovered, and reports whether p may run the task and might
// then be better than chosen.
func (s *search) promising(h *health, p *peer, chosen *Estimate) (Estimate, bool) {
	t := s.f.find(p)
	if s.a.rejects(p, t) != "" {
		return Estimate{}, false
	}
	if t != nil {
		former := t.former()
		t = &former
	}
	parts := s.view.measured(s.now, s.a, p, t)
	e := parts.estimate(s.now, p, t)
	e.probe, e.score = true, e.Total.p90()+s.a.price(p, &e)
	hope := e.Total.hope()
	if _, bound := h.overdue(s.now); bound == 0 {
		hope = e.Total.Mean / (1 - leaveShare)
	}
	return e, hope+s.a.price(p, &e) < chosen.Total.Mean+s.a.price(&s.m.peers[chosen.slot], chosen)
}
