package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file rebalances tasks that wait at one peer while other nodes are idle. Stealing relies on estimates, which may
// be wrong. A thief that took twenty one-minute tasks for short tasks keeps them, and other thieves cannot steal them
// if they have been sub-granted too often or belong to the thief's own home node. A grantor that has free cores, or
// offers from peers with free cores, therefore recalls some of the granted tasks that have not started.

// rebalanceInterval is how long cores must be idle, and holders must have had the tasks, before tasks are recalled.
const rebalanceInterval = time.Second

func (c *grantor) scheduleRebalance() {
	if c.rebalanceAt != never || !slices.ContainsFunc(c.activeDownlinks, func(d *downlink) bool { return !d.holdsNothing() }) {
		return // a check is already scheduled, or no peer holds tasks
	}
	c.rebalanceAt = c.now + rebalanceInterval
	c.wakeAt(c.rebalanceAt)
}

func (c *Core) checkRebalance() {
	if c.consumeDeadline(&c.rebalanceAt) && c.recallForIdleCores() {
		c.scheduleRebalance()
	}
}

// A recallCandidate is a peer that holds possibly unstarted tasks of one job from this node.
type recallCandidate struct {
	*downlink
	job            JobID
	maybeUnstarted uint64
}

// recallForIdleCores recalls as many tasks as there are idle cores. It begins with the holders that may have the most waiting
// tasks, and takes at most half from each. It reports whether any holder may have waiting tasks.
func (c *Core) recallForIdleCores() (any bool) {
	var all []recallCandidate
	for _, d := range c.activeDownlinks {
		for _, id := range d.jobIDs {
			l := recallCandidate{d, id, 0}
			for k := range d.holdsByJob[id] {
				if h := &d.holdsByJob[id][k]; c.mayRecall(d, id, h) {
					l.maybeUnstarted += h.Len()
				}
			}
			if l.maybeUnstarted > 0 && d.epochOpen && !d.disconnected {
				all = append(all, l)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b recallCandidate) int { return cmp.Compare(b.maybeUnstarted, a.maybeUnstarted) })
	asked := uint64(0)
	for _, l := range all {
		idle := c.idleCapacityFor(l.downlink, l.job)
		want := min(idle-min(idle, asked), (l.maybeUnstarted+1)/2)
		asked += want
		for k := len(l.holdsByJob[l.job]) - 1; k >= 0 && want > 0; k-- { // the tasks granted last start last
			if h := &l.holdsByJob[l.job][k]; c.mayRecall(l.downlink, l.job, h) {
				n := min(want, h.Len())
				l.queuePiece(&l.pendingRecalls, Piece{l.job, Span{h.Hi - n, h.Hi}, h.attempt})
				want -= n
			}
		}
	}
	return len(all) > 0
}

// mayBeUnstarted reports whether the piece was granted at least rebalanceInterval ago and its holder has not reported a
// start.
func (h *hold) mayBeUnstarted(now time.Duration) bool {
	return !h.knownStarted && !h.suspect && h.limboUntil == 0 && now-h.grantedAt >= rebalanceInterval
}

// mayRecall reports whether a granted piece may be recalled. A task that failed to start on this node stays with its
// holder for otherNodeTimeout, unless another waiting peer may be able to start it.
func (c *Core) mayRecall(d *downlink, id JobID, h *hold) bool {
	if !h.mayBeUnstarted(c.now) {
		return false
	}
	not := c.excludedNodes(id, h.Lo)
	return !slices.Contains(not, c.cfg.ID) || c.now-h.grantedAt >= otherNodeTimeout || slices.ContainsFunc(c.offeringPeers, func(o *downlink) bool {
		return o != d && o.isWaitingForWork() && o.offers[0].Cores > 0 && !slices.Contains(not, o.peer)
	})
}

// idleCapacityFor returns how many of the job's tasks held by d could start on idle cores, locally or at peers with
// pending offers.
func (c *Core) idleCapacityFor(d *downlink, id JobID) (n uint64) {
	var t *Terms
	if j := c.jobs[id]; j != nil {
		if t = &j.terms; j.cancelled || j.paused || j.hasQueuedTasks() {
			return 0
		}
		if c.jobExclusionReason(j) == cause.None && c.fits(t) {
			n = uint64(c.freeCores())
		}
	}
	for _, u := range c.activeUplinks {
		if h := u.findJob(id); h != nil && t == nil {
			if t = &h.terms; h.unstartedCount > 0 {
				return 0
			}
			if c.fits(t) {
				n = uint64(c.freeCores())
			}
		}
	}
	if t == nil {
		return 0
	}
	for _, o := range c.offeringPeers {
		if !o.isWaitingForWork() || c.noRoomReason(o, &o.offers[0].Offer, &taskSource{terms: t, job: c.jobs[id]}) != cause.None {
			continue
		}
		if o != d && o.offers[0].Cores > 0 && o.offers[0].cannotRunReason(o.peer, t) == cause.None && o.checkDirProof(id, t) == cause.None {
			n += uint64(min(o.offers[0].Cores, maxReportedDemand))
		}
	}
	return n * uint64(task.One) / uint64(t.Needs.CoresOrOne())
}
