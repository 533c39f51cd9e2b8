package thief

import (
	"slices"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file keeps jobs from starving beside the home node of an earlier release, which reports no service. A thief cannot
// see which job is behind in the cluster then, so it balances the tasks that it takes from each home node. It counts tasks
// and not requests, because the releases grant different numbers of tasks at a time. A grant counts as at most one task
// for each core, because a larger grant consists of short tasks, and holds the cores for only about a second.

// nearerHomeWeight is how many tasks a thief takes from a nearer home node for each task from a farther one. It keeps most
// work near, unless tasks are so long that their count decays between two grants.
const nearerHomeWeight = 2

// firstReleaseDepth is Part.Depth in a grant from the node of a run of the first release, in which the run's own process
// is the job's home, and is no member.
const firstReleaseDepth = 2

// A grantHistory describes the recent grants of a peer.
type grantHistory struct {
	homeOfGrantWithoutService proto.PeerID // the home node of the job in the last grant, if that grant reported no service
	isHomeWithoutService      bool         // that job was submitted to the peer, and this release would have reported its service
	recentTasks               float64      // the number of granted tasks at grantedAt; it decays as a service does
	grantedAt                 time.Duration
}

// tasksAt returns the decayed number of granted tasks.
func (h *grantHistory) tasksAt(now time.Duration) float64 {
	return h.recentTasks * proto.DecayFactor(now-h.grantedAt)
}

// recordGrantHistory adds a grant to the history of its sender.
func (t *Thief) recordGrantHistory(p proto.PeerID, g *proto.Grant) {
	victim := t.findVictim(p)
	if victim == nil {
		return
	}
	victim.grantHistory = grantHistory{recentTasks: victim.tasksAt(t.Now), grantedAt: t.Now}
	var tasks uint64
	for k := range g.Parts {
		tasks += g.Parts[k].Len()
	}
	victim.recentTasks += min(float64(tasks), float64(t.Config.Cores))
	if g.Service != 0 || len(g.Parts) == 0 || g.Parts[0].Terms.Child {
		return
	}
	part := &g.Parts[0]
	isNodeOfRun := part.Depth == firstReleaseDepth && t.Config.Guests != nil && t.Config.Guests(part.Job.Home)
	victim.homeOfGrantWithoutService = part.Job.Home
	victim.isHomeWithoutService = (part.Job.Home == p || isNodeOfRun) && !part.Terms.IsDescendant()
}

// competesWithoutService reports whether two peers have the jobs of different home nodes, whose services cannot be
// compared. Either is then as likely to be picked, because preferring the one with more work would starve the
// smaller job.
func (b *victimInfo) competesWithoutService(other *victimInfo) bool {
	if b.homeOfGrantWithoutService != "" && other.homeOfGrantWithoutService != "" {
		return b.homeOfGrantWithoutService != other.homeOfGrantWithoutService
	}
	return b.isHomeWithoutService && other.isHome || other.isHomeWithoutService && b.isHome
}

// mayBeHome reports whether a peer may have a job of its own. The first release does not announce that, so a member
// with much work counts unless a recent grant shows whose work it is.
func (t *Thief) mayBeHome(victim *victimInfo) bool {
	if victim.isHome || victim.isHomeWithoutService {
		return true
	}
	_, isMember := t.Cluster.Find(victim.Peer)
	hasRecentGrant := victim.recentTasks > 0 && t.Now-victim.grantedAt < VictimInfoTTL
	return isMember && victim.Surplus >= MinLargeSurplus && !hasRecentGrant
}

// hasFailedRecently reports whether a request to a peer has failed within the last seconds, even if the backoff has ended.
func (t *Thief) hasFailedRecently(p proto.PeerID) bool {
	return slices.ContainsFunc(t.backoffs, func(b peerBackoff) bool { return b.peer == p })
}

// balanceEarlierReleases returns the peer to ask in place of the usual victim, which is one of the nearest. Among the home
// nodes whose services cannot be compared with the usual victim's, it prefers the node that has granted the fewest tasks.
// The thieves of a large cluster stay near, because they would otherwise open connections between all racks.
func (t *Thief) balanceEarlierReleases(usual *victimInfo) *victimInfo {
	if t.IsLargeCluster() || usual.hasInvited || !t.mayBeHome(usual) {
		return usual
	}
	if t.failedTries > 0 {
		return usual // a peer that grants nothing always seems behind, and must not use up the tries
	}
	best, fewest := usual, t.tasksTakenFrom(usual)
	for k := range t.victims {
		other := &t.victims[k]
		if !usual.isHomeWithoutService && !other.isHomeWithoutService {
			continue
		}
		if !t.mayAsk(other) || !t.mayBeHome(other) || t.hasFailedRecently(other.Peer) {
			continue
		}
		tasks := t.tasksTakenFrom(other)
		if other.Level > usual.Level {
			tasks *= nearerHomeWeight
		}
		if tasks < fewest {
			best, fewest = other, tasks
		}
	}
	return best
}

// tasksTakenFrom returns the recent tasks that requests for a peer have brought. Among home nodes that report their
// services, fairVictim may redirect each request to the current one, so that node's tasks count too.
func (t *Thief) tasksTakenFrom(victim *victimInfo) float64 {
	tasks := victim.tasksAt(t.Now)
	if current := t.findVictim(t.lastGrantingHome); current != nil && victim.service > 0 {
		return max(tasks, current.tasksAt(t.Now))
	}
	return tasks
}
