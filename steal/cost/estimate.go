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
	Overdue                          Dist // the part of Total that is added because the peer has left calls unanswered or failed them
	RTT                              time.Duration
	Age                              time.Duration // age of the peer's announced load; −1 if it has announced none
	Samples                          int           // samples of the function on this peer, discounted by age
	Rejected                         string        // why the peer is not a candidate; empty if it is one

	slot    int32
	isProbe bool    // the estimate assumes that a slow or silent peer has recovered
	score   float64 // ranks the candidates: the 90th percentile of Total plus the price of energy
	energy  Dist    // the price of energy

	inputBytes   int64
	forecast     forecast
	testsRefusal bool // the call is expected to be late, and is sent to test that
}

// costParts holds the components of a task's estimated total time on one node.
type costParts struct {
	queue, transfer, coldStart, run, transferBack Dist
	unexplainedDelay                              Dist // the part of the transfer time that no known cost explains
	upload                                        Dist // the part of the transfer time in which this node sends the input
	// overdue is the time that is added because the node has left calls unanswered or failed them.
	overdue Dist
}

// estimateParts estimates the components of the total time on one candidate.
func (v *taskProfile) estimateParts(now time.Duration, a *Ask, p *peerStats, t *runTimeStats) costParts {
	e := v.partsIgnoringUnanswered(now, a, p, t)
	if h := v.fn.findHealth(p); h != nil {
		// This node cannot be cut off from itself, so a few slow calls are more likely to have had hard inputs. A Race can
		// afford that assumption, because it repeats an overdue call elsewhere. Without a sample, it is more likely that
		// the guessed run time is wrong.
		isTrusted := v.isRace && p.Self && t != nil && h.unansweredStreak <= maxUnansweredStreak
		if !isTrusted {
			h.addUnansweredPenalty(now, a, &e)
		}
		h.failures.addPenalty(&e)
	}
	return e
}

// partsIgnoringUnanswered estimates the components of the total time without regard to unanswered calls.
func (v *taskProfile) partsIgnoringUnanswered(now time.Duration, a *Ask, p *peerStats, t *runTimeStats) (e costParts) {
	e.run = v.runTime(now, p, t)
	if (t == nil || t.samples < 0.75) && v.coldStartExtraFraction > 0 {
		e.coldStart = uncertainDist(e.run.Mean*v.coldStartExtraFraction, 0.5)
	}
	e.queue, e.upload, e.transferBack = p.queueWait(now, e.run.Mean), p.uploadTime(a.In), p.transferTime(v.resultBytes)
	e.transfer = e.upload.Add(uncertainDist(p.uploadWait(now, a.In), measuredUploadStdDev))
	if len(a.Stored) > 0 {
		e.transfer = e.transfer.Add(v.fetchTime(a, p))
	}
	if t != nil {
		e.unexplainedDelay = t.unexplainedDelay.decayedDist(now)
		e.transfer = e.transfer.Add(e.unexplainedDelay)
	}
	switch {
	case a.External:
		e.queue = Dist{} // the reported times include the service's own queue
	case v.isRace || p.backlog.calls > 0:
		e.queue = v.queueBehindOwnCalls(now, a, p, &e)
	}
	return e
}

// queueBehindOwnCalls estimates the wait for a core from this node's calls in flight, which are known better than any
// announcement shows them. e.queue is the wait according to the announcement.
func (v *taskProfile) queueBehindOwnCalls(now time.Duration, a *Ask, p *peerStats, e *costParts) Dist {
	f := v.forecast(now, a, p, e)
	wait := f.grantWait + f.coreWait
	if p.backlog.calls > 0 {
		wait += v.fn.findHealth(p).excessDelay(now, a, &f)
	}
	if v.isRace && p.isOwnLoad(p.Load) || wait > (1-announcedQueueError)*e.queue.Mean {
		return uncertainDist(wait, announcedQueueError)
	}
	if v.isRace && p.Self && p.Load.Queued > 0 {
		// The call shares the cores fairly with this node's other jobs, so it does not wait behind their queues. Peers
		// steal from those queues, and so are no less busy, whatever they have announced.
		return uncertainDist(min(e.queue.Mean, wait+e.run.Mean/2/float64(max(1, p.Cores))), announcedQueueError)
	}
	return e.queue
}

// newTaskProfile computes the taskProfile for a choice, including the parts that depend on the members.
func (m *Model) newTaskProfile(now time.Duration, f *functionStats, a *Ask) taskProfile {
	v := f.newTaskProfile(now, a)
	for id, bytes := range a.Stored {
		if p := m.findPeer(id); p != nil {
			if d := p.transferTime(float64(bytes)); d.Mean > v.localFetchTime.Mean {
				v.localFetchTime = d
			}
		}
	}
	return v
}

// fetchTime estimates how long p needs to fetch the inputs that other nodes store. The links between peers are unknown, so
// a peer is assumed to reach the others as fast as it reaches this node.
func (v *taskProfile) fetchTime(a *Ask, p *peerStats) Dist {
	if p.Self {
		return v.localFetchTime
	}
	if missing := v.inputBytes - a.In - a.Stored[p.ID]; missing > 0 {
		return p.transferTime(float64(missing))
	}
	return Dist{}
}

// total adds up the components, each once.
func (e *costParts) total() Dist {
	return e.queue.Add(e.transfer).Add(e.coldStart).Add(e.run).Add(e.transferBack).Add(e.overdue)
}

// estimate returns a candidate's Estimate.
func (v *taskProfile) estimate(now time.Duration, a *Ask, p *peerStats, t *runTimeStats) Estimate {
	parts := v.estimateParts(now, a, p, t)
	return v.toEstimate(now, a, p, t, &parts)
}

// toEstimate returns the Estimate that consists of the parts in e.
func (v *taskProfile) toEstimate(now time.Duration, a *Ask, p *peerStats, t *runTimeStats, e *costParts) Estimate {
	all := Estimate{
		Peer: p.ID, Total: e.total(), Queue: e.queue, Transfer: e.transfer, Cold: e.coldStart, Run: e.run, Back: e.transferBack, Toll: e.unexplainedDelay,
		Overdue: e.overdue, RTT: p.RTT, Age: -1, slot: p.slot,
		energy: a.energyCost(p, e), inputBytes: a.In, forecast: v.forecast(now, a, p, e),
	}
	all.score = all.Total.p90() + all.energy.Mean
	if p.Load.Heard {
		all.Age = max(0, now-p.Load.At)
	}
	if t != nil {
		all.Samples = int(t.samples + 0.5)
	}
	return all
}

// Estimates returns the expected cost of every known member. Candidates come first, followed by the rejected members
// with their reasons; each group is sorted best first. If decided is not nil, it replaces the estimate for its peer,
// which would otherwise count the placed task itself as queued. Unlike Choose, Estimates records no choice, and it
// allocates a slice of all members.
func (m *Model) Estimates(now time.Duration, a *Ask, decided *Estimate) []Estimate {
	f := m.ensureFunction(a.Function)
	v := m.newTaskProfile(now, f, a)
	list := make([]Estimate, 0, len(m.slotByID))
	for k := range m.peers {
		p := &m.peers[k]
		if p.ID == "" {
			continue
		}
		t := f.findRunTimeStats(p)
		e := v.estimate(now, a, p, t)
		if decided != nil && decided.Peer == p.ID {
			e = *decided
		}
		p90 := e.Total.p90()
		e.score = p90 + e.energy.Mean
		if e.Rejected = a.rejectionReason(p, t); e.Rejected == "" && a.Deadline > 0 && p90 > float64(a.Deadline) {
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
