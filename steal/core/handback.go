package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file is the holder's side of handling nodes that lack a job's program or directory (startfailure.go). A holder
// that fails to start a command hands back the job's other waiting commands. A middle stops sub-granting a job to a
// peer that failed to start one of its commands.

// handBackUnstolenTasks runs on a node without cores. It hands back tasks that the node took on behalf of peers, if no
// peer has taken them within refusalTTL.
func (c *Core) handBackUnstolenTasks() {
	if c.cores > 0 {
		return
	}
	for _, u := range c.activeUplinks {
		for _, h := range u.jobList {
			var back []Piece
			for _, q := range h.unstartedSlots() {
				if at := q.receivedAt + refusalTTL; c.now < at {
					c.wakeAt(at)
				} else {
					back = append(back, h.pieceOf(q))
				}
			}
			u.handBack(h, back, cause.NoTaker)
		}
		u.pruneEmptyJobs()
	}
}

// handBack returns unstarted pieces to the grantor.
func (u *uplink) handBack(h *heldJob, pieces []Piece, why cause.Cause) {
	for _, p := range pieces {
		h.updateSlots(p.Span, p.Attempt, func(q *slot) bool {
			u.queueEnd(End{Piece: h.pieceOf(q), Kind: EndReturned, Refused: why, Warrant: q.warrant})
			u.core.stats.HandedBack += q.Len()
			return false
		})
	}
}

// A jobStartResult records whether any command of another home node's job has started on this node.
type jobStartResult struct {
	job        JobID
	anyStarted bool
}

// maxJobStartResults limits the jobs for which a holder remembers whether their commands could start (jobStartResult).
const maxJobStartResults = 64

// recordStartResult records whether a held command was able to start on this node. If no command of the job has started
// so far, its remaining waiting tasks are handed back.
func (c *Core) recordStartResult(u *uplink, h *heldJob, of *grantInfo, o *Outcome) {
	if h.terms.Kind != task.KindProc || o.failedForTaskReasons() {
		return
	}
	k := slices.IndexFunc(c.jobStartResults, func(s jobStartResult) bool { return s.job == h.id })
	if k < 0 {
		if len(c.jobStartResults) == maxJobStartResults {
			c.jobStartResults = slices.Delete(c.jobStartResults, 0, 1)
		}
		k = len(c.jobStartResults)
		c.jobStartResults = append(c.jobStartResults, jobStartResult{job: h.id})
	}
	s := &c.jobStartResults[k]
	if s.anyStarted = s.anyStarted || !o.noneStarted(); s.anyStarted || of.ignoreStartFailures {
		return
	}
	var back []Piece
	for _, q := range h.unstartedSlots() {
		if !q.ignoreStartFailures {
			back = append(back, h.pieceOf(q))
		}
	}
	u.handBack(h, back, cause.CannotStartJob)
}

// jobFailsToStartLocally reports whether commands of another home node's job have failed to start on this node, and none has run.
func (c *holder) jobFailsToStartLocally(id JobID) bool {
	return slices.ContainsFunc(c.jobStartResults, func(s jobStartResult) bool { return s.job == id && !s.anyStarted })
}

// recordPeerStartResult records whether the peer that produced an outcome was able to start the job's commands. This
// affects only tasks that are already held, because later grants list the nodes to avoid.
func (h *heldJob) recordPeerStartResult(c *Core, o *Outcome) {
	switch {
	case h.terms.Kind != task.KindProc, o.failedForTaskReasons():
	case !o.noneStarted():
		if h.capablePeers == nil {
			h.capablePeers = make(map[PeerID]bool)
		}
		h.capablePeers[o.Host] = true
	case !h.capablePeers[o.Host]:
		if h.startFailedAt == nil {
			h.startFailedAt = make(map[PeerID]time.Duration)
		}
		h.startFailedAt[o.Host] = c.now
		c.recheckStartFailuresSoon()
	}
}

// excludesPeer reports whether the tasks of l must not be sub-granted to p, because p failed to start them or other
// tasks of the job.
func (h *heldJob) excludesPeer(p PeerID, l *grantInfo) bool {
	at, lacks := h.startFailedAt[p]
	return slices.Contains(l.excludedNodes, p) || lacks && !h.capablePeers[p] && !l.ignoreStartFailures && l.receivedAt <= at
}
