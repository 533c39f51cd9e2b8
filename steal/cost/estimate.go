package cost

import (
	"cmp"
	"slices"
	"time"
)

// An Estimate is the expected cost of one candidate.
type Estimate struct {
	Peer                             string
	Total                            Dist
	Queue, Transfer, Cold, Run, Back Dist
	Toll                             Dist // the part of Transfer that no known cost explains
	Overdue                          Dist // the part of Total that is added because the peer has left calls unanswered
	RTT                              time.Duration
	Age                              time.Duration // age of the peer's announced load; −1 if it has announced none
	Samples                          int           // samples of the function on this peer, discounted by age
	Rejected                         string        // why the peer is not a candidate; empty if it is one

	slot  int32
	probe bool    // the estimate assumes that the peer has recovered
	score float64 // ranks the candidates: the 90th percentile of Total plus the price of energy
}

// parts are the components of a total.
type parts struct {
	queue, to, cold, run, back Dist
	toll                       Dist // the part of to that no known cost explains
	overdue                    Dist // what unanswered calls add to the other parts
}

// parts estimates the components for one candidate.
func (v *view) parts(now time.Duration, a *Ask, p *peer, t *track) parts {
	e := v.measured(now, a, p, t)
	if h := v.f.findHealth(p); h != nil {
		h.correct(now, p, &e)
	}
	return e
}

// measured estimates the components without regard to unanswered calls.
func (v *view) measured(now time.Duration, a *Ask, p *peer, t *track) (e parts) {
	e.run = v.run(now, p, t)
	if (t == nil || t.n < 0.75) && v.cold > 0 {
		e.cold = about(e.run.Mean*v.cold, 0.5)
	}
	e.queue, e.to, e.back = p.queue(now, e.run.Mean), p.way(float64(a.In)), p.way(v.out)
	if t != nil {
		e.toll = t.toll.now(now)
		e.to = e.to.Add(e.toll)
	}
	return e
}

// total adds up the components, each once.
func (e *parts) total() Dist {
	return e.queue.Add(e.to).Add(e.cold).Add(e.run).Add(e.back).Add(e.overdue)
}

// estimate returns a candidate's Estimate with all fields but score.
func (v *view) estimate(now time.Duration, a *Ask, p *peer, t *track) Estimate {
	parts := v.parts(now, a, p, t)
	return parts.estimate(now, p, t)
}

// estimate returns the Estimate that consists of these parts.
func (e *parts) estimate(now time.Duration, p *peer, t *track) Estimate {
	all := Estimate{
		Peer: p.ID, Total: e.total(), Queue: e.queue, Transfer: e.to, Cold: e.cold, Run: e.run, Back: e.back, Toll: e.toll,
		Overdue: e.overdue, RTT: p.RTT, Age: -1, slot: p.slot,
	}
	if p.Load.Heard {
		all.Age = max(0, now-p.Load.At)
	}
	if t != nil {
		all.Samples = int(t.n + 0.5)
	}
	return all
}

// price returns the energy cost that is added to a candidate's score, in nanoseconds.
func (a *Ask) price(p *peer, e *Estimate) float64 {
	switch {
	case a.Energy <= 0:
		return 0
	case p.Self:
		return a.Energy * (e.Run.Mean + e.Cold.Mean)
	}
	return a.Energy * RadioShare * (e.Transfer.Mean + e.Back.Mean)
}

// Estimates returns the expected cost of every known member. Candidates come first, followed by the rejected members
// with their reasons; each group is sorted best first. If decided is not nil, it replaces the estimate for its peer,
// which would otherwise count the placed task itself as queued. Unlike Choose, Estimates records no choice, and it
// allocates a slice of all members.
func (m *Model) Estimates(now time.Duration, a *Ask, decided *Estimate) []Estimate {
	f := m.function(a.Function)
	v := f.see(now, a)
	list := make([]Estimate, 0, len(m.slots))
	for k := range m.peers {
		p := &m.peers[k]
		if p.ID == "" {
			continue
		}
		t := f.find(p)
		e := v.estimate(now, a, p, t)
		if decided != nil && decided.Peer == p.ID {
			e = *decided
		}
		p90 := e.Total.p90()
		e.score = p90 + a.price(p, &e)
		if e.Rejected = a.rejects(p, t); e.Rejected == "" && a.Deadline > 0 && p90 > float64(a.Deadline) {
			e.Rejected = RejectedDeadline
		}
		list = append(list, e)
	}
	slices.SortFunc(list, func(x, y Estimate) int {
		if out := cmp.Compare(boolToInt(x.Rejected != ""), boolToInt(y.Rejected != "")); out != 0 {
			return out
		}
		return cmp.Or(cmp.Compare(x.score, y.score), cmp.Compare(x.Peer, y.Peer))
	})
	return list
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
