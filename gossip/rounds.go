package gossip

import (
	"context"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
)

// memberlist has messages to gossip for about a second after a change, and then none for hours. So this package runs
// the rounds of gossip in place of memberlist's timer. Rounds start when a message about a member is sent or received,
// when Serf reports a change, and when an outgoing packet contained queued messages. They stop after a round that had
// nothing to send.

// roundFanout is how many members get a packet in each round of gossip.
const roundFanout = 3

// wakeGossip wakes gossipLoop and recheckLoop. It does not block, and may be called with any lock held.
func (c *Cluster) wakeGossip() {
	for _, sleeper := range []chan struct{}{c.wakeRounds, c.wakeSuspectCheck} {
		select {
		case sleeper <- struct{}{}:
		default:
		}
	}
}

// gossipLoop runs rounds of gossip whenever memberlist has messages queued, until ctx is done.
func (c *Cluster) gossipLoop(ctx context.Context) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		select {
		case <-c.wakeRounds:
		case <-ctx.Done():
			return
		}
		// The first round waits briefly, so that messages that arrive together are sent together.
		for wait := c.roundInterval / 2; ; wait = c.roundInterval + c.roundDelay() {
			timer.Reset(wait)
			select {
			case due := <-timer.C:
				c.lag.TimerFired(time.Now(), due)
			case <-ctx.Done():
				return
			}
			if !c.gossipRound(ctx) {
				break
			}
		}
	}
}

// maxRoundDelay limits how much an overloaded node delays a round of gossip, so that a change still reaches all members
// within some seconds.
const maxRoundDelay = time.Second

// roundDelay returns how much later than usual the next round of gossip begins. An overloaded node sends fewer packets,
// unless it is leaving or the refutation of a suspicion may be waiting.
func (c *Cluster) roundDelay() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stateMachine.Leaving() || time.Since(c.lastSuspicionAt) < suspicionTimeout(len(c.liveness)) {
		return 0
	}
	return min(c.lag.Patience(time.Now()), maxRoundDelay)
}

// gossipRound sends queued messages to a few random members. It reports whether another round is needed, either because
// there were messages or because this node is leaving and Serf is waiting for that to be sent.
func (c *Cluster) gossipRound(ctx context.Context) (more bool) {
	c.mu.Lock()
	some, leaving := c.stateMachine.Some(roundFanout, gossipToFailedDuration), c.stateMachine.Leaving()
	hasWards := len(c.stateMachine.Wards()) > 0
	c.counts.rounds++
	c.mu.Unlock()
	// Serf waits until its messages have been sent, even if all other members have left. Wards get them in passing.
	if len(some) == 0 && (leaving || hasWards) {
		some = []core.ID{core.ID(c.id)}
	}
	for _, id := range some {
		if !c.queueDrawer.Draw(ctx, peer.ID(id)) {
			return leaving
		}
		more = true
	}
	return more || leaving
}
