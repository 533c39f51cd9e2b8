package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
	"github.com/filchsched/filch/steal/internal/lease"
	"github.com/filchsched/filch/steal/internal/proto"
)

// This file rebalances tasks that wait at one peer while other nodes are idle. Stealing relies on estimates, which may
// be wrong. A thief that took twenty one-minute tasks for short tasks keeps them, and other thieves cannot steal them
// if they have been sub-granted too often or belong to the thief's own home node. A grantor that has free cores, or
// offers from peers with free cores, therefore recalls some of the granted tasks that have not started.

// rebalanceInterval is how long cores must be idle, and holders must have had the tasks, before tasks are recalled.
const rebalanceInterval = time.Second

func (c *grantor) scheduleRebalance() {
	if c.rebalanceAt != proto.Never || !exists(c.holders, func(d *downlink) bool { return !d.HoldsNothing() }) {
		return // a check is already scheduled, or no peer holds tasks
	}
	c.rebalanceAt = c.step.Now + rebalanceInterval
	c.step.WakeAt(c.rebalanceAt)
}

func (c *Core) checkRebalance() {
	if c.step.ConsumeDeadline(&c.rebalanceAt) && c.recallForIdleCores() {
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
	for d := range c.holders {
		for id := range d.Jobs() {
			l := recallCandidate{d, id, 0}
			for h := range d.Holds(id) {
				if c.mayRecall(d, id, h) {
					l.maybeUnstarted += h.Len()
				}
			}
			if l.maybeUnstarted > 0 && d.IsConnected() {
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
		for _, h := range slices.Backward(slices.Collect(l.Holds(l.job))) { // the tasks granted last start last
			if want > 0 && c.mayRecall(l.downlink, l.job, h) {
				n := min(want, h.Len())
				l.Recall(Piece{Job: l.job, Span: Span{Lo: h.Hi - n, Hi: h.Hi}, Attempt: h.Attempt})
				want -= n
			}
		}
	}
	return len(all) > 0
}

// mayRecall reports whether a granted piece may be recalled. A task that failed to start on this node stays with its
// holder for otherNodeTimeout, unless another waiting peer may be able to start it.
func (c *Core) mayRecall(d *downlink, id JobID, h lease.Hold) bool {
	if h.KnownStarted || h.Suspect || h.LimboUntil != 0 || c.step.Now-h.GrantedAt < rebalanceInterval {
		return false
	}
	not := c.excludedNodes(id, h.Lo)
	return !slices.Contains(not, c.step.Config.ID) || c.step.Now-h.GrantedAt >= otherNodeTimeout || slices.ContainsFunc(c.offeringPeers, func(o *downlink) bool {
		return o != d && o.isWaitingForWork() && o.offers[0].Cores > 0 && !slices.Contains(not, o.peer)
	})
}

// idleCapacityFor returns how many of the job's tasks held by d could start on idle cores, locally or at peers with
// pending offers.
func (c *Core) idleCapacityFor(d *downlink, id JobID) (n uint64) {
	var t *Terms
	if j := c.localJob(id); j != nil {
		if t = &j.terms; j.IsCancelled() || j.paused || j.HasQueuedTasks() {
			return 0
		}
		if c.jobExclusionReason(j) == cause.None && c.machine.Fits(t) {
			n = uint64(c.machine.FreeCores())
		}
	}
	for u := range c.grantors {
		if h := u.heldJob(id); h != nil && t == nil {
			if t = &h.terms; h.UnstartedCount() > 0 {
				return 0
			}
			if c.machine.Fits(t) {
				n = uint64(c.machine.FreeCores())
			}
		}
	}
	if t == nil {
		return 0
	}
	for _, o := range c.offeringPeers {
		if !o.isWaitingForWork() || c.noRoomReason(o, &o.offers[0].Offer, &taskSource{terms: t, job: c.localJob(id)}) != cause.None {
			continue
		}
		if o != d && o.offers[0].Cores > 0 && o.offers[0].CannotRunReason(o.peer, t) == cause.None && o.dirs.Check(id, t) == cause.None {
			n += uint64(min(o.offers[0].Cores, proto.MaxReportedDemand))
		}
	}
	return n * uint64(task.One) / uint64(t.Needs.CoresOrOne())
}
