package core

import (
	"slices"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file lets a job that is far below its share catch up. Gossip would take seconds to announce a new job to
// thieves, so its home node invites some of them directly.

const (
	// maxCatchUpInvitations is how many members a home node invites at once for a job that is far below its share of the
	// cluster. A short job beside a huge one cannot wait for gossip.
	maxCatchUpInvitations = 32
	// tasksPerDistantInvite is how many waiting tasks justify one invitation to a distant member, which usually needs a
	// new connection.
	tasksPerDistantInvite = 64
)

// holdsRemoteTasks reports whether this node holds tasks of other home nodes.
func (c *holder) holdsRemoteTasks() bool {
	return exists(c.grantors, func(u *uplink) bool { return !u.HoldsNothing() })
}

// inviteToCatchUp invites members for the job that received tasks last. It does so if another home node has at least
// 1.5 times as much service, or has tasks on this node through a middle, and it repeats the invitations while they
// bring cores.
func (c *Core) inviteToCatchUp() {
	v := &c.inviter
	j := v.lastExtendedJob
	if j == nil || c.step.Now < v.nextCatchUpInviteAt {
		return
	}
	v.lastExtendedJob = nil
	highest, n := c.thief.HighestService(), min(j.QueuedCount(), c.allowedTasks(j), maxCatchUpInvitations)
	if n == 0 || !j.competesForShare() || highest == 0 && !c.holdsRemoteTasks() {
		return
	}
	service := c.shares.MarginalService(&j.usage)
	if highest > 0 && service > highest/3*2 {
		return
	}
	v.nextCatchUpInviteAt = c.step.Now + proto.MinInviteInterval
	c.noteCompetition()
	if service > j.highestInviteService {
		v.lastExtendedJob, j.highestInviteService = j, service
	}
	invite := Invite{Surplus: c.step.Estimator.TotalRunTime(&j.terms, j.QueuedCount()), Service: service}
	for _, p := range c.catchUpInvitees(j, int(n), c.inviteePoolSize(j)) {
		c.inviteToSteal(p, invite)
	}
}

// inviteePoolSize returns among how many members a job's invitations are scattered: enough to have twice the cores that it
// can expect. A job whose share is larger than its neighbourhood has to become known in other racks, too.
func (c *Core) inviteePoolSize(j *job) int {
	total, weight := max(1, c.clusterCores()), c.shares.AccountWeight(j.usage.Account)
	share := total * weight / (weight + c.otherHomesWeight(j.usage.Account.RemoteCores))
	return int(2 * min(share, float64(j.QueuedCount())*j.usage.TaskCores()) / total * float64(len(c.step.Cluster.Members)))
}

// catchUpInvitees chooses up to n members that may run a job and were not invited a moment ago. It takes them from the
// nearest group that has at least reach members, and from farther groups only when that group is used up. The order is
// fixed, so that repeated invitations use existing connections.
func (c *Core) catchUpInvitees(j *job, n, reach int) (list []PeerID) {
	const stride = 2654435761 // a prime above any group's size, so that the order is scattered and has no repeats
	s, first := taskSource{terms: &j.terms, job: j}, proto.HashPeerID(c.step.Config.ID)>>1
	distantLeft := 1 + j.QueuedCount()/tasksPerDistantInvite
	for _, g := range c.step.Cluster.Groups {
		size := g.Size(c.step)
		if size < min(reach, len(c.step.Cluster.Members)) || len(list) > 0 && c.step.IsDistant(g.Level) {
			continue
		}
		for k := 0; k < size && len(list) < n; k++ {
			m := g.Member(c.step, int((first+uint64(k)*stride)%uint64(size)))
			distant := c.step.IsDistant(m.Level)
			if m.Peer == c.step.Config.ID || distant && distantLeft == 0 || !m.MayRun(s.terms) || s.excludesPeer(m.Peer) || c.wasJustInvited(m.Peer) || slices.Contains(list, m.Peer) {
				continue
			}
			if distant {
				distantLeft--
			}
			list = append(list, m.Peer)
		}
	}
	return list
}
