package cost

import "time"

// This file prices energy. Everything that compares nodes uses Estimate.cost, which is the total time plus that price:
// the choice, trial runs, probes and duplicates. A deadline comes before the price.

// RadioShare is the power of sending and receiving, as a share of the power of a busy core.
const RadioShare = 0.3

// energyCost returns the price of the energy that this machine spends if the task runs on p, as a time.
func (a *Ask) energyCost(p *peerStats, e *costParts) Dist {
	switch {
	case a.Energy <= 0:
		return Dist{}
	case p.Self:
		return e.run.Add(e.coldStart).times(a.Energy)
	}
	return e.upload.Add(e.transferBack).times(a.Energy * RadioShare)
}

// cost returns the total time plus the price of energy.
func (e *Estimate) cost() Dist { return e.Total.Add(e.energy) }

// safeTime returns the time within which a node has to be expected to answer before it is chosen for its cost, in
// nanoseconds. That is usually the 90th percentile. But the price of energy would fill a peer's queue to that limit,
// and one call in ten would be late, so the 99.5th percentile applies then.
func (a *Ask) safeTime(p *peerStats, total Dist) float64 {
	p90 := total.p90()
	if a.Energy <= 0 || p.Self {
		return p90
	}
	return p90 * p90 / max(float64(total.P50()), 1)
}

// localBackupDelay returns how long a call on a peer waits before it is repeated on this node. It waits until the lost
// time equals the price of the local run, unless that run would then miss the deadline.
func (r *Race) localBackupDelay() time.Duration {
	here := &r.Choice.Here
	if r.ask.Energy <= 0 || r.Choice.Local {
		return 0
	}
	delay := toDuration(here.energy.Mean)
	switch {
	case r.ask.Deadline <= 0:
		return delay
	case here.Samples == 0:
		return 0 // it is not known how late a local run may start
	}
	latestStart := r.ask.Deadline - toDuration(here.Run.p90()*overdueP90Factor) - overdueSlack
	return min(delay, max(latestStart, r.Choice.Chosen.Total.P90()))
}

// ProbeGrace returns how long Probe should continue after the call has its result. A node that saves energy may be slower
// than the chosen node, so it could never show that it has recovered if its probe were cancelled at once. A
// trial continues too, because it would otherwise yield a sample only if it wins.
func (r *Race) ProbeGrace() time.Duration {
	if r.Probe == nil || r.ask.Energy <= 0 && r.ProbeWhy != Explores {
		return 0
	}
	return r.Probe.overdueTimeout
}
