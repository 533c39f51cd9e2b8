package gossip

import (
	"strconv"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/transport"
)

// Serf's Join broadcasts an intent to join, which every member repeats a dozen times. Its only use is to override an
// earlier intent to leave. So a node sends none at its first start, and none while Serf's Lamport clock shows that no
// member remembers any intent. That is the case when a whole rack has restarted, where the intents of all nodes would
// otherwise make up most of the gossip.

// A restarted node looks at the clock again after firstIntentCheck and then at doubling intervals, because it may at
// first meet only other restarted nodes. Member lists agree long before the interval reaches lastIntentCheck.
const (
	firstIntentCheck = time.Second
	lastIntentCheck  = time.Minute
)

// joinThrough exchanges the member list with a peer. After the first success of a restarted node, it also overrides the
// node's earlier intent to leave.
func (c *Cluster) joinThrough(id peer.ID) error {
	through := []string{transport.JoinAddress(id)}
	c.mu.Lock()
	leaving := c.stateMachine.Leaving()
	c.mu.Unlock()
	if leaving {
		_, err := c.serf.Join(through, true) // unlike memberlist, Serf refuses to join after Leave
		return err
	}
	if _, err := c.serf.Memberlist().Join(through); err != nil {
		return err
	}
	c.mu.Lock()
	own, _ := c.stateMachine.Own()
	returned := own.Incarnation > 1 && !c.hasJoined
	c.hasJoined = true
	c.mu.Unlock()
	if returned && !c.sendIntentIfNeeded(id) {
		c.spawn(func() { c.sendIntentLater(id) })
	}
	return nil
}

// sendIntentIfNeeded joins through a peer with an intent, if some member remembers an earlier one. It reports whether
// the intent was broadcast.
func (c *Cluster) sendIntentIfNeeded(through peer.ID) bool {
	// The clock starts at 1, and only intents advance it. Serf reveals it nowhere but in its statistics.
	if clock, err := strconv.ParseUint(c.serf.Stats()["member_time"], 10, 64); err == nil && clock <= 1 {
		return false
	}
	_, err := c.serf.Join([]string{transport.JoinAddress(through)}, true)
	return err == nil
}

// sendIntentLater repeats sendIntentIfNeeded until it succeeds, lastIntentCheck is reached, or the node stops.
//
// The clock travels only in exchanges of member lists. A node that has learned of the older members by gossip takes part
// in no such exchange, because its list is already complete. So it starts one before its last look at the clock, with
// another member than the first peer, whose clock it has seen.
func (c *Cluster) sendIntentLater(first peer.ID) {
	for pause := firstIntentCheck; pause < lastIntentCheck; pause *= 2 {
		select {
		case <-time.After(pause):
		case <-c.ctx.Done():
			return
		}
		if id, ok := c.reachableMemberExcept(first); ok && 2*pause >= lastIntentCheck {
			c.serf.Memberlist().Join([]string{transport.JoinAddress(id)}) // after a failure, the clock is merely unchanged
		}
		if id, ok := c.reachableMemberExcept(c.id); ok && c.sendIntentIfNeeded(id) {
			return
		}
	}
}
