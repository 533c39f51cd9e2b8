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
	at      time.Duration // not before
	again   bool          // an invitation is due then
	backoff time.Duration
	next    int    // the source that is looked at first
	asked   []shun // members that were invited a moment ago
}

const (
	inviteEvery = 250 * time.Millisecond // at first
	inviteMax   = 8 * time.Second        // at last, while no member comes
	invitesEach = 2                      // for a job at a time
	jobsServed  = 4                      // jobs that members are invited for at a time
	jobsLooked  = 256                    // jobs that members are looked for at a time
	maxInvited  = 64                     // members that are remembered
)

func (c *Core) inviteDue() {
	switch v := &c.inviter; {
	case !v.again:
	case c.now < v.at:
		c.alarm(v.at)
	default:
		c.invite() // serve would have waiting peers hand work to and fro
	}
}

// invite looks for work that waits here without a matching offer.
func (c *Core) invite() {
	v := &c.inviter
	if c.now < v.at {
		v.again = true // what has come since the last look is seen then
		c.alarm(v.at)
		return
	}
	sources, sum, stays := c.surplus()
	if c.cores == 0 {
		stays = 0
	}
	if sum == stays || !c.inviteFor(sources, sum-stays) {
		v.again, v.backoff = false, 0
		v.at = c.now + inviteEvery
		return
	}
	v.backoff = min(max(2*v.backoff, inviteEvery), inviteMax)
	v.at, v.again = c.now+c.jitter(v.backoff), true
	c.alarm(v.at)
}

// inviteFor invites members for the jobs that need them, and reports whether there are such jobs. Jobs take turns, so that one whose members
// are gone or do not come holds no other up.
func (c *Core) inviteFor(sources []source, surplus time.Duration) (any bool) {
	v := &c.inviter
	first, looked, served := v.next, 0, 0
	var last JobID // the sources of a job stand together
	for k := 0; k < len(sources) && looked < jobsLooked && served < jobsServed; k++ {
		v.next = (first + k) % len(sources)
		s := &sources[v.next]
		v.next++
		if c.cores > 0 && s.stays || s.terms.Where.Local || any && s.tried == nil && s.id() == last || c.awaited(s) {
			continue
		}
		any, last, looked = true, s.id(), looked+1
		missing := 0 // cores for the rest of a gang: all of it has to find room at once
		if j := s.job; j != nil && j.terms.Gang > 0 {
			missing = int(c.spare(j)) * c.coresOf(&j.terms).Ceil()
		}
		n := 0
		for ; n < invitesEach || missing > 0 && n < maxInvited; n++ {
			p, ok := c.invitee(s)
			if !ok {
				break
			}
			m, _ := c.near.find(p)
			missing -= max(1, int(m.Cores))
			c.emit(Send{To: p, Frame: Frame{Inc: c.cfg.Incarnation, Seq: 1, Msg: Invite{Surplus: surplus}}})
		}
		served += min(n, 1)
	}
	return any
}

// inviteSoon ends the long pauses that other jobs have caused, if a job that has just queued tasks needs members.
func (c *Core) inviteSoon(j *job) {
	if v := &c.inviter; v.backoff > inviteEvery && !j.terms.Where.Local && (c.cores == 0 || !c.mayStay(j)) {
		v.at, v.backoff, v.asked = c.now, 0, v.asked[:0]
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
func (c *Core) invitee(s *source) (PeerID, bool) {
	v := &c.inviter
	v.asked = slices.DeleteFunc(v.asked, func(s shun) bool { return c.now >= s.until })
	var best *Member
	n := len(c.near.members)
	first := c.rng.IntN(max(1, n)) // names do not depend on location, so neighbours in the list are as good as any
	for found, k := 0, 0; found < 2 && k < n; k++ {
		m := &c.near.members[(first+k)%n]
		if m.Peer == c.cfg.ID || !m.mayRun(s.terms) || s.keepsFrom(m.Peer) || c.fullOfGang(m, s) || slices.ContainsFunc(v.asked, func(s shun) bool { return s.peer == m.Peer }) {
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
	v.asked = append(v.asked, shun{peer: best.Peer, until: c.now + c.jitter(4*max(v.backoff, inviteEvery))})
	return best.Peer, true
}

// came forgets that a peer was invited, since it has got work: the next work may be for it as well.
func (v *inviter) came(p PeerID) {
	if len(v.asked) > 0 {
		v.asked = slices.DeleteFunc(v.asked, func(s shun) bool { return s.peer == p })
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
