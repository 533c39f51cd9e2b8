package core

import (
	"maps"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// mayStartSomewhere reports whether a tried task may start on a node that it does not keep away from.
func (c *Core) mayStartSomewhere(j *job, t *triedTask) bool {
	if t.needsHome() {
		return c.canRunLocally(&j.terms)
	}
	return c.mayStartExcluding(j, j.failures.excludedForTried(t))
}

// mayStartExcluding reports whether a task may start on a node that is not among these.
func (c *Core) mayStartExcluding(j *job, not []PeerID) bool {
	t := &j.terms
	if !slices.Contains(not, c.cfg.ID) && c.canRunLocally(t) {
		return true
	}
	may, until := c.hasCapablePeer(j, not, (*downlink).lacksDir)
	if may && until > 0 {
		c.recheckPlacementAt(until)
	}
	return may
}

// canRunLocally reports whether a task may start on this machine at all.
func (c *machine) canRunLocally(t *Terms) bool {
	return c.cores > 0 && c.exclusionReason(t) == "" && hasFunction(c.functionHashes, t)
}

// hasCapablePeer reports whether another node that is not among these may be able to run a job's tasks. A node that has run some counts for as long as it is
// a member, and one whose devices are in use until they are free; any other for otherNodeTimeout after since; until is when to ask again, or 0.
func (c *Core) hasCapablePeer(j *job, not []PeerID, lacksDir func(*downlink, JobID, *Terms) bool) (yes bool, until time.Duration) {
	t := &j.terms
	if t.Where.Local {
		return false, 0
	}
	unknown, busy := false, false
	may := func(p PeerID) bool {
		d := c.downlinks[p]
		switch {
		case p == c.cfg.ID, slices.Contains(not, p):
			return false
		case t.Kind == task.KindFunc && (d == nil || len(d.lastOffer.Functions) == 0 || !hasFunction(d.lastOffer.Functions, t)):
			return false
		case t.Where.Dir != nil && d != nil && lacksDir(d, j.id, t):
			return false
		}
		unknown = true
		busy = busy || d != nil && (d.hasDevicesInUse(t) || d.isWaitingForWork() && c.now-d.offers[0].receivedAt < triedRecheckInterval) // it has just become free
		return j.failures.capableNodes[p]
	}
	for k := range c.cluster.members {
		if m := &c.cluster.members[k]; j.mayRunAt(m, t) && may(m.Peer) {
			return true, 0
		}
	}
	for _, d := range c.activeDownlinks { // it may not have been announced yet
		if (d.epochOpen && !d.disconnected && d.lastOffer.N > 0 && d.lastOffer.cannotRunReason(d.peer, t) == "" || d.hasDevicesInUse(t)) && may(d.peer) {
			return true, 0
		}
	}
	if at := j.failures.firstFailureAt + otherNodeTimeout; unknown && c.now < at {
		return true, at
	}
	return busy, c.now + busyPeerRecheckInterval
}

// mayRunAt reports whether a member may run tasks of a job, which is nil if its home is another node. A member with
// fewer cores than a task asks for is not sought out, but it runs such a task if it gets one. Once it has done so, it
// counts like any other member that has the program.
func (j *job) mayRunAt(m *Member, t *Terms) bool {
	if j != nil && len(j.failures.byReason) > 0 && j.failures.capableNodes[m.Peer] {
		anySize := *m
		anySize.Cores = 0
		return anySize.mayRun(t)
	}
	return m.mayRun(t)
}

// hasDevicesInUse reports whether only other tasks keep a peer from running one: they hold the devices that it has.
func (d *downlink) hasDevicesInUse(t *Terms) bool {
	if !d.epochOpen || d.disconnected || d.lastOffer.N == 0 {
		return false
	}
	_, short := d.lastOffer.capacityFor(t)
	has := slices.ContainsFunc(d.lastOffer.Free, func(f task.Need) bool { return f.Name == short })
	return has && d.lastOffer.cannotRunReason(d.peer, t) == reasonNotEnough(short)+" free"
}

// recheckStartFailures checks again what waits for another node, when something has changed.
func (c *Core) recheckStartFailures() {
	if !c.consumeRecheck(&c.placementRecheck) {
		return
	}
	c.placementRecheck.dueAt = never // each job sets it anew
	for _, j := range c.allJobs {
		if len(j.failures.byReason) > 0 && !j.done {
			c.recheckJobStartFailures(j)
		}
	}
}

func (c *Core) recheckJobStartFailures(j *job) {
	m := &j.failures
	if len(m.triedTasks) > maxTriedCheckedAtOnce && c.now < m.nextCheckAt {
		c.recheckPlacementAt(m.nextCheckAt)
	} else {
		m.nextCheckAt = c.now + triedRecheckInterval
		for _, i := range slices.Sorted(maps.Keys(m.triedTasks)) {
			if t := m.triedTasks[i]; c.liveAttempts(j, i) == 0 && (m.usesStartExitCodes && t.lastReason == "" || !c.mayStartSomewhere(j, t)) {
				c.failUnstartableTask(j, i, t)
			}
		}
	}
	if j.terms.Kind != task.KindFunc { // nodes say which functions they know: if one cannot start a call, that passes
		m.avoidedNodes = m.incapableNodes()
	}
	if m.allNodesFailed = len(m.avoidedNodes) > 0 && !c.mayStartExcluding(j, m.avoidedNodes); m.allNodesFailed {
		m.avoidedNodes = nil
	}
	was := m.avoidsLocalNode
	m.avoidsLocalNode = slices.Contains(m.avoidedNodes, c.cfg.ID) && !j.hasTriedTaskQueued()
	if was != m.avoidsLocalNode && j.hasQueuedTasks() {
		c.wakeJob(j)
	}
}

// hasTriedTaskQueued reports whether a task that could not start elsewhere is to be tried here, whatever others of its job lacked here.
func (j *job) hasTriedTaskQueued() bool {
	for i := range j.failures.triedTasks {
		if at, _ := j.state.Get(i); at == taskQueued {
			return true
		}
	}
	return false
}

// failUnstartableTask counts the last failure of a task that no other node can start.
func (c *Core) failUnstartableTask(j *job, i uint64, t *triedTask) {
	delete(j.failures.triedTasks, i)
	c.countFailure(j, t.lastFailure)
	st, _ := j.state.Get(i)
	if st == taskCommitted {
		return
	}
	c.releaseRetainedOutput(t)
	if st == taskWithheld {
		return // it rests
	}
	j.setState(Span{i, i + 1}, taskQueued)
	c.wakeJob(j)
}

// setAsideForOtherNodes takes those tasks of a span out of the queue that were tried here: the queue is for what may start here.
func (j *job) setAsideForOtherNodes(s Span) {
	for _, i := range j.failures.triedTasksIn(s) {
		j.recheckPlacement() // the last other node may have been left out while it was away
		if t := j.failures.triedTasks[i]; !t.needsHome() && slices.Contains(j.failures.excludedForTried(t), j.cfg.ID) {
			j.setState(Span{i, i + 1}, taskNeedsOtherNode)
		}
	}
}

// tasksForOtherNodes returns tasks of a job that wait for another node and may leave now: maxPartsPerGrant at most, and the next ones at the next call.
func (c *Core) tasksForOtherNodes(j *job) (all []uint64) {
	m, n := &j.failures, min(j.needsOtherNode.Len(), c.allowedTasks(j), maxPartsPerGrant)
	if n == 0 {
		return nil
	}
	if n == j.needsOtherNode.Len() {
		m.scanCursor = 0
	} else if len(c.offeringPeers) > 0 {
		c.serveOffersAt(c.now + triedRecheckInterval)
	}
	for {
		for r := range j.needsOtherNode.stretchesFrom(m.scanCursor) {
			for i := max(r.Lo, m.scanCursor); i < r.Hi; i++ {
				if uint64(len(all)) == n {
					m.scanCursor = i
					return all
				}
				all = append(all, i)
			}
		}
		if m.scanCursor = 0; uint64(len(all)) == n {
			return all
		}
	}
}
