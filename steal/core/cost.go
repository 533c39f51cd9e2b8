package core

import (
	"time"

	"github.com/filchsched/filch/steal/cost"
)

// This file estimates the cost of moving a task to a peer. It uses the formulas of package cost, as Decide does.

// placementEstimates returns the estimates behind the decision to grant a task. It records the full return time of the
// outcome, although the decision counts only the time to transfer its bytes.
func (s *grantBuilder) placementEstimates(src *taskSource) Choice {
	c, t := s.core, src.terms
	each, way, out := c.step.Estimator.MeanRunTime(t), c.linkEstimate(s.link.peer), c.step.Estimator.ResultBytes(t)
	return Choice{
		Level: c.step.Cluster.LevelOf(s.link.peer), Here: s.localQueueDelay, Queue: s.thiefQueueDelay(each), Transfer: way.To(int64(t.InBytes) + src.missingBytes), Task: each,
		Return: way.Back(out), Age: c.step.Now - s.offeredAt,
	}
}

// thiefQueueDelay estimates from the offer how long a granted task will wait for a core at the thief. A thief without a
// free core is prefetching, and is assumed to have one after half a task's run time.
func (s *grantBuilder) thiefQueueDelay(each time.Duration) time.Duration {
	if s.offer.Cores <= 0 {
		return cost.Ahead(each)
	}
	return 0
}

// transferDelay estimates the delay caused by moving a task to peer p: half a round trip for the grant, plus the time
// to transfer the task's arguments and result.
func (c *Core) transferDelay(p PeerID, t *Terms) time.Duration {
	way := c.linkEstimate(p)
	return way.To(int64(t.InBytes)) + way.Pace.Of(c.step.Estimator.ResultBytes(t))
}

// rttTo returns the round-trip time to a peer, as measured by heartbeats or else by gossip.
func (c *Core) rttTo(p PeerID) time.Duration {
	if u := c.findUplink(p); u != nil && u.RTT() > 0 {
		return u.RTT()
	}
	if m, _ := c.step.Cluster.Find(p); m.RTT > 0 {
		return m.RTT
	}
	return cost.RTTGuess
}

// tasksSoonerAtThief returns how many of the waiting tasks in src would start sooner at the thief. That is so while the
// last task in the local queue would wait longer than the transfer plus the wait at the thief. A thief without a free
// core is prefetching, and a task is assumed to wait half a run time on either node. This keeps two almost idle nodes
// from stealing the same tasks back and forth forever.
//
// A thief with a free core always gets a task that has waited for two round trips, toleratedLocalWait and the transfer
// time of its files. If no local core is free, a task that a running function has spawned is granted at once.
func (s *grantBuilder) tasksSoonerAtThief(src *taskSource, each time.Duration) uint64 {
	c := s.core
	if c.machine.Cores() == 0 {
		return 1<<64 - 1
	}
	since := src.waitingSince
	if src.job != nil {
		since = src.job.tasksLastAddedAt
	}
	if at := since + each; src.filesElsewhere && c.step.Now < at {
		c.step.ServeOffersAt(at)
		return 0
	}
	files := c.transferRate(s.link.peer).Of(src.missingBytes)
	there := c.transferDelay(s.link.peer, src.terms) + files + s.thiefQueueDelay(each)
	// wait is the time that moving would save the last queued task, plus its own run time, summed over all cores.
	wait := s.ungrantedLocalWork + (each/2-there)*time.Duration(c.machine.Cores())
	if n := (wait - 1) / max(each, files); wait > 0 && n > 0 { // files of several tasks are transferred sequentially
		return uint64(n)
	}
	if s.offer.Cores <= 0 {
		return 0
	}
	if src.terms.Child && c.machine.FreeCores() == 0 {
		// The spawned task has already waited in the engine, and its parent is waiting for it.
		return uint64(s.offer.Cores)
	}
	if at := since + 2*c.rttTo(s.link.peer) + toleratedLocalWait + files; c.step.Now < at {
		c.step.ServeOffersAt(at)
		return 0
	}
	return uint64(s.offer.Cores)
}

// toleratedLocalWait is how long, beyond two round trips, a task may wait while another node has a free core.
const toleratedLocalWait = 50 * time.Millisecond

// recordTransfer records a transfer that the driver has measured.
func (c *Core) recordTransfer(ev Moved) {
	if d := c.findDownlink(ev.Peer); d != nil {
		d.transferRate.Learn(ev.Bytes, ev.Took)
	} else if u := c.findUplink(ev.Peer); u != nil {
		u.transferRate.Learn(ev.Bytes, ev.Took)
	}
}

// transferRate returns the measured transfer rate to or from a peer.
func (c *Core) transferRate(p PeerID) cost.Pace {
	if d := c.findDownlink(p); d != nil && d.transferRate.Known() {
		return d.transferRate
	}
	if u := c.findUplink(p); u != nil && u.transferRate.Known() {
		return u.transferRate
	}
	return cost.Pace{}
}

// Bandwidth returns the expected transfer rate to or from a peer, in bytes per second.
func (c *Core) Bandwidth(p PeerID) int64 {
	if each := c.transferRate(p).Of(1 << 20); each > 0 {
		return int64(time.Second) << 20 / int64(each)
	}
	return 1 << 62 // too fast to measure
}

// linkEstimate returns the estimated latency and bandwidth of the link to a peer.
func (c *Core) linkEstimate(p PeerID) cost.Way {
	return cost.Way{RTT: c.rttTo(p), Pace: c.transferRate(p)}
}

// Ways calls yield for each active channel, with the link's estimates and, for a holder, the functions in its last
// offer. It lets callers base their own placement decisions on the same measurements.
func (c *Core) Ways(yield func(p PeerID, w cost.Way, functions []uint32)) {
	for u := range c.grantors {
		yield(u.peer, c.linkEstimate(u.peer), nil)
	}
	for d := range c.holders {
		yield(d.peer, c.linkEstimate(d.peer), d.lastOffer.Functions)
	}
}
