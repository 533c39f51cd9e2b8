package core

import (
	"time"

	"github.com/filchsched/filch/internal/cause"
	"github.com/filchsched/filch/steal/internal/report"
)

// maxUnprotectedPreemptions is how many times a task can be stopped before it is protected.
const maxUnprotectedPreemptions = 2

// learnFromOutcome updates the home node's estimates from an outcome that a peer reports. It ignores outcomes of pieces
// that the peer no longer holds, because late and duplicate outcomes are biased towards slow tasks.
func (c *Core) learnFromOutcome(d *downlink, o *Outcome) {
	j := c.localJob(o.Job)
	if j == nil || o.Len() == 0 || o.Ran <= 0 || o.Host == c.step.Config.ID || o.NoneStarted() || !d.HoldsPiece(o.Piece) {
		return
	}
	c.step.Estimator.RecordRunTime(j.terms.Name, o.Ran, o.Len())
	bytes := int64(0)
	for _, v := range o.Values {
		bytes += int64(len(v))
	}
	c.step.Estimator.RecordResultSize(j.terms.Name, bytes, o.Len())
}

// learnRunTime records the run time of an outcome's tasks, unless they failed to start.
func (c *Core) learnRunTime(t *Terms, o *Outcome) {
	if !o.NoneStarted() {
		c.step.Estimator.RecordRunTime(t.Name, o.Ran, o.Len())
	}
}

// A preemptionLoss records how often a task was stopped and requeued, and how much run time it lost.
type preemptionLoss struct {
	count       uint8
	lostRunTime time.Duration
}

// recordPreemption records that a task of a local job was stopped and requeued after running for ran.
func (j *job) recordPreemption(p Piece, at PeerID, ran time.Duration, why cause.Cause) {
	j.preemptions.Update(p.Span, func(l preemptionLoss) preemptionLoss {
		return preemptionLoss{min(l.count+1, maxUnprotectedPreemptions), l.lostRunTime + max(0, ran)}
	})
	if at == j.Config.ID {
		j.LogEvent(report.Entry{Kind: report.Ended, Span: p.Span, Attempt: p.Attempt, Peer: at, Why: why.String()})
	}
}

// minRunBeforePreempt returns how long task i may run before it can be stopped and requeued again.
func (j *job) minRunBeforePreempt(i uint64) time.Duration {
	l, _ := j.preemptions.Get(i)
	if l.count < maxUnprotectedPreemptions {
		return 0
	}
	return l.lostRunTime
}

// samePreemptionsPrefix returns the longest prefix of s in which all tasks have lost the same run time to preemptions,
// or none.
func (j *job) samePreemptionsPrefix(s Span) Span {
	if all := j.preemptions.In(s); len(all) > 0 && all[0].Lo > s.Lo {
		s.Hi = all[0].Lo
	} else if len(all) > 0 {
		s.Hi = all[0].Hi
	}
	return s
}
