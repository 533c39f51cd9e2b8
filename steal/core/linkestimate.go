package core

import (
	"time"

	"github.com/filchsched/filch/steal/cost"
)

// This file estimates the latency and bandwidth of the links to peers.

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
