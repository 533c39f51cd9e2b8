package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file invites members to steal work that this node cannot run itself, because it has no cores or the job excludes
// it. Invitations are sent when no pending offer fits the work, and go to members that may be able to run it.

// An inviter records when to invite next, and which members were invited.
type inviter struct {
	at        time.Duration // earliest time of the next round over all jobs
	again     bool          // another round is needed
	backoff   time.Duration
	last      time.Duration // time of the last round
	fresh     bool          // some job may not have had a round yet, and need not wait for at
	next      int           // index of the source at which the next round over all jobs begins
	asked     []invitation  // recently invited members
	newest    *job          // the job that received tasks last, until inviteToCatchUp has seen it
	catchUpAt time.Duration // inviteToCatchUp does nothing before this time
	directed  []*job        // jobs that have just received calls for one particular member
}

// An invitation records that a peer was invited. It is not repeated before until, except for a new job.
type invitation struct {
	peer      PeerID
	at, until time.Duration
}

const (
	inviteEvery   = 250 * time.Millisecond // initial and minimum interval between rounds
	inviteMax     = 8 * time.Second        // maximum interval, reached while no member responds
	invitesEach   = 2                      // invitations per job and round
	jobsServed    = 4                      // jobs per round for which members are invited
	membersLooked = 32 << 10               // members examined per round over all jobs; takes about a millisecond
	maxInvited    = 64                     // invitations that are remembered
)

// directedFrom is the shortest call for which a member is invited outside of the rounds. Shorter calls tend to come in
// quick succession, and an invitation for each would cost too much.
const directedFrom = time.Millisecond

// noteDirected remembers a job of calls that only one other member may run. Such calls are placed by a decision or by
// their caller, who is waiting. The member need not have an offer at this node, so it is invited without waiting for the
// next round.
func (v *inviter) noteDirected(c *Core, j *job) {
	on := j.terms.Where.On
	if j.terms.Kind == task.KindFunc && len(on) == 1 && on[0] != c.cfg.ID && len(v.directed) < jobsServed &&
		c.est.of(&j.terms) >= directedFrom {
		v.directed = append(v.directed, j)
	}
}

// inviteDirected invites the members for the jobs that noteDirected has remembered, unless their offers have arrived.
func (v *inviter) inviteDirected(c *Core) {
	for _, j := range v.directed {
		if j.queued() && c.spare(j) > 0 {
			r := round{surplus: c.est.work(&j.terms, j.queue.Len())}
			c.inviteFor(&r, &source{terms: &j.terms, job: j}, true)
		}
	}
	v.directed = slices.Delete(v.directed, 0, len(v.directed))
}

// due returns the time of the next round.
func (v *inviter) due() time.Duration {
	if v.fresh {
		return min(v.at, v.last+inviteEvery)
	}
	return v.at
}

func (c *Core) inviteDue() {
	switch v := &c.inviter; {
	case !v.again:
	case c.now < v.due():
		c.alarm(v.due())
	default:
		c.invite() // calling serve instead would make waiting peers pass work back and forth
	}
}

// A round is one search for members to invite.
type round struct {
	surplus time.Duration // estimated work that is waiting and cannot start on this node
	looks   int           // how many more jobs may search the member list
	last    JobID         // the job that searched last; the sources of a job are adjacent
	served  []JobID       // jobs for which members were invited
	needed  bool          // some job needs members
}

func (r *round) over() bool { return r.looks <= 0 || len(r.served) >= jobsServed }

// invite sends invitations for waiting work that has no matching offer. Jobs that have had no round yet come first,
// newest first. Then all jobs take turns, so that a job that waits for absent members cannot starve the rest.
func (c *Core) invite() {
	v := &c.inviter
	v.inviteDirected(c)
	if c.now < v.due() {
		v.again = true // the next round picks up any work that has arrived meanwhile
		c.alarm(v.due())
		return
	}
	sources, sum, stays := c.surplus()
	if c.cores == 0 {
		stays = 0
	}
	if sum == stays {
		sources = nil
	}
	sources = withFollowers(sources, "")
	looks := max(jobsServed, membersLooked/max(1, len(c.near.members)))
	r := round{surplus: sum - stays, looks: looks}
	for k := len(sources) - 1; k >= 0 && v.fresh && !r.over(); k-- {
		if j := sources[k].job; j != nil && j.uninvited {
			j.uninvited = false
			c.inviteFor(&r, &sources[k], true)
		}
	}
	v.last, v.fresh = c.now, r.over()
	if c.now >= v.at {
		// Keep one slot for the older jobs, even under a steady stream of new jobs.
		r.looks, r.served = looks, r.served[:min(len(r.served), jobsServed-1)]
		c.inviteInTurn(&r, sources)
	}
	if v.again {
		c.alarm(v.due())
	}
}

