package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file invites members to ask for work that its holder cannot run itself: the holder has no cores, or the
// job keeps the work from running here. Invitations start when no offer that waits here fits the work, and go to members that
// may be able to run it.

// An inviter records when to invite next, and which members were invited.
type inviter struct {
	at      time.Duration // of the next round for all jobs; not before
	again   bool          // a round is due then
	backoff time.Duration
	last    time.Duration // when the last round was
	fresh   bool          // a job may be uninvited; it does not wait for at
	next    int           // the source with which the next round for all jobs begins
	asked   []invitation  // members that were invited a moment ago
}

// An invitation is not repeated before until, unless for an uninvited job.
type invitation struct {
	peer      PeerID
	at, until time.Duration
}

const (
	inviteEvery   = 250 * time.Millisecond // at first; rounds are never closer
	inviteMax     = 8 * time.Second        // at last, while no member comes
	invitesEach   = 2                      // for a job in a round
	jobsServed    = 4                      // jobs that members are invited for in a round
	membersLooked = 32 << 10               // members that a round looks at, over all jobs: about a millisecond
	maxInvited    = 64                     // members that are remembered
)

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
		c.invite() // serve would have waiting peers hand work to and fro
	}
}

// A round is one look for members to invite.
type round struct {
	surplus time.Duration // what waits here and cannot start here
	looks   int           // for how many more jobs the members may be searched
	last    JobID         // the last of these; the sources of a job stand together
	served  []JobID       // jobs that members were invited for
	needed  bool          // a job needs members
}

func (r *round) over() bool { return r.looks <= 0 || len(r.served) >= jobsServed }

// invite looks for work that waits here without a matching offer. Uninvited jobs come first, the newest of them first. Then all jobs take
// turns, so that a job that waits for absent members cannot starve the others.
func (c *Core) invite() {
	v := &c.inviter
	if c.now < v.due() {
		v.again = true // what has come since the last look is seen then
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
		r.looks, r.served = looks, r.served[:min(len(r.served), jobsServed-1)] // a stream of new jobs leaves the others a place
		c.inviteInTurn(&r, sources)
	}
	if v.again {
		c.alarm(v.due())
	}
}

// inviteInTurn is the round for all jobs. It sets the time of the next one.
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

// inviteFor invites members for a source, if it needs them. first: its job was uninvited.
func (c *Core) inviteFor(r *round, s *source, first bool) {
	if c.cores > 0 && s.stays || s.terms.Where.Local || s.tried == nil && s.id() == r.last || slices.Contains(r.served, s.id()) || c.awaited(s) {
		return
	}
	r.needed, r.last, r.looks = true, s.id(), r.looks-1
	missing := 0 // cores for the rest of a gang: all of it has to find room at once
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

// awaited reports whether an offer waits here from a peer that could run tasks like these.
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

// invitee returns the better of two random members that may be able to run a task: the
// nearer one, then the one with more cores.
func (c *Core) invitee(s *source, uninvited bool) (PeerID, bool) {
	v := &c.inviter
	v.asked = slices.DeleteFunc(v.asked, func(i invitation) bool { return c.now >= i.until })
	asked := func(p PeerID) bool {
		return slices.ContainsFunc(v.asked, func(i invitation) bool { return i.peer == p && (!uninvited || c.now < i.at+4*inviteEvery) })
	}
	var best *Member
	n := len(c.near.members)
	first := c.rng.IntN(max(1, n)) // names do not depend on location, so neighbours in the list are as good as any
	for found, k := 0, 0; found < 2 && k < n; k++ {
		m := &c.near.members[(first+k)%n]
		if m.Peer == c.cfg.ID || !m.mayRun(s.terms) || s.keepsFrom(m.Peer) || c.fullOfGang(m, s) || asked(m.Peer) {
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
	if len(v.asked) == maxInvited {
		v.asked = slices.Delete(v.asked, 0, 1)
	}
	v.asked = append(v.asked, invitation{peer: best.Peer, at: c.now, until: c.now + c.jitter(4*max(v.backoff, inviteEvery))})
	return best.Peer, true
}

// came forgets that a peer was invited, since it has got work: the next work may be for it as well.
func (v *inviter) came(p PeerID) {
	if len(v.asked) > 0 {
		v.asked = slices.DeleteFunc(v.asked, func(i invitation) bool { return i.peer == p })
		v.backoff = 0
	}
}

// mayRun reports whether a member, as far as is known, can run a task.
func (m *Member) mayRun(t *Terms) bool {
	s := task.Site[PeerID]{ID: m.Peer, Kinds: m.Kinds, Labels: m.Labels, Cores: int(m.Cores), Has: m.Has}
	needs := &t.Needs
	if m.Cores == 0 {
		needs = nil // it has not said what it has
	}
	if m.Kinds == nil {
		s.Kinds = []task.Kind{t.Kind}
	}
	return t.bars(&s, needs) == ""
}

// invited makes the inviting peer the next candidate. Invitations of unknown peers are ignored.
func (c *Core) invited(from PeerID, surplus time.Duration) {
	if _, ok := c.near.find(from); !ok || surplus <= 0 {
		return
	}
	if c.cores > 0 && c.full() {
		c.uplinkTo(from).invited = c.now
	}
	t := &c.thief
	t.invitedBy(c.now, Candidate{Peer: from, Level: c.near.level(from), Surplus: min(surplus, time.Hour)})
	t.nextAsk = min(t.nextAsk, c.now+c.jitter(time.Millisecond))
	c.alarm(t.nextAsk)
}

// This file fetches work that this Core does not see: tasks that running functions have spawned wait in the engine's
// deques, and their number is not known here. When peers that have free cores wait here and there is nothing for them, the
// owner is notified once (Wanted); it looks for such tasks and asks by Appetite how many to bring.

// appetiteEvery is how often the appetite is computed while there is work for the waiting peers.
const appetiteEvery = time.Millisecond

// Appetite returns how many tasks the peers that wait here with free cores could take now, less what is queued here and
// may leave. When it returns 0, Wanted comes again as soon as that changes; so an owner that keeps Wanted as a flag clears
// it before asking, and sets it again when the answer is more than 0.
func (c *Core) Appetite() int {
	n := c.appetite()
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
	for _, j := range c.jobOrder {
		if !j.terms.Where.Local {
			left -= min(left, j.queue.Len(), c.spare(j))
		}
	}
	for _, u := range c.upOrder {
		left -= min(left, u.unstarted())
	}
	return int(left)
}

// want notifies the owner that peers wait for work: once, until Appetite has returned 0 or no peer waits.
func (c *Core) want() {
	switch {
	case len(c.offering) == 0:
		c.wanted = false
	case c.wanted:
	case c.now < c.appetiteAt:
		c.alarm(c.appetiteAt)
	case c.appetite() > 0:
		c.wanted = true
		c.emit(Wanted{})
	default:
		c.appetiteAt = c.now + appetiteEvery
	}
}
