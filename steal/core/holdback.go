package core

import "time"

// This file bounds the time for which finishtime.go holds tasks back from an idle node. A forecast rests on offers that
// may be out of date, and on running tasks that may never end. The bounds therefore use only the clock and the run times
// of finished tasks.

const (
	// maxHoldBack is how long a job's tasks wait for faster cores while none of its tasks ends. It is long, because the
	// tasks have then proved to be long, and would take several times as long on a slow node.
	maxHoldBack = 10 * time.Minute
	// maxHoldBackForOthers replaces maxHoldBack while no task of the job is running. The faster cores are then running
	// other jobs, whose tasks need not resemble this job's.
	maxHoldBackForOthers = 10 * time.Second
)

// A holdBack is a period in which a job's tasks were denied to an idle node, and none of them has ended.
type holdBack struct {
	hasBegun       bool
	since          time.Duration
	committedCount uint64 // the job's committedCount during the period
}

// mayHoldBack records that the tasks are about to be denied to an idle node, and reports whether they may wait any
// longer. They may always wait for as long as that node would need for a task like the finished ones.
func (f *forecast) mayHoldBack(idle PeerID) bool {
	c, j := f.core, f.job
	since, limit := f.waitingSince, maxHoldBack
	if j != nil {
		if !j.holdBack.hasBegun || j.holdBack.committedCount != j.CommittedCount() {
			j.holdBack = holdBack{hasBegun: true, since: c.step.Now, committedCount: j.CommittedCount()}
		}
		since = j.holdBack.since
		if j.Outstanding() == 0 {
			limit = maxHoldBackForOthers
		}
	}
	size, ok := j.measuredSize()
	if !ok {
		size = c.usualSize(f.terms)
	}
	runTime := size.seconds / c.speedOf(j, f.terms.Name, idle).Factor()
	return (c.step.Now - since).Seconds() < max(limit.Seconds(), runTime)
}

// isOutdated reports whether a peer probably has a free core although its standing offer says that it has none. A peer
// makes such an offer only when a core is about to become free, and release f44c5131 does not always renew it then.
func (c *Core) isOutdated(d *downlink, offer *Offer) bool {
	if offer == nil || !offer.Standing || offer.Cores != 0 || len(d.offers) == 0 {
		return false
	}
	return c.step.Now >= d.offers[0].receivedAt+maxIdleWait && c.coresWithoutGrants(d) > 0
}
