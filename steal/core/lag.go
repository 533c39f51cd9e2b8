package core

import (
	"time"

	"github.com/filchsched/filch/internal/decay"
)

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

// stepDelayRule halves in whole steps, which are exact, so that a simulation replays alike on every processor.
var stepDelayRule = decay.Rule{Harmless: maxHarmlessStepDelay, HalfLife: stepDelayHalfLife, Step: stepDelayHalfLife}

// extraAnswerTimeout returns how much longer than usual a peer's answer may take, judging by how late this node's own steps
// come. It is zero on a healthy node and in a small cluster.
func (c *peerSelector) extraAnswerTimeout() time.Duration {
	if len(c.cluster.members) <= maxMembersIgnoringStepDelay {
		return 0
	}
	return stepDelaysPerAnswer * c.stepDelay.At(stepDelayRule, c.now)
}

// advanceClock advances the clock and notices if the step comes late, because the process was frozen, suspended or
// starved. Its holders may have been sending heartbeats all the time, so the leases that it has granted are extended by
// the gap. The leases that it holds are not, because the clocks of its grantors went on.
func (c *Core) advanceClock(now time.Duration) {
	late := time.Duration(0)
	if c.nextTickAt != never {
		late = now - c.nextTickAt
	}
	c.stepDelay.Observe(stepDelayRule, now, min(late, maxStepDelaySample))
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