// inviteInTurn runs the round over all jobs, and schedules the next one.
func (c *Core) inviteInTurn(r *round, sources []source) {
	v := &c.inviter
	for range sources {
		if r.over() {
			break
		}
		v.next = v.next%len(sources) + 1
		c.inviteFor(r, &sources[v.next-1], false)
	}
	if !r.needed {
		v.again, v.backoff = false, 0
		v.at = c.now + inviteEvery
		return
	}
	v.backoff = min(max(2*v.backoff, inviteEvery), inviteMax)
	v.at, v.again = c.now+c.jitter(v.backoff), true
}

// inviteFor invites members for a source if it needs them. first is set in the job's first round.
func (c *Core) inviteFor(r *round, s *source, first bool) {
	if c.cores > 0 && s.stays || s.terms.Where.Local || s.tried == nil && s.id() == r.last || slices.Contains(r.served, s.id()) || c.awaited(s) {
		return
	}
	r.needed, r.last, r.looks = true, s.id(), r.looks-1
	missing := 0 // cores for the rest of a gang, which must all find room at once
	if j := s.job; j != nil && j.terms.Gang > 0 {
		missing = int(c.spare(j)) * c.coresOf(&j.terms).Ceil()
	}
	for n := 0; n < invitesEach || missing > 0 && n < maxInvited; n++ {
		p, ok := c.invitee(s, first)
		if !ok {
			break
		}
		if n == 0 {
			r.served = append(r.served, s.id())
		}
		m, _ := c.near.find(p)
		missing -= max(1, int(m.Cores))
		c.emit(Send{To: p, Frame: Frame{Inc: c.cfg.Incarnation, Seq: 1, Msg: Invite{Surplus: r.surplus}}})
	}
}

// awaited reports whether a peer that could run the source's tasks already has a pending offer.
func (c *Core) awaited(s *source) bool {
	id := s.id()
	return slices.ContainsFunc(c.offering, func(d *downlink) bool {
		if !d.waits() || s.keepsFrom(d.peer) || d.offers[0].unable(d.peer, s.terms) != "" {
			return false
		}
		why := d.dirOf(id, s.terms)
		return why == "" || why == reasonProving
	})
}

// invitee picks two random members that may be able to run the source's tasks. It returns the nearer member, or at
// equal distance the member with more cores.
func (c *Core) invitee(s *source, uninvited bool) (PeerID, bool) {
	v := &c.inviter
	v.forgetOld(c.now)
	asked := func(p PeerID) bool {
		return slices.ContainsFunc(v.asked, func(i invitation) bool { return i.peer == p && (!uninvited || c.now < i.at+4*inviteEvery) })
	}
	var best *Member
	n := len(c.near.members)
	first := c.rng.IntN(max(1, n)) // names are independent of location, so list neighbours are a fair sample
	for found, k := 0, 0; found < 2 && k < n; k++ {
		m := &c.near.members[(first+k)%n]
		if m.Peer == c.cfg.ID || !s.job.mayRunAt(m, s.terms) || s.keepsFrom(m.Peer) || c.fullOfGang(m, s) || asked(m.Peer) {
			continue
		}
		found++
		if best == nil || m.Level < best.Level || m.Level == best.Level && m.Cores > best.Cores {
			best = m
		}
	}
	if best == nil {
		return "", false
	}
	v.remember(c.moment, best.Peer)
	return best.Peer, true
}

// remember records an invitation, so that it is not repeated at once.
func (v *inviter) remember(c *moment, p PeerID) {
	if len(v.asked) == maxInvited {
		v.asked = slices.Delete(v.asked, 0, 1)
	}
	v.asked = append(v.asked, invitation{peer: p, at: c.now, until: c.now + c.jitter(4*max(v.backoff, inviteEvery))})
}

