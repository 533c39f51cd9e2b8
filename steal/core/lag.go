package core

import "time"

// When the machines of a large cluster are short of CPU time, answers come late. A thief that reacts by asking other
// peers needs a handshake with each of them, which makes the answers later still. So a node measures how late its own
// steps come, and while they do, it waits longer for an answer, pauses after a failure, leaves no standing offers, and
// neither announces nor chases the few tasks that thieves have taken ahead.
const (
	// maxMembersIgnoringLag is the cluster size up to which a thief behaves as usual even if its own steps come late.
	// In such a cluster it is soon connected with all members.
	maxMembersIgnoringLag = 32
	// maxHarmlessLag is the delay of a step that a healthy machine may show.
	maxHarmlessLag = 30 * time.Millisecond
	// maxLag bounds one measurement of how late a step is, because a machine that wakes from sleep finds its step hours
	// late.
	maxLag = time.Second
	// lagHalfLife is the time in which the remembered delay of a late step halves.
	lagHalfLife = 2 * time.Second
	// lagsPerAnswer is about how often a dial, an offer and its answer wait for the CPU.
	lagsPerAnswer = 8
)

// A lagMeter remembers the longest recent delay of a step. The zero value is a healthy node.
type lagMeter struct{ peak, peakAt time.Duration }

// observe records a step that came late by the given time.
func (m *lagMeter) observe(now, late time.Duration) {
	if late = min(late, maxLag); late >= maxHarmlessLag && late > m.currentLag(now) {
		m.peak, m.peakAt = late, now
	}
}

// currentLag returns the longest recent delay of a step, reduced for its age, or zero if that is below maxHarmlessLag.
func (m *lagMeter) currentLag(now time.Duration) time.Duration {
	if lag := m.peak >> min(max(now-m.peakAt, 0)/lagHalfLife, 63); lag >= maxHarmlessLag {
		return lag
	}
	return 0
}

// lagAllowance returns how much longer than usual a peer's answer may take, judging by how late this node's own steps
// come. It is zero on a healthy node and in a small cluster.
func (c *peerSelector) lagAllowance() time.Duration {
	if len(c.cluster.members) <= maxMembersIgnoringLag {
		return 0
	}
	return lagsPerAnswer * c.lag.currentLag(c.now)
}

// advanceClock advances the clock and notices if the step comes late, because the process was frozen, suspended or
// starved. Its holders may have been sending heartbeats all the time, so the leases that it has granted are extended by
// the gap. The leases that it holds are not, because the clocks of its grantors went on.
func (c *Core) advanceClock(now time.Duration) {
	late := time.Duration(0)
	if c.nextTickAt != never {
		late = now - c.nextTickAt
	}
	c.lag.observe(now, late)
	if late > freezeThreshold/5 { // a few short gaps within one lease would use up the holders' margin like one long gap
		c.postponeDeadlines(late)
	}
	if late > freezeThreshold {
		c.stats.FrozenSteps++
		c.logf("frozen: lease deadlines of holders moved by %v", late.Round(time.Millisecond))
	}
	c.now = max(c.now, now)
	if c.nextTickAt < c.now {
		c.nextTickAt = c.now // the Tick is overdue; do not count the same delay again in the next step
	}
}
