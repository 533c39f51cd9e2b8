package core

import (
	"cmp"
	"time"

	"github.com/filchsched/filch/steal/cost"
	"github.com/filchsched/filch/steal/internal/plan"
	"github.com/filchsched/filch/steal/internal/traffic"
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

// handleFetched passes the measurement of a transfer to the home node that has planned it.
func (c *Core) handleFetched(ev Fetched) {
	if ev.Home == c.step.Config.ID {
		c.recordTransferTo(ev.Home, ev.Transfer)
	} else if u := c.findUplink(ev.Home); u != nil {
		u.ReportTransfer(ev.Transfer)
		if ev.Took >= prefetchMargin { // the home node tells from the times of the reports which transfers have shared a link
			u.BeatNow()
		}
	}
}

// recordTransferTo adds a transfer between any two members to the estimates of the links that it has crossed.
func (c *Core) recordTransferTo(receiver PeerID, t Transfer) {
	if c.step.Trust.Restricts(t.From) { // it could send slowly, to keep other jobs off a link
		return
	}
	from, to := c.linkNamesOf(t.From), c.linkNamesOf(receiver)
	tier := plan.TierBetween(from, to)
	c.bytes.tiers.Record(PeerID(from[tier]), from[tier], traffic.FromPeer, t.Bytes, t.Took, c.step.Now)
	c.bytes.tiers.Record(PeerID(to[tier]), to[tier], traffic.ToPeer, t.Bytes, t.Took, c.step.Now)
}

func (c *Core) linkNamesOf(p PeerID) [plan.Tiers]string {
	m, _ := c.step.Cluster.Find(p)
	home, _ := c.step.Cluster.Find(c.step.Config.ID)
	return plan.LinkNames(&m, &home)
}

// siteOf describes a member's place in the network. links holds the links of the other sites by name, and gets the new ones.
func (c *Core) siteOf(m *Member, links map[string]*plan.Link) plan.Site {
	site := plan.Site{Peer: m.Peer}
	if m.Peer != c.step.Config.ID {
		site.RTT = cmp.Or(m.RTT, c.rttTo(m.Peer))
	}
	for tier, name := range c.linkNamesOf(m.Peer) {
		if links[name] == nil {
			links[name] = &plan.Link{Name: name, ResultsEndAt: c.graphs.resultsEndAt[name]}
			if measured := c.bytes.tiers.LinkTo(PeerID(name)); measured != nil && !measured.IsOutdated(c.step.Now) {
				links[name].SecondsPerByte[plan.Outbound] = c.bytes.tiers.Seconds(PeerID(name), traffic.FromPeer, 1)
				links[name].SecondsPerByte[plan.Inbound] = c.bytes.tiers.Seconds(PeerID(name), traffic.ToPeer, 1)
			}
		}
		if !m.IsClosed && !c.step.Trust.Restricts(m.Peer) {
			links[name].Cores += int64(m.Cores)
		}
		site.Links[tier] = links[name]
	}
	return site
}
