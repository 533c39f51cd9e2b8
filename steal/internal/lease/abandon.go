package lease

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
)

// This file handles grantors that have been silent for a long time or have left the cluster. Their tasks are stopped,
// except for started tasks that are worth keeping for the grantor's return; see retainedUntil.

// outcomeRetention is how long a holder keeps outcomes of durable jobs for an unreachable home node. Their number
// is limited to the tasks that the home node had granted at one time.
const outcomeRetention = proto.MaxLostAfter

// retainedUntil returns until when the started tasks of a job, and their outcomes, are kept for a silent grantor. Only the
// home node can resume a command at any later time. A middle's grantor takes the task back when its patience ends.
func (h *HeldJob) retainedUntil() time.Duration {
	u, t := h.uplink, &h.terms
	switch isFromHome := h.id.Home == u.peer; {
	case t.Durable && isFromHome:
		return u.ackedBeatSentAt + outcomeRetention
	case !t.IsPatient():
		return 0
	case t.NeedsFencing() && isFromHome:
		return h.suspendedUntil()
	}
	return max(u.ackedBeatSentAt, h.middleHeardAt) + t.LostAfter
}

// suspendedUntil returns when the job's suspended commands are killed if their grantor stays silent.
func (h *HeldJob) suspendedUntil() time.Duration {
	return h.uplink.ackedBeatSentAt + max(MaxSuspendTime, h.terms.LostAfter)
}

// abandonGrantorIfSilent abandons a grantor once it has been silent for so long (Config.GiveUp) that no home node can still
// want its tasks. If the grantor comes back, it may see this node as a new incarnation; see abandonGrantor.
func (l *Ledger) abandonGrantorIfSilent(u *Uplink) {
	if u.HoldsNothing() {
		return
	}
	for _, lane := range u.laneList {
		if lane.isValidAt(l.Now) {
			return
		}
	}
	at := u.lastAckAt + l.Config.GiveUp
	if u.abandoned {
		at = proto.Never
		for _, h := range u.jobList {
			at = min(at, h.retainedUntil())
			if tired := h.suspendedUntil(); l.Now >= tired {
				h.killSuspended()
			} else {
				l.WakeAt(tired)
			}
		}
	}
	if l.Now < at {
		l.WakeAt(at)
		return
	}
	l.abandonGrantor(u, false)
}

// abandonGrantor stops the tasks of a silent grantor. Started tasks of the grantor's durable jobs are kept, because it
// has these jobs on disk and wants the outcomes when it comes back. So are those of patient jobs, unless the grantor
// has left. Sub-granted tasks are kept if their commands can resume.
//
// If abandonGrantor forgets a task that may still be running, it starts a new session. The grantor then treats this
// node as a new incarnation, and waits for the old lease to expire before it grants the task again.
func (l *Ledger) abandonGrantor(u *Uplink, hasLeft bool) {
	l.Logf("%s is silent for too long: its work is stopped", u.peer)
	forgets := false
	for _, h := range u.jobList {
		isRetained := l.Now < h.retainedUntil() && !hasLeft
		if h.terms.Durable && h.id.Home == u.peer {
			isRetained = l.Now < h.retainedUntil() || !u.abandoned
		}
		mayResume := u.outlivesHome(h) || u.suspendsOnExpiry(h) && !hasLeft
		keep := h.slots[:0]
		for k := range h.slots {
			q := h.slots[k]
			switch {
			case isRetained && (q.State == proto.ClaimRunning || q.State == proto.ClaimEnded || q.State == proto.ClaimKilled):
				if q.State == proto.ClaimRunning && u.suspendsOnExpiry(h) && !mayResume {
					l.observer.StopRun(h.pieceOf(&q))
				}
				keep = append(keep, q)
				continue
			case isRetained && q.State == proto.ClaimSub && mayResume:
				l.forwardRecall(h.pieceOf(&q), &q)
				keep = append(keep, q)
				continue
			case q.State == proto.ClaimRunning:
				l.observer.StopRun(h.pieceOf(&q))
			case q.State == proto.ClaimSub:
				l.abandonSubGrant(h.pieceOf(&q), &q)
			}
			forgets = forgets || q.State != proto.ClaimUnstarted
		}
		clear(h.slots[len(keep):])
		h.slots = keep
		h.recount()
	}
	u.PruneEmptyJobs()
	u.abandoned = !u.HoldsNothing()
	for _, lane := range u.laneList {
		// The lease on commands that can be suspended (suspendableLaneNumber) lasts until it expires or the home node is back,
		// because a home node that has left is no longer running.
		if lane != u.lanes[suspendableLaneNumber] {
			u.endLane(lane)
		}
	}
	l.closeLink(u)
	if forgets {
		u.session++
	}
	u.lastAckAt = l.Now
}

// HandlePeerLeft handles a peer that has left the cluster permanently, and stops the tasks held from it. If the peer
// holds only calls of functions, its lease ends at once. That is safe even if the news is stale, because a function may
// run twice at the same time. A command must wait for the end of the lease.
//
// A restricted member can forge the news. If there may be such members, a grantor whose channel is open keeps its tasks.
func (l *Ledger) HandlePeerLeft(p proto.PeerID) {
	if u := l.uplinks[p]; u != nil && !(l.Trust.HasList && u.IsOpen()) {
		l.abandonGrantor(u, true)
	}
	if d := l.downlinks[p]; d != nil {
		d.disconnected, d.hasExited = true, true
		l.reconsider(d)
		l.observer.HolderDisconnected(d)
		notCalls := func(id proto.JobID) bool { return l.jobsByID[id] == nil || l.jobsByID[id].terms.Kind != task.KindFunc }
		if !d.HoldsNothing() && !slices.ContainsFunc(d.jobIDs, notCalls) {
			l.expireHolder(d)
		}
	}
}
