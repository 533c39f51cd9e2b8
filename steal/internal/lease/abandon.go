package lease

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
)

// This file handles grantors that have been silent for a long time or have left the cluster. Their tasks are stopped,
// except for tasks of durable jobs that have already started. The outcomes of these tasks are kept for the grantor's
// return.

// outcomeRetention is how long a holder keeps outcomes of durable jobs for an unreachable home node. Their number
// is limited to the tasks that the home node had granted at one time.
const outcomeRetention = 7 * 24 * time.Hour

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
		at = u.ackedBeatSentAt + outcomeRetention
		if tired := u.ackedBeatSentAt + MaxSuspendTime; l.Now >= tired {
			u.killSuspended()
		} else {
			l.WakeAt(tired)
		}
	}
	if l.Now < at {
		l.WakeAt(at)
		return
	}
	l.abandonGrantor(u)
}

// abandonGrantor stops the tasks of a silent grantor. Started tasks of the grantor's durable jobs are kept, because it
// has these jobs on disk and wants the outcomes when it comes back. Their sub-granted tasks are kept too, if the
// commands may outlive the home node.
//
// If abandonGrantor forgets a task that may still be running, it starts a new session. The grantor then treats this
// node as a new incarnation, and waits for the old lease to expire before it grants the task again.
func (l *Ledger) abandonGrantor(u *Uplink) {
	l.Logf("%s is silent for too long: its work is stopped", u.peer)
	over, forgets := u.abandoned && l.Now >= u.ackedBeatSentAt+outcomeRetention, false
	for _, h := range u.jobList {
		keep := h.slots[:0]
		for k := range h.slots {
			q := h.slots[k]
			switch {
			case h.terms.Durable && h.id.Home == u.peer && !over && (q.State == proto.ClaimRunning || q.State == proto.ClaimEnded || q.State == proto.ClaimKilled):
				keep = append(keep, q)
				continue
			case q.State == proto.ClaimSub && u.suspendsOnExpiry(h) && !over:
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
func (l *Ledger) HandlePeerLeft(p proto.PeerID) {
	if u := l.uplinks[p]; u != nil {
		l.abandonGrantor(u)
	}
	if d := l.downlinks[p]; d != nil {
		d.disconnected = true
		l.observer.HolderDisconnected(d)
		notCalls := func(id proto.JobID) bool { return l.jobsByID[id] == nil || l.jobsByID[id].terms.Kind != task.KindFunc }
		if !d.HoldsNothing() && !slices.ContainsFunc(d.jobIDs, notCalls) {
			l.expireHolder(d)
		}
	}
}