// forgetOld forgets the invitations that may be repeated.
func (v *inviter) forgetOld(now time.Duration) {
	v.asked = slices.DeleteFunc(v.asked, func(i invitation) bool { return now >= i.until })
}

// invitedLately reports whether a peer was invited within the last second.
func (v *inviter) invitedLately(now time.Duration, p PeerID) bool {
	return slices.ContainsFunc(v.asked, func(i invitation) bool { return i.peer == p && now < i.at+4*inviteEvery })
}

// came forgets that a peer was invited once it has been granted work, so that it can be invited for the next work too.
func (v *inviter) came(p PeerID) {
	if len(v.asked) > 0 {
		v.asked = slices.DeleteFunc(v.asked, func(i invitation) bool { return i.peer == p })
		v.backoff = 0
	}
}

// mayRun reports whether a member can run a task, as far as its announcements show.
func (m *Member) mayRun(t *Terms) bool {
	s := task.Site[PeerID]{ID: m.Peer, Kinds: m.Kinds, Labels: m.Labels, Cores: int(m.Cores), Has: m.Has}
	needs := &t.Needs
	if m.Cores == 0 {
		needs = nil // the member has not announced its resources
	}
	if m.Kinds == nil {
		s.Kinds = []task.Kind{t.Kind}
	}
	return t.bars(&s, needs) == ""
}

// invited makes the inviting peer the thief's next candidate. Invitations from unknown peers are ignored.
func (c *Core) invited(from PeerID, surplus time.Duration) {
	if _, ok := c.near.find(from); !ok || surplus <= 0 {
		return
	}
	if c.cores > 0 && c.full() {
		c.uplinkTo(from).invited = c.now
	}
	t := &c.thief
	t.invitedBy(c.now, Candidate{Peer: from, Level: c.near.level(from), Surplus: min(surplus, time.Hour)})
	t.belief(from).confined = true
	t.nextAsk = min(t.nextAsk, c.now+c.jitter(time.Millisecond))
	c.alarm(t.nextAsk)
}

// The rest of this file fetches work that the Core cannot see: tasks spawned by running functions wait in the engine's
// deques, and the Core does not know their number. When peers with free cores are waiting and there is no work for
// them, the driver is notified once (Wanted). It then looks for spawned tasks and calls Appetite to learn how many to
// submit.

// appetiteEvery is the minimum interval between checks of the appetite while it is 0.
const appetiteEvery = time.Millisecond

// Appetite returns how many tasks the waiting peers with free cores could take now, minus the queued tasks that may
// move to them. After it returns 0, Wanted is emitted again as soon as the result changes. A driver that stores Wanted
// as a flag should therefore clear the flag before calling Appetite, and set it again if the result is positive.
func (c *Core) Appetite() int {
	n := c.appetite() + c.families.appetite()
	c.wanted = n > 0
	return n
}

func (c *Core) appetite() (n int) {
	for _, d := range c.offering {
		if d.waits() {
			if o := &d.offers[0]; o.unable(d.peer, &Terms{Kind: task.KindFunc}) != string(task.BarKind) {
				n += int(min(int64(o.Tasks), max(0, int64(o.Cores))))
			}
		}
	}
	if n == 0 || c.draining {
		return 0
	}
	left := uint64(n)
	for _, j := range c.distinct {
		if !j.terms.Where.Local {
			left -= min(left, min(j.queue.Len(), c.spare(j))*j.represents())
		}
	}
	for _, j := range c.paced {
		if !j.terms.Where.Local {
			c.spare(j) // sets an alarm for the job's next turn
		}
	}
	for _, u := range c.upOrder {
		left -= min(left, u.unstarted())
	}
	return int(left)
}

// want emits Wanted if peers are waiting for work. It does not emit it again until Appetite has returned 0 or no peer
// is waiting.
func (c *Core) want() {
	switch {
	case len(c.offering) == 0:
		c.wanted = false
	case c.wanted:
	case c.now < c.appetiteAt:
		c.alarm(c.appetiteAt)
	case c.appetite()+c.families.appetite() > 0:
		c.wanted = true
		c.emit(Wanted{})
	default:
		c.appetiteAt = c.now + appetiteEvery
	}
}
