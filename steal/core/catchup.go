package core

import (
	"slices"
	"time"
)

// This file lets a job that is far below its share catch up. Gossip would take seconds to announce a new job to
// thieves, so its home node invites some of them directly.

const (
	// catchUpInvitations is how many members a home node invites at once.
	catchUpInvitations = 32
	// tasksPerConnection is how many waiting tasks justify one invitation to a distant member, which usually needs a
	// new connection.
	tasksPerConnection = 64
)

// worksForOthers reports whether this node holds tasks of other home nodes.
func (c *holder) worksForOthers() bool {
	return slices.ContainsFunc(c.upOrder, func(u *uplink) bool { return !u.empty() })
}

// inviteToCatchUp invites members for the job that received tasks last. It does so if another home node has half as
// much service again, or has tasks on this node through a middle, and it repeats the invitations while they bring
// cores.
func (c *Core) inviteToCatchUp() {
	v := &c.inviter
	j := v.newest
	if j == nil || c.now < v.catchUpAt {
		return
	}
	v.newest = nil
	highest, n := c.thief.highestService(c.now), min(j.queue.Len(), c.spare(j), catchUpInvitations)
	if n == 0 || !j.competes() || highest == 0 && !c.worksForOthers() {
		return
	}
	service := c.nextService(j)
	if highest > 0 && service > highest/3*2 {
		return
	}
	v.catchUpAt = c.now + inviteEvery
	c.noteContest()
	if service > j.usage.invitedAt {
		v.newest, j.usage.invitedAt = j, service
	}
	invite := Invite{Surplus: c.est.work(&j.terms, j.queue.Len()), Service: service}
	for _, p := range c.catchUpInvitees(j, int(n), c.reach(j)) {
		c.emit(Send{To: p, Frame: Frame{Inc: c.cfg.Incarnation, Seq: 1, Msg: invite}})
	}
}

// reach returns among how many members a job's invitations are scattered: enough to have twice the cores that it can
// expect. A job whose share is larger than its neighbourhood has to become known in other racks, too.
func (c *Core) reach(j *job) int {
	total, weight := max(1, c.clusterCores()), c.weightOf(j.usage.account)
	share := total * weight / (weight + c.rivalWeight(j.usage.account.elsewhere))
	return int(2 * min(share, float64(j.queue.Len())*j.taskCores()) / total * float64(len(c.near.members)))
}

// catchUpInvitees chooses up to n members that may run a job and were not invited a moment ago. It takes them from the
// nearest group that has at least reach members, and from farther groups only when that group is used up. The order is
// fixed, so that repeated invitations use existing connections.
func (c *scout) catchUpInvitees(j *job, n, reach int) (list []PeerID) {
	const stride = 2654435761 // a prime above any group's size, so that the order is scattered and has no repeats
	v, s, first := &c.inviter, source{terms: &j.terms, job: j}, nameHash(c.cfg.ID)>>1
	v.forgetOld(c.now)
	distantLeft := 1 + j.queue.Len()/tasksPerConnection
	for _, g := range c.near.groups {
		size := g.size(c)
		if size < min(reach, len(c.near.members)) || len(list) > 0 && c.distant(g.level) {
			continue
		}
		for k := 0; k < size && len(list) < n; k++ {
			m := g.member(c, int((first+uint64(k)*stride)%uint64(size)))
			distant := c.distant(m.Level)
			if m.Peer == c.cfg.ID || distant && distantLeft == 0 || !m.mayRun(s.terms) || s.keepsFrom(m.Peer) || v.invitedLately(c.now, m.Peer) {
				continue
			}
			if distant {
				distantLeft--
			}
			list = append(list, m.Peer)
			v.remember(c.moment, m.Peer)
		}
	}
	return list
}

// invitedToCatchUp makes a member that is below its share a candidate. The thief compares it with other home nodes when
// a core is free.
func (c *scout) invitedToCatchUp(from PeerID, m Invite) {
	t := &c.thief
	if _, ok := c.near.find(from); !ok || m.Surplus <= 0 {
		return
	}
	t.invitedBy(c.now, Candidate{Peer: from, Level: c.near.level(from), Surplus: min(m.Surplus, time.Hour)})
	b := t.belief(from)
	b.rival = rival{isHome: true, behind: true, service: m.Service, confined: b.confined, weight: b.weight, reportedAt: c.now}
	t.nextAsk = min(t.nextAsk, c.now)
}
