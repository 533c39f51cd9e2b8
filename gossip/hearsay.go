package gossip

import (
	"math/rand/v2"
	"time"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/transport"
)

// A node that is cut off suspects all members, and none of them hears of that. When it returns, it reports them as
// failed, and memberlist believes such a report at once. Until the refutation arrived, the whole cluster would refuse
// jobs for a healthy member, and fail the calls that wait for it.
//
// So a report counts only as a suspicion until the member has had time to refute it. An ordinary failure is not
// delayed, because its suspicion has been spreading for twice that time.
//
// A false report is still believed if it follows a suspicion whose refutation was lost. memberlist answers a suspicion
// only once, and its queue can drop a message, because it reuses the IDs of queued messages.

// refutationTime returns how long a suspicion must have been spreading before this node believes a report of a failure.
func refutationTime(members int) time.Duration { return suspicionTimeout(members) / 2 }

// timeLeftToRefute returns how much longer a member may refute a report of its failure. The result is not positive if
// the report need not wait.
func (v livenessTable) timeLeftToRefute(report transport.Passing, now time.Time) time.Duration {
	member := v[report.Node]
	switch {
	case member == nil || report.Incarnation < member.incarnation: // it has already departed, or refuted the report
		return 0
	case member.isSuspect && !member.gossipedAt.IsZero():
		return refutationTime(len(v)) - now.Sub(member.gossipedAt)
	}
	return refutationTime(len(v))
}

// disputeFailure is called by the transport for each received report of a failure. It returns true if the report must
// count as a suspicion for now, and then applies the report later. memberlist ignores it if it has been refuted by then.
func (c *Cluster) disputeFailure(report transport.Passing) bool {
	if !c.isRunning() || report.Node == c.id.String() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	wait := c.liveness.timeLeftToRefute(report, time.Now())
	if wait <= 0 || c.stateMachine.IsQuiet() { // a metered node hears no suspicions, and relies on its contact
		return false
	}
	member := c.liveness[report.Node]
	if report.Incarnation > member.disputedIncarnation {
		member.disputedIncarnation = report.Incarnation
		c.spawnLocked(func() { c.failUnlessRefuted(member, report.Incarnation, wait) })
	}
	return true
}

// failUnlessRefuted applies a report of a member's failure after the given time. Gossip can lose a refutation, so it
// asks the member directly about halfway, unless this node is overloaded or the member is metered. The moment is
// random, because the first node to get a refutation gossips it, and the remaining nodes then need not ask.
func (c *Cluster) failUnlessRefuted(member *memberLiveness, incarnation uint32, wait time.Duration) {
	ask, deadline := time.After(wait/4+rand.N(wait)/2), time.After(wait)
	for {
		select {
		case <-ask:
			c.mu.Lock()
			isStillSuspect := member.isSuspect && c.liveness[member.id.String()] == member
			isMetered := c.stateMachine.ContactOf(core.ID(member.id)) != ""
			c.mu.Unlock()
			if isStillSuspect && !isMetered && c.lag.Patience(time.Now()) == 0 {
				c.spawn(func() { c.exchangeState(member.id) })
			}
		case <-deadline:
			c.transport.DeclareFailed(member.id, incarnation)
			return
		case <-c.ctx.Done():
			return
		}
	}
}
