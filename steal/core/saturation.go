package core

import "time"

// This file handles a node whose workers are all busy with the children of fewer calls than it has cores. By its leases,
// such a node has free cores. But a further subtree would only wait in its engine, while other nodes may be idle.

const (
	// saturatedPause is how long such a node offers no cores after it has received a child, and starts no child that it has
	// exported. It must do both eventually, because other jobs may be entitled to its cores. A recursive search on nodes
	// with several cores needs the pause.
	saturatedPause = time.Second
	// lookAheadTime is how long a node that had run out of work keeps asking for one more child with a long argument. It
	// gets only an old child (minAgeForBusyThief). Large subtrees thus cross a slow link before a whole zone is idle.
	lookAheadTime = 200 * time.Millisecond
)

// recordReceived notes that a peer has granted tasks with the given terms.
func (t *childTraffic) recordReceived(now time.Duration, terms *Terms) {
	t.satedUntil, t.lookAheadUntil = 0, 0
	if !terms.Child {
		return
	}
	t.record(now, int64(terms.InBytes))
	t.satedUntil = now + saturatedPause
	if !t.isSaturated && t.haveLongArguments() {
		t.lookAheadUntil = now + lookAheadTime
	}
}

// isSated reports whether the subtrees that this node has just stolen keep all its workers busy.
func (t *childTraffic) isSated(now time.Duration) bool { return t.isSaturated && now < t.satedUntil }

// offeredCores returns the number of free cores that this node's offers state.
func (c *Core) offeredCores() int {
	if c.children.isSated(c.step.Now) {
		return 0
	}
	return c.machine.FreeCores()
}

// wakeWhileSated requests a Tick for when a sated node must change its offers.
func (c *Core) wakeWhileSated() {
	switch t := &c.children; {
	case !t.isSated(c.step.Now):
	case c.step.Now < t.lookAheadUntil:
		c.step.WakeAt(t.lookAheadUntil)
	default:
		c.step.WakeAt(t.satedUntil)
	}
}

// keepsForThieves reports whether a job's exported children stay queued although a core seems free, because no worker is.
// If they started, they would wait in the engine, where no thief could get them.
func (c *Core) keepsForThieves(j *job) bool {
	until := j.tasksLastAddedAt + saturatedPause
	if j.children == nil || !c.children.isSaturated || c.step.Now >= until {
		return false
	}
	c.step.WakeAt(until)
	return true
}

// releaseKeptChildren lets the children start for which keepsForThieves no longer holds.
func (c *Core) releaseKeptChildren() {
	for _, j := range c.childJobs {
		if j.children != nil && j.tenant != nil && j.HasQueuedTasks() && !c.keepsForThieves(j) {
			j.tenant.MarkWantsCore()
		}
	}
}
