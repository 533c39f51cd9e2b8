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

const (
	patienceP90s  = 1.5                   // a call is overdue after at least this multiple of its 90th percentile
	patienceSlack = 10 * time.Millisecond // added for scheduling delays, which would make every short call overdue
	boundFactor   = 2                     // a call that has gone unanswered for some time is expected to take twice as long
	boundSpread   = 0.3                   // standard deviation of that expectation, as a fraction of it
	missMemory    = 20.0                  // calls over which the share of unanswered calls is averaged
	missLimit     = 0.1                   // share of unanswered calls above which overtaken calls count too
	flightWindow  = 4                     // oldest flights that an estimate examines, which bounds its cost
)

// healthy returns the total time without Overdue. Calls are judged by this time, because a node must not earn more
// patience by being late.
func (e *Estimate) healthy() Dist {
	return e.Queue.Add(e.Transfer).Add(e.Cold).Add(e.Run).Add(e.Back)
}

// patience returns the time after which a call with this estimate is overdue. That is at least the 99.5th percentile.
func (e *Estimate) patience() time.Duration {
	total := e.healthy()
	p90 := total.p90()
	return duration(p90*max(patienceP90s, p90/max(float64(total.P50()), 1)) + float64(patienceSlack))
}

// A Flight is a call that has been sent to a node. Model.Begin creates it, and Model.End ends it.
type Flight struct {
	Expected Estimate
	Began    time.Duration

	patience time.Duration
	ended    bool
	born     uint32 // generation of the node's slot
	f        *function
	health   *health       // nil if the node is no longer a member
	element  *list.Element // in health.waiting
}

// An Ending says how a Flight ended.
type Ending uint8

// The ways in which a Flight can end.
const (
	Answered  Ending = iota // the node returned a result
	TimedOut                // the call's deadline passed
	Abandoned               // the call failed, was cancelled, or ran on another node
)

// A health records how reliably one node answers the calls of one function.
type health struct {
	peer int32  // slot
	born uint32 // generation of the slot

	flying   int           // flights that have not ended
	waiting  list.List     // those of them that have not been overtaken, oldest first
	answered time.Duration // when the most recently sent of the answered calls began
	landed   time.Duration // when the last flight ended
	bound    time.Duration // longest time for which a call went unanswered; 0 once the node answers again
	missed   float64       // discounted share of the calls that went unanswered
	probing  probing
}

// Begin records that a call of the named function was sent to the node that e describes. The call counts towards the
// node's queue, and against the node when it is overdue, until it is passed to End.
func (m *Model) Begin(now time.Duration, name string, e *Estimate) *Flight {
	fl := &Flight{Expected: *e, Began: now, patience: e.patience(), f: m.function(name)}
	p := m.peer(e.Peer)
	if p == nil {
		return fl
	}
	h := fl.f.healthOf(p)
	p.flying++
	h.flying++
	h.probing.postpone(now, fl.f)
	fl.born, fl.health, fl.element = p.born, h, h.waiting.PushBack(fl)
	return fl
}

// End records how a flight ended. Calls after the first have no effect.
func (m *Model) End(now time.Duration, fl *Flight, how Ending) {
	h, again := fl.health, fl.ended
	if fl.ended = true; again || h == nil {
		return
	}
	h.flying--
	h.waiting.Remove(fl.element)
	h.landed = now
	if p := &m.peers[h.peer]; p.born == fl.born {
		p.flying--
		h.observe(now, p, fl, how)
	}
}

// observe learns from the end of a call on p.
func (h *health) observe(now time.Duration, p *peer, fl *Flight, how Ending) {
	took := now - fl.Began
	h.probing.postpone(now, fl.f)
	switch {
	case how == Answered:
		h.answer(now, p, fl)
	case took > fl.patience, how == TimedOut && took > fl.Expected.healthy().P50():
		h.missed += (1 - h.missed) / missMemory
		if overtaken := fl.Began < h.answered; !overtaken || h.missed > missLimit {
			h.bound = max(h.bound, took)
		}
	}
}

// answer learns from a call that p has answered.
func (h *health) answer(now time.Duration, p *peer, fl *Flight) {
	h.answered = max(h.answered, fl.Began)
	for e := h.waiting.Front(); e != nil && e.Value.(*Flight).Began < h.answered; e = h.waiting.Front() {
		h.waiting.Remove(e)
	}
	took := now - fl.Began
	h.probing.repeat = fl.Expected.probe && took < h.probing.rival && !h.probing.repeated
	if took > fl.patience {
		h.bound = min(h.bound, took/boundFactor) // the node is slow, but now it is known how slow
		return
	}
	if fl.Expected.probe {
		h.passProbe(fl.f.find(p), took <= fl.Expected.Total.P90())
	}
	h.probing.forgive(now)
	if h.missed -= h.missed / missMemory; h.missed <= missLimit {
		h.bound = 0
	}
}

// overdue returns the number of overdue calls among the oldest flights, and the longest time for which a call is known
// to have gone unanswered.
func (h *health) overdue(now time.Duration) (calls int, bound time.Duration) {
	bound = h.bound
	for e, k := h.waiting.Front(), 0; e != nil && k < flightWindow; e, k = e.Next(), k+1 {
		if fl := e.Value.(*Flight); now-fl.Began > fl.patience {
			calls, bound = calls+1, max(bound, now-fl.Began)
		}
	}
	return calls, bound
}

// correct raises an estimate for p to what the unanswered calls imply.
func (h *health) correct(now time.Duration, p *peer, e *parts) {
	// If the flights explain most of the queue, the queue is known better than any announcement shows it.
	cores := float64(max(1, p.Cores))
	if wait := (float64(h.flying) - cores + 0.5) * e.run.Mean / cores; wait > (1-saidSpread)*e.queue.Mean {
		e.queue = about(max(wait, e.queue.Mean), saidSpread)
	}
	if _, bound := h.overdue(now); bound > 0 {
		e.overdue = about(max(0, boundFactor*float64(bound)-e.total().Mean), boundSpread)
	}
}

func (f *function) healthAt(slot int32) (int, bool) {
	return slices.BinarySearchFunc(f.healths, slot, func(h *health, s int32) int { return cmp.Compare(h.peer, s) })
}

// findHealth returns the function's health record for p, or nil.
func (f *function) findHealth(p *peer) *health {
	if k, ok := f.healthAt(p.slot); ok && f.healths[k].born == p.born {
		return f.healths[k]
	}
	return nil
}

// healthOf returns the function's health record for p, and creates it if needed.
func (f *function) healthOf(p *peer) *health {
	if h := f.findHealth(p); h != nil {
		return h
	}
	full := len(f.healths) >= maxTracks
	f.healths = slices.DeleteFunc(f.healths, func(h *health) bool { return h.peer == p.slot || full && h.flying == 0 })
	h := &health{peer: p.slot, born: p.born, landed: -1}
	k, _ := f.healthAt(p.slot)
	f.healths = slices.Insert(f.healths, k, h)
	return h
}
