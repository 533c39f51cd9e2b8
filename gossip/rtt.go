package gossip

import (
	"context"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/exec/again"
	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/transport"
)

// The distance of a member comes from the best of these sources: the answers to memberlist's
// probes, of which each member gets one within as many seconds as there are members; until then, the connection by
// which a newcomer joined; and Serf's network coordinates, for members that never answered
// a probe of this node.

const (
	// measureInterval is how often the network coordinates are read.
	measureInterval = 10 * time.Second
	// maxCoordinateError is the error (relative, 1 at first) below which a coordinate counts.
	maxCoordinateError = 0.5
	// rttWindow is how many of the last round trips to a member count. The shortest of
	// them is the result: longer ones are mostly due to a busy machine.
	rttWindow = 4
)

// rttSamples are the last round trips to one member. They are under Cluster.mu.
type rttSamples struct {
	samples      [rttWindow]time.Duration
	next         int
	lastReported time.Duration // the last value given to the machine
}

// add stores a measured round trip, and returns the new result, if it differs from the last one by
// more than an eighth.
func (t *rttSamples) add(rtt time.Duration) (time.Duration, bool) {
	t.samples[t.next] = rtt
	t.next = (t.next + 1) % rttWindow
	shortest := rtt
	for _, x := range t.samples {
		if x > 0 {
			shortest = min(shortest, x)
		}
	}
	return t.reportIfChanged(shortest)
}

func (t *rttSamples) reportIfChanged(rtt time.Duration) (time.Duration, bool) {
	if rtt <= 0 || (rtt-t.lastReported).Abs() <= t.lastReported/8 {
		return 0, false
	}
	t.lastReported = rtt
	return rtt, true
}

// recordProbeRTT is called by the transport for each answered probe.
func (c *Cluster) recordProbeRTT(id peer.ID, rtt time.Duration) {
	c.mu.Lock()
	if c.liveness[id.String()] == nil {
		c.mu.Unlock()
		return // no longer a member
	}
	t := c.rttByPeer[id]
	if t == nil {
		t = &rttSamples{}
		c.rttByPeer[id] = t
	}
	// A clock that stands still, as in a simulation, measures zero.
	told, news := t.add(max(rtt, time.Nanosecond))
	c.mu.Unlock()
	if news {
		c.step(core.Measured{ID: core.ID(id), RTT: told})
	}
}

// reportConnectionRTT gives the machine the round trip of the connection with a newcomer.
func (c *Cluster) reportConnectionRTT(id peer.ID) {
	n, ok := c.cfg.Network.(transport.RoundTrips)
	if !ok || id == c.id {
		return
	}
	c.mu.Lock()
	_, known := c.rttByPeer[id]
	c.mu.Unlock()
	if rtt := n.RTT(id); rtt > 0 && !known {
		c.step(core.Measured{ID: core.ID(id), RTT: rtt})
	}
}

// coordinateLoop gives the machine the network coordinates' distances of members that were
// not measured.
func (c *Cluster) coordinateLoop(ctx context.Context) {
	concluded := make(map[peer.ID]*rttSamples)
	for range again.Every(ctx, measureInterval) {
		c.reportCoordinateRTTs(concluded)
	}
}

// reportCoordinateRTTs reports the distances of coordinates that have changed by more than an eighth.
func (c *Cluster) reportCoordinateRTTs(concluded map[peer.ID]*rttSamples) {
	c.mu.Lock()
	unmeasured := make(map[peer.ID]string)
	for name, v := range c.liveness {
		if c.rttByPeer[v.id] == nil && v.id != c.id {
			unmeasured[v.id] = name
		}
	}
	c.mu.Unlock()
	for id := range concluded {
		if _, ok := unmeasured[id]; !ok {
			delete(concluded, id)
		}
	}
	if len(unmeasured) == 0 {
		return
	}
	own, err := c.serf.GetCoordinate()
	if err != nil || own.Error > maxCoordinateError {
		return
	}
	for id, name := range unmeasured {
		theirs, ok := c.serf.GetCachedCoordinate(name)
		if !ok || theirs.Error > maxCoordinateError {
			continue
		}
		if concluded[id] == nil {
			concluded[id] = &rttSamples{}
		}
		if rtt, news := concluded[id].reportIfChanged(own.DistanceTo(theirs)); news {
			c.step(core.Measured{ID: core.ID(id), RTT: rtt})
		}
	}
}
