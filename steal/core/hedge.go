package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/internal/cause"
)

// This file hedges stragglers at the end of a job. A task that takes much longer than is usual for its function may be
// on a machine that is slow or about to fail. When the job has no queued tasks and a peer offers room, the peer gets a
// second attempt, and the first outcome wins. (The tail at scale: Dean and Barroso, CACM 2013.) Only tasks that may run
// twice are hedged: functions, and commands that are declared idempotent.

const (
	hedgeInterval   = 500 * time.Millisecond // the interval between checks for slow tasks while a peer waits for work
	minHedgeDelay   = 2 * time.Second        // a task gets a second attempt only after it has been held this long
	hedgeP90Factor  = 3                      // a slow task takes this multiple of the 90th percentile of run times
	tasksPerHedge   = 20                     // at most one in this many tasks of a job has two attempts at once
	minHedgeSamples = 5                      // the run time samples needed before a task can count as slow
)

// scheduleHedgeCheck schedules a check for slow tasks. It is called while peers wait for work.
func (c *Core) scheduleHedgeCheck() {
	if c.hedgeCheckAt == never {
		c.hedgeCheckAt = c.now + hedgeInterval
	}
	c.wakeAt(c.hedgeCheckAt)
}

func (c *Core) checkStragglers() {
	if !c.consumeDeadline(&c.hedgeCheckAt) {
		return
	}
	may := false
	for _, j := range c.allJobs {
		if j.mayHedge() {
			may = true
			c.hedgeJob(j)
		}
	}
	if may {
		c.scheduleHedgeCheck()
	}
}

// mayHedge reports whether all unfinished tasks of a job are started or granted, and may get a second attempt.
func (j *job) mayHedge() bool {
	return !j.done && !j.paused && j.committedCount < j.taskCount && !j.hasQueuedTasks() && !j.terms.forbidsDuplicates() && !j.terms.Where.Local && j.estimator.sampleCount(j.terms.Name) >= minHedgeSamples
}

// hedgeJob grants second attempts at a job's slow tasks to waiting peers.
func (c *Core) hedgeJob(j *job) {
	slow := max(hedgeP90Factor*c.estimator.p90(j.terms.Name), minHedgeDelay)
	left := int(max(1, j.taskCount/tasksPerHedge)) - j.hedgedTaskCount()
	for _, holder := range c.activeDownlinks {
		for _, h := range holder.holdsOf(j.id) {
			if h.limboUntil != 0 || c.now-h.grantedAt < slow {
				continue
			}
			for i := h.Lo; i < h.Hi && left > 0; i++ {
				if st, _ := j.state.Get(i); st == taskHeld && c.hedgeTask(j, i, holder, h.subHolders) {
					left--
				}
			}
		}
	}
}

// hedgeTask grants a second attempt at task i to the nearest suitable waiting peer, and reports whether it found one.
// holder and the peers in below already have the first attempt.
func (c *Core) hedgeTask(j *job, i uint64, holder *downlink, below []PeerID) bool {
	var best *downlink
	for _, d := range c.offeringPeers { // offeringPeers includes every peer that waits for work
		if d != holder && d.isWaitingForWork() && !slices.Contains(below, d.peer) && (best == nil || d.distanceLevel < best.distanceLevel) && c.mayHedgeAt(j, i, d) {
			best = d
		}
	}
	if best == nil || c.journaledPrefix(j, best, Span{i, i + 1}).Len() == 0 {
		return false
	}
	offer := best.offers[0].N
	best.offers = nil
	c.grantHedge(j, i, best, offer)
	return true
}

// hedgedTaskCount returns the number of tasks that have more than one attempt in progress.
func (j *job) hedgedTaskCount() (n int) {
	for _, r := range j.holdCounts.In(Span{0, j.taskCount}) {
		if r.Value > 1 {
			n += int(r.Len())
		}
	}
	return n
}

// handleHedgeTask grants a second attempt at the driver's request.
func (c *Core) handleHedgeTask(ev HedgeTask) {
	if j, d := c.jobs[ev.Job], c.downlinks[ev.Peer]; j != nil && d != nil && d.epochOpen && !d.disconnected && c.mayHedgeAt(j, ev.Index, d) && c.journaledPrefix(j, d, Span{ev.Index, ev.Index + 1}).Len() > 0 {
		c.grantHedge(j, ev.Index, d, 0)
	}
}

// mayHedgeAt reports whether task i has exactly one attempt in progress and a second attempt may be granted to the
// peer.
func (c *Core) mayHedgeAt(j *job, i uint64, d *downlink) bool {
	one := Span{i, i + 1}
	st, _ := j.state.Get(i)
	out, _ := j.holdCounts.Get(i)
	if st != taskHeld || out != 1 || j.terms.forbidsDuplicates() || j.paused || j.inherited || c.allowedTasks(j) == 0 || j.noteAt(i).Suspect || len(c.graceHolds.holdsOf(j.id)) > 0 || d.recentlyRefused(c.now, j.id, one) || slices.Contains(j.failures.avoidedNodes, d.peer) {
		return false
	}
	if slices.ContainsFunc(d.holdsOf(j.id), func(h hold) bool { _, ok := h.intersect(one); return ok }) {
		return false
	}
	return d.lastOffer.cannotRunReason(d.peer, &j.terms) == cause.None && d.checkDirProof(j.id, &j.terms) == cause.None
}

func (c *Core) grantHedge(j *job, i uint64, d *downlink, offer uint64) {
	one := Span{i, i + 1}
	a := j.issueAttempt(1)
	p := Part{Piece: Piece{j.id, one, a}, Terms: j.terms.withoutHomeFields(), Warrant: c.issueWarrant(j.id, one, a, d.peer), Depth: 1, Fails: j.noteAt(i).Fails}
	c.countHold(j, one)
	j.logEvent(logEntry{Kind: logGranted, Span: one, Attempt: a, Peer: d.peer, Why: "the first attempt was slow, so a second one runs in parallel"})
	c.sendGrant(d, offer, []Part{p}, []hold{{Span: one, attempt: a, fenced: j.terms.needsFencing()}}, 0)
}

// recordSubHolder records that a peer already has a piece through another holder's sub-grant. While that attempt is
// live, the peer is not offered a second attempt.
func (c *grantor) recordSubHolder(p Piece, peer PeerID) {
	for _, d := range c.activeDownlinks {
		if d.peer == peer || !slices.ContainsFunc(d.holdsOf(p.Job), func(h hold) bool { _, ok := h.intersect(p.Span); return ok }) {
			continue
		}
		for _, part := range d.removeHolds(p.Job, p.Span, func(*hold) bool { return true }) {
			part.subHolders = append(slices.Clip(part.subHolders), peer)
			d.addHold(p.Job, part)
		}
	}
}
