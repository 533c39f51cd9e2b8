package core

import "time"

// When the machines of a large cluster are short of CPU time, answers come late. A thief that reacts by asking other
// peers needs a handshake with each of them, which makes the answers later still. So a node measures how late its own
// steps come, and while they do, it waits longer for an answer, pauses after a failure, leaves no standing offers, and
// neither announces nor chases the few tasks that thieves have taken ahead.
const (
	// maxMembersIgnoringStepDelay is the cluster size up to which a thief behaves as usual even if its own steps come late.
	// In such a cluster it is soon connected with all members.
	maxMembersIgnoringStepDelay = 32
	// maxHarmlessStepDelay is the delay of a step that a healthy machine may show.
	maxHarmlessStepDelay = 30 * time.Millisecond
	// maxStepDelaySample bounds one measurement of how late a step is, because a machine that wakes from sleep finds its step hours
	// late.
	maxStepDelaySample = time.Second
	// stepDelayHalfLife is the time in which the remembered delay of a late step halves.
	stepDelayHalfLife = 2 * time.Second
	// stepDelaysPerAnswer is about how often a dial, an offer and its answer wait for the CPU.
	stepDelaysPerAnswer = 8
)

// A stepDelayMeter remembers the longest recent delay of a step. The zero value is a healthy node.
type stepDelayMeter struct{ peak, peakAt time.Duration }

// observe records a step that came late by the given time.
func (m *stepDelayMeter) observe(now, late time.Duration) {
	if late = min(late, maxStepDelaySample); late >= maxHarmlessStepDelay && late > m.recentPeakDelay(now) {
		m.peak, m.peakAt = late, now
	}
}

// recentPeakDelay returns the longest recent delay of a step, reduced for its age, or zero if that is below maxHarmlessStepDelay.
func (m *stepDelayMeter) recentPeakDelay(now time.Duration) time.Duration {
	if lag := m.peak >> min(max(now-m.peakAt, 0)/stepDelayHalfLife, 63); lag >= maxHarmlessStepDelay {
		return lag
	}
	return 0
}

// extraAnswerTimeout returns how much longer than usual a peer's answer may take, judging by how late this node's own steps
// come. It is zero on a healthy node and in a small cluster.
func (c *peerSelector) extraAnswerTimeout() time.Duration {
	if len(c.cluster.members) <= maxMembersIgnoringStepDelay {
		return 0
	}
	return stepDelaysPerAnswer * c.stepDelay.recentPeakDelay(c.now)
}

// advanceClock advances the clock and notices if the step comes late, because the process was frozen, suspended or
// starved. Its holders may have been sending heartbeats all the time, so the leases that it has granted are extended by
// the gap. The leases that it holds are not, because the clocks of its grantors went on.
func (c *Core) advanceClock(now time.Duration) {
	late := time.Duration(0)
	if c.nextTickAt != never {
		late = now - c.nextTickAt
	}
	c.stepDelay.observe(now, late)
	if late > processStallThreshold/5 { // a few short gaps within one lease would use up the holders' margin like one long gap
		c.postponeDeadlines(late)
	}
	if late > processStallThreshold {
		c.stats.FrozenSteps++
		c.logf("frozen: lease deadlines of holders moved by %v", late.Round(time.Millisecond))
	}
	c.now = max(c.now, now)
	if c.nextTickAt < c.now {
		c.nextTickAt = c.now // the Tick is overdue; do not count the same delay again in the next step
	}
}
