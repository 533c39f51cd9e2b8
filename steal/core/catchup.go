package core

import (
	"slices"
	"time"
)

// This file lets a job that is far below its share catch up. Gossip would take seconds to announce a new job to
// thieves, so its home node invites some of them directly.

const (
	// maxCatchUpInvitations is how many members a home node invites at once for a job that is far below its share of
	// the cluster.
	maxCatchUpInvitations = 32
	// tasksPerDistantInvite is how many waiting tasks justify one invitation to a distant member, which usually needs a
	// new connection.
	tasksPerDistantInvite = 64
)

// holdsRemoteTasks reports whether this node holds tasks of other home nodes.
func (c *holder) holdsRemoteTasks() bool {
	return slices.ContainsFunc(c.activeUplinks, func(u *uplink) bool { return !u.holdsNothing() })
}

// inviteToCatchUp invites members for the job that received tasks last. It does so if another home node has at least
// 1.5 times as much service, or has tasks on this node through a middle, and it repeats the invitations while they
// bring cores.
func (c *Core) inviteToCatchUp() {
	v := &c.inviter
	j := v.lastExtendedJob
	if j == nil || c.now < v.nextCatchUpInviteAt {
		return
	}
	v.lastExtendedJob = nil
	highest, n := c.thief.highestService(c.now), min(j.queue.Len(), c.allowedTasks(j), maxCatchUpInvitations)
	if n == 0 || !j.competesForShare() || highest == 0 && !c.holdsRemoteTasks() {
		return
	}
	service := c.marginalService(j)
	if highest > 0 && service > highest/3*2 {
		return
	}
	v.nextCatchUpInviteAt = c.now + minInviteInterval
	c.noteCompetition()
	if service > j.usage.highestInviteService {
		v.lastExtendedJob, j.usage.highestInviteService = j, service
	}
	invite := Invite{Surplus: c.estimator.totalRunTime(&j.terms, j.queue.Len()), Service: service}
	for _, p := range c.catchUpInvitees(j, int(n), c.inviteePoolSize(j)) {
		c.emit(Send{To: p, Frame: Frame{Inc: c.cfg.Incarnation, Seq: 1, Msg: invite}})
	}
}

// inviteePoolSize returns among how many members a job's invitations are scattered: enough to have twice the cores that it
// can expect. A job whose share is larger than its neighbourhood has to become known in other racks, too.
func (c *Core) inviteePoolSize(j *job) int {
	total, weight := max(1, c.clusterCores()), c.accountWeight(j.usage.account)
	share := total * weight / (weight + c.otherHomesWeight(j.usage.account.remoteCores))
	return int(2 * min(share, float64(j.queue.Len())*j.taskCores()) / total * float64(len(c.cluster.members)))
}

// catchUpInvitees chooses up to n members that may run a job and were not invited a moment ago. It takes them from the
// nearest group that has at least reach members, and from farther groups only when that group is used up. The order is
// fixed, so that repeated invitations use existing connections.
func (c *peerSelector) catchUpInvitees(j *job, n, reach int) (list []PeerID) {
	const stride = 2654435761 // a prime above any group's size, so that the order is scattered and has no repeats
	v, s, first := &c.inviter, taskSource{terms: &j.terms, job: j}, hashPeerID(c.cfg.ID)>>1
	v.pruneExpired(c.now)
	distantLeft := 1 + j.queue.Len()/tasksPerDistantInvite
	for _, g := range c.cluster.groups {
		size := g.size(c)
		if size < min(reach, len(c.cluster.members)) || len(list) > 0 && c.isDistant(g.level) {
			continue
		}
		for k := 0; k < size && len(list) < n; k++ {
			m := g.member(c, int((first+uint64(k)*stride)%uint64(size)))
			distant := c.isDistant(m.Level)
			if m.Peer == c.cfg.ID || distant && distantLeft == 0 || !m.mayRun(s.terms) || s.excludesPeer(m.Peer) || v.recentlyInvited(c.now, m.Peer) {
				continue
			}
			if distant {
				distantLeft--
			}
			list = append(list, m.Peer)
			v.recordInvitation(c.stepContext, m.Peer)
		}
	}
	return list
}

// handleCatchUpInvite handles an invitation from a home node that is below its share of the cluster, and records the
// sender as a possible victim. The thief compares it with other home nodes when a core is free.
func (c *peerSelector) handleCatchUpInvite(from PeerID, m Invite) {
	t := &c.thief
	if _, ok := c.cluster.find(from); !ok || m.Surplus <= 0 {
		return
	}
	t.recordInvitation(c.now, Candidate{Peer: from, Level: c.cluster.levelOf(from), Surplus: min(m.Surplus, time.Hour)})
	b := t.findVictim(from)
	b.serviceReport = serviceReport{isHome: true, isBelowShare: true, service: m.Service, isConfined: b.isConfined, weight: b.weight, reportedAt: c.now}
	t.nextStealAt = min(t.nextStealAt, c.now)
}
