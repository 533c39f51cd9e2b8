package core

import (
	"time"

	"github.com/filchsched/filch/steal/cost"
)

// This file estimates the cost of moving a task to a peer. It uses the formulas of package cost, as Decide does.

// choice returns the estimates behind the decision to grant a task. It records the full return time of the outcome,
// although the decision counts only the time to transfer its bytes.
func (s *share) choice(src *source) Choice {
	c, t := s.c, src.terms
	each, way, out := c.est.of(t), c.wayTo(s.d.peer), c.est.outBytes(t)
	return Choice{
		Level: c.near.level(s.d.peer), Here: s.here, Queue: s.queue(each), Transfer: way.To(int64(t.InBytes) + src.lacks), Task: each,
		Return: way.Back(out), Age: c.now - s.came,
	}
}

// queue estimates from the offer how long a granted task will wait for a core at the thief. A thief without a free core
// is prefetching, and is assumed to have one after half a task's run time.
func (s *share) queue(each time.Duration) time.Duration {
	if s.o.Cores <= 0 {
		return cost.Ahead(each)
	}
	return 0
}

// transfer estimates the delay caused by moving a task to peer p: half a round trip for the grant, plus the time to
// transfer the task's arguments and result.
func (c *Core) transfer(p PeerID, t *Terms) time.Duration {
	way := c.wayTo(p)
	return way.To(int64(t.InBytes)) + way.Pace.Of(c.est.outBytes(t))
}

// rtt returns the round-trip time to a peer, as measured by heartbeats or else by gossip.
func (c *Core) rtt(p PeerID) time.Duration {
	if u := c.ups[p]; u != nil && u.rtt > 0 {
		return u.rtt
	}
	if m, _ := c.near.find(p); m.RTT > 0 {
		return m.RTT
	}
	return cost.RTTGuess
}

// measure records a heartbeat's round-trip time. A lower value takes effect at once. A higher value is smoothed,
// because the peer may just have been busy.
func (u *uplink) measure(rtt time.Duration) {
	if u.rtt == 0 || rtt < u.rtt {
		u.rtt = max(rtt, 1)
		return
	}
	u.rtt += (rtt - u.rtt) / estimateWeight
}

// sooner returns how many of a source's tasks would start sooner at the thief. That is so while the last task in the
// local queue would wait longer than the transfer plus the wait at the thief. A thief without a free core is
// prefetching, and a task is assumed to wait half a run time on either node. This keeps two almost idle nodes from
// stealing the same tasks back and forth forever.
//
// A thief with a free core always gets a task that has waited for two round trips, waitSlack and the transfer time of
// its files. It gets a child at once if no local core is free.
func (s *share) sooner(src *source, each time.Duration) uint64 {
	c := s.c
	if c.cores == 0 {
		return 1<<64 - 1
	}
	since := src.since
	if src.job != nil {
		since = src.job.grew
	}
	if at := since + each; src.near && c.now < at {
		c.serveAgain(at)
		return 0
	}
	files := c.paceTo(s.d.peer).Of(src.lacks)
	there := c.transfer(s.d.peer, src.terms) + files + s.queue(each)
	// wait is the time that moving would save the last queued task, plus its own run time, summed over all cores.
	wait := s.stays + (each/2-there)*time.Duration(c.cores)
	if n := (wait - 1) / max(each, files); wait > 0 && n > 0 { // files of several tasks are transferred sequentially
		return uint64(n)
	}
	if s.o.Cores <= 0 {
		return 0
	}
	if src.terms.Child && c.free() == 0 {
		return uint64(s.o.Cores) // the child has already waited in the engine, and its parent is waiting for it
	}
	if at := since + 2*c.rtt(s.d.peer) + waitSlack + files; c.now < at {
		c.serveAgain(at)
		return 0
	}
	return uint64(s.o.Cores)
}

// waitSlack is how long, beyond two round trips, a task may wait while another node has a free core.
const waitSlack = 50 * time.Millisecond

// moved records a transfer that the driver has measured.
func (c *Core) moved(ev Moved) {
	if d := c.downs[ev.Peer]; d != nil {
		d.pace.Learn(ev.Bytes, ev.Took)
	} else if u := c.ups[ev.Peer]; u != nil {
		u.pace.Learn(ev.Bytes, ev.Took)
	}
}

// paceTo returns the measured transfer rate to or from a peer.
func (c *Core) paceTo(p PeerID) cost.Pace {
	if d := c.downs[p]; d != nil && d.pace.Known() {
		return d.pace
	}
	if u := c.ups[p]; u != nil && u.pace.Known() {
		return u.pace
	}
	return cost.Pace{}
}

// Bandwidth returns the expected transfer rate to or from a peer, in bytes per second.
func (c *Core) Bandwidth(p PeerID) int64 {
	if each := c.paceTo(p).Of(1 << 20); each > 0 {
		return int64(time.Second) << 20 / int64(each)
	}
	return 1 << 62 // too fast to measure
}

// wayTo returns the estimated latency and bandwidth of the link to a peer.
func (c *Core) wayTo(p PeerID) cost.Way { return cost.Way{RTT: c.rtt(p), Pace: c.paceTo(p)} }

// Ways calls yield for each active channel, with the link's estimates and, for a holder, the functions in its last
// offer. It lets callers base their own placement decisions on the same measurements.
func (c *Core) Ways(yield func(p PeerID, w cost.Way, functions []uint32)) {
	for _, u := range c.upOrder {
		yield(u.peer, c.wayTo(u.peer), nil)
	}
	for _, d := range c.downList {
		yield(d.peer, c.wayTo(d.peer), d.last.Functions)
	}
}
