package core

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A thief looks for work at other nodes.
type thief struct {
	laidBusy bool // no core was free when the standing offer was laid
	beliefs  []belief
	shuns    []shun

	offers      uint64 // sent
	asking      PeerID
	source      PeerID // the peer whose work is wanted
	feeder      PeerID // the peer that gave us work last, of what feedFor has, at fedAt
	feedFor     PeerID
	fedDepth    uint8
	fedAt       time.Duration
	worksFor    PeerID        // the home node that granted tasks last
	limit       Service       // of the conditional offer that is out or has just been declined
	makeRoomAt  time.Duration // makeRoom does nothing before this time
	strangerAt  time.Duration // when a stranger last got a conditional offer; 0 if none did
	misses      int           // conditional offers in a row that found no work
	rivalsUntil time.Duration // until then it counts as having moved between home nodes recently
	askedAt     time.Duration
	nextAsk     time.Duration
	tries       int
	roomSince   time.Duration // since when there is room; never when there is none

	lifelines []PeerID
	laid      uint64 // the standing offer that is out; 0: none
	heard     []newsKey
}

type belief struct {
	Candidate
	rival
	at      time.Duration
	invited bool // it has invited us since we asked it last
}

// A shun keeps a peer from being asked for a while.
type shun struct {
	peer   PeerID
	until  time.Duration
	times  uint
	reason string
}

// An ask is an offer of ours that lies at a peer.
type ask struct {
	n        uint64
	standing bool
	sent     bool
	tasks    uint32 // at most, beside what runs (offerBeside); 0: what slow start allows
}

const (
	triesBeforeQuiet = 3                // failed tries after which an offer is left at the lifelines
	askPatience      = 2 * time.Second  // for an answer, with the dial
	beliefLasts      = 10 * time.Second // older news of surplus is no reason to ask
	shunMin          = 50 * time.Millisecond
	maxShunDoubling  = 6
	maxBeliefs       = 256
	maxWindow        = 4096
	takeAhead        = time.Second          // a thief takes what it runs within about this
	maxAsk           = 3                    // peers that a victim without work names
	askSlack         = 5 * time.Millisecond // it asks while it has still a round trip and this of work,
	aheadWorth       = 64                   // unless a task is so many times longer
	maxAhead         = 1024                 // tasks per core that are asked for ahead
)

// reofferDelay bounds the pause of a thief that has withdrawn its standing offer because it became busy. The long pause
// of an idle thief relies on that offer. Some pause must remain, or a stream of short local tasks would cost several
// messages each.
const reofferDelay = 100 * time.Millisecond

func (t *thief) init() { t.roomSince = never }

func (t *thief) believe(now time.Duration, list []Candidate) {
	for _, c := range list {
		var was belief
		if k := slices.IndexFunc(t.beliefs, func(b belief) bool { return b.Peer == c.Peer }); k >= 0 {
			was = t.beliefs[k]
			t.beliefs = slices.Delete(t.beliefs, k, k+1)
		}
		was.isHome = was.isHome || c.Home
		t.beliefs = append(t.beliefs, belief{c, was.rival, now - c.Age, was.invited})
	}
	if over := len(t.beliefs) - maxBeliefs; over > 0 {
		t.beliefs = slices.Delete(t.beliefs, 0, over)
	}
}

// renew keeps the belief in a peer's surplus while we run its tasks: these may take longer than a belief lasts.
func (t *thief) renew(now time.Duration, u *uplink) {
	if now-u.renewed < beliefLasts/8 {
		return
	}
	u.renewed = now
	if k := slices.IndexFunc(t.beliefs, func(b belief) bool { return b.Peer == u.peer }); k >= 0 {
		t.beliefs[k].at = now
	}
}

// invitedBy makes a peer that has work the next candidate.
func (t *thief) invitedBy(now time.Duration, c Candidate) {
	t.shuns = slices.DeleteFunc(t.shuns, func(s shun) bool { return s.peer == c.Peer && s.reason != reasonSilent }) // it had nothing, and has
	t.believe(now, []Candidate{c})
	b := &t.beliefs[len(t.beliefs)-1]
	b.invited, b.behind = true, false
}

// believes reports whether any peer is believed to have work, or was lately.
func (t *thief) believes() bool { return len(t.beliefs) > 0 }

func (t *thief) forget(p PeerID) {
	t.beliefs = slices.DeleteFunc(t.beliefs, func(b belief) bool { return b.Peer == p })
	if t.feeder == p {
		t.feeder = ""
	}
}

// room returns how many tasks this node could use: free cores, and a little ahead when
// tasks are short against a round trip.
func (c *Core) room() int {
	if c.takesNone() != "" || c.overlent() {
		return 0
	}
	room, ahead, followers := c.unused().Ceil(), 0, uint64(0)
	if c.collects() {
		room = min(room, 0)
	}
	for j := range c.distinctJobs() {
		spare := c.spare(j)
		if spare == 0 || c.barredJob(j) != "" || !c.equipped(&j.terms) {
			continue // it takes no core of ours
		}
		tasks := min(j.queue.Len(), spare, 1<<30)
		if room -= int(tasks); room < -c.cores*maxAhead {
			return 0
		}
		followers += tasks * (j.represents() - 1)
	}
	room -= int(min(followers, 1<<30))
	room = min(room, c.belowCeilings().Ceil())
	for _, u := range c.upOrder {
		for _, h := range u.order {
			ahead = max(ahead, c.aheadOf(u, c.est.of(&h.terms)))
			if c.equipped(&h.terms) {
				room -= int(h.unstarted)
			}
		}
	}
	return max(0, room+ahead)
}

// belowCeilings returns how many more cores the ceilings of shares leave to work of other homes: to that without a tenant of its own here, and to each tenant
// that is declared here.
func (c *machine) belowCeilings() task.Amount {
	if len(c.cfg.Shares) == 0 {
		return c.stock[ofCores].has
	}
	all := int64(c.stock[ofCores].has)
	left := min(all, c.tenants.peers.Spare(ofCores))
	for _, s := range c.cfg.Shares {
		if s.Tenant != task.OwnTenant && s.Tenant != task.PeersTenant && !strings.Contains(s.Tenant, "/") {
			left += min(all, c.tenants.queue.Root().At(s.Tenant).Spare(ofCores))
		}
	}
	return task.Amount(min(left, all))
}

// aheadOf returns how many tasks to ask for beyond those that free cores can take: what
// the cores run in a round trip, and at least one where that would be missed. The window of slow
// start bounds it, too: many small grants would bring as much, and cost more.
func (c *Core) aheadOf(u *uplink, each time.Duration) int {
	trip := min(u.rtt, takeAhead/2) + askSlack
	if each > aheadWorth*trip {
		return 0
	}
	window := max(c.cores, int(u.window))
	return min(c.cores*maxAhead, window, int(time.Duration(c.cores)*trip/each)+1)
}

// hunt asks the next victim while there is room, and leaves standing offers after
// several refusals.
func (c *Core) hunt() {
	if c.takesNone() == "" {
		for _, u := range c.upOrder {
			c.offerBeside(u)
		}
	}
	t := &c.thief
	room, kept := c.room(), c.kept()
	if room <= 0 {
		t.roomSince = never
		if t.laid != 0 {
			t.withdraw(c)
			t.nextAsk = min(t.nextAsk, c.now+reofferDelay)
		}
		if kept.tasks == 0 {
			c.makeRoom()
			return
		}
	} else if t.roomSince == never {
		t.roomSince = c.now
	}
	if freed := c.returned(); t.laid != 0 && (t.laidBusy && c.free() > 0 || freed) {
		t.withdraw(c) // it says that no core is free, or no device: a victim with little would keep it
		c.lay()
	}
	if t.asking != "" {
		return
	}
	if c.now < t.nextAsk {
		c.alarm(t.nextAsk)
		return
	}
	if p, source, ok := c.chooseVictim(c.lends); ok && t.tries < triesBeforeQuiet {
		p, t.limit = t.fairVictim(&c.scout, p)
		t.accept(source)
		t.source, t.asking, t.askedAt = source, p, c.now
		c.offerTo(t.asking, false)
		c.alarm(c.now + askPatience)
		return
	}
	t.tries, t.limit, t.misses = 0, 0, 0
	t.nextAsk = c.now + c.jitter(time.Second)
	if t.believes() || c.strain() > 0 {
		c.alarm(t.nextAsk)
	}
	if kept.tasks > 0 {
		c.serveSoon() // the waiting peers are answered that there is nothing
		c.alarm(c.now)
	}
	if t.laid == 0 && room > 0 && c.strain() == 0 {
		c.lay()
	}
	if c.free() > 0 {
		c.levelSoon()
	}
}

// pick returns the better of two random candidates of the nearest level that is
// believed to have surplus (Mitzenmacher's power of two choices). A peer that has invited us
// comes first, once for each invitation: its work starts nowhere else, and beside a peer
// with more work it would never be the better one.
func (t *thief) pick(c *scout) (belief, bool) {
	t.shuns = slices.DeleteFunc(t.shuns, func(s shun) bool { return c.now >= s.until+shunMin<<maxShunDoubling })
	t.beliefs = slices.DeleteFunc(t.beliefs, func(b belief) bool { return c.now-b.at > beliefLasts })
	var near []belief
	plenty := t.tries > 0 && c.knowsPlenty() || c.strain() > 0
	for _, b := range t.beliefs {
		if b.Surplus <= 0 || b.Peer == c.cfg.ID || t.shunned(c.now, b.Peer) || plenty && b.onlyLeftovers() {
			continue
		}
		if len(near) > 0 && (b.invited && !near[0].invited || b.invited == near[0].invited && b.Level < near[0].Level) {
			near = near[:0]
		}
		if len(near) == 0 || b.invited == near[0].invited && b.Level == near[0].Level {
			near = append(near, b)
		}
	}
	if len(near) == 0 {
		return belief{}, false
	}
	a := c.rng.IntN(len(near))
	if len(near) > 1 {
		b := c.rng.IntN(len(near) - 1)
		if b >= a {
			b++
		}
		if near[b].Surplus > near[a].Surplus && !near[b].competesBlindly(&near[a].rival) {
			a = b
		}
	}
	return near[a], true
}

// accept uses an invitation up.
func (t *thief) accept(p PeerID) {
	if k := slices.IndexFunc(t.beliefs, func(b belief) bool { return b.Peer == p }); k >= 0 {
		t.beliefs[k].invited = false
	}
}

func (t *thief) shunned(now time.Duration, p PeerID) bool {
	return slices.ContainsFunc(t.shuns, func(s shun) bool { return s.peer == p && now < s.until })
}

// avoid keeps us from asking a peer for a while, longer each time in a row.
func (t *thief) avoid(c *Core, p PeerID, reason string) {
	k := slices.IndexFunc(t.shuns, func(s shun) bool { return s.peer == p })
	if k < 0 {
		k = len(t.shuns)
		t.shuns = append(t.shuns, shun{peer: p})
	}
	s := &t.shuns[k]
	s.until = c.now + c.jitter(shunMin<<min(s.times, maxShunDoubling))
	s.times++
	s.reason = reason
}

// offerTo puts an offer at a peer: at once on an open channel, else when it opens.
func (c *Core) offerTo(p PeerID, standing bool) {
	u := c.uplinkTo(p)
	n := c.thief.laid
	if !standing {
		c.thief.offers++
		n = c.thief.offers
	}
	u.offer = ask{n: n, standing: standing}
	if u.state == linkOpen {
		c.sendOffer(u)
		c.alarm(u.nextBeat)
	} else {
		c.alarm(max(c.now, u.redialAt))
	}
}

func (c *Core) sendOffer(u *uplink) {
	if u.offer.tasks > 0 && !u.offer.sent {
		u.offer.sent = true
		u.send(c.laidOffer(u))
		return
	}
	room := c.room()
	var more demand
	var below Service
	if !u.offer.standing {
		more = c.kept()
		if u.peer == c.thief.asking && c.thief.limit > 0 {
			below, room = c.thief.limit, max(room, 1)
		}
	}
	if room <= 0 && more.tasks == 0 || u.offer.sent {
		return
	}
	u.offer.sent = true
	w := max(u.window, uint32(max(1, c.free())))
	if room <= 0 {
		w = 0 // it is for others
	}
	o := Offer{N: u.offer.n, Standing: u.offer.standing, Cores: int32(min(c.free(), c.belowCeilings().Ceil())) + more.cores, Tasks: min(w, uint32(room+c.cores*maxAhead)) + more.tasks,
		Time: time.Duration(c.cores)*takeAhead + more.time, Memory: c.cfg.Memory, Kinds: c.cfg.Kinds, Labels: c.cfg.Labels, Functions: c.functions, Free: c.freeForGangs(u.peer), Below: below}
	if c.thief.roomSince != never {
		o.Waiting = c.now - c.thief.roomSince
	}
	u.send(o)
}

// wants reports whether the thief needs a channel.
func (t *thief) wants(u *uplink) bool { return u.offer.n != 0 }

// opened sends the offer that waited for the channel.
func (t *thief) opened(c *Core, u *uplink) {
	if u.offer.n != 0 {
		c.sendOffer(u)
	}
}

// closed handles the end of a channel, and of the offer that lay there: an offer lasts one epoch.
func (t *thief) closed(c *Core, u *uplink) {
	if t.asking == u.peer {
		t.fail(c, u.peer, reasonSilent)
	}
	if t.laid != 0 && slices.Contains(t.lifelines, u.peer) {
		u.offer = ask{n: t.laid, standing: true} // laid anew with the next epoch
	}
}

func (t *thief) silent(c *Core, u *uplink) {
	t.avoid(c, u.peer, reasonSilent)
}

func (t *thief) fail(c *Core, p PeerID, reason string) {
	c.steals.failed(p, c.near.level(p), reason)
	t.avoid(c, p, reason)
	if t.limit > 0 {
		t.missed(&c.scout, p, reason)
		return
	}
	t.asking = ""
	t.tries++
	if c.crowded() {
		c.serveSoon() // peers that wait for what we would have got are answered
	}
	if t.nextAsk = c.now; c.strain() > 0 {
		t.nextAsk += c.jitter(c.strain() / 2)
	}
	c.alarm(t.nextAsk)
}

// answered takes a grant in answer to an offer. stale: the offer was withdrawn.
func (t *thief) answered(c *Core, u *uplink, n uint64, parts []Part, rest time.Duration) (stale bool) {
	c.serveSoon()
	if n == 0 {
		return false
	}
	stale = u.offer.n != n
	if !stale { // the first answer consumes the standing offer wherever it lies; here a question may have taken its place
		u.offer = ask{}
		t.withdraw(c)
	}
	t.fedBy(u.peer, c.now, parts)
	if t.asking == u.peer {
		c.asked(c.near.level(u.peer), c.now-t.askedAt)
		t.asking, t.limit, t.misses = "", 0, 0
	}
	t.tries, t.nextAsk = 0, c.now
	t.shuns = slices.DeleteFunc(t.shuns, func(s shun) bool { return s.peer == u.peer })
	t.believe(c.now, []Candidate{{Peer: u.peer, Level: c.near.level(u.peer), Surplus: rest}})
	return stale
}

func (t *thief) refused(c *Core, u *uplink, m *NoWork) {
	if u.offer.n != m.Offer || u.offer.standing {
		return
	}
	u.offer = ask{}
	t.layAgain(c, u)
	if m.Reason == reasonService && t.asking == u.peer {
		t.recordWeight(u.peer, m.Weight)
		t.declined(&c.scout, u.peer, m.Service)
		return
	}
	t.recommended(c, m.Ask)
	for k := range t.beliefs {
		if t.beliefs[k].Peer == u.peer {
			t.beliefs[k].Surplus = 0
		}
	}
	if t.asking == u.peer {
		c.asked(c.near.level(u.peer), c.now-t.askedAt)
		t.fail(c, u.peer, m.Reason)
	}
}

// layAgain restores the standing offer at a lifeline after a question has replaced it.
func (t *thief) layAgain(c *Core, u *uplink) {
	if t.laid != 0 && u.offer.n == 0 && slices.Contains(t.lifelines, u.peer) {
		c.offerTo(u.peer, true)
	}
}

// recommended adds the peers named in NoWork, with low confidence: beliefs from the peers themselves
// stand.
func (t *thief) recommended(c *Core, peers []PeerID) {
	for _, p := range peers[:min(len(peers), maxAsk)] {
		_, member := c.near.find(p)
		if member && p != c.cfg.ID && !slices.ContainsFunc(t.beliefs, func(b belief) bool { return b.Peer == p }) {
			t.believe(c.now, []Candidate{{Peer: p, Level: c.near.level(p), Surplus: guess, Age: beliefLasts / 2}})
		}
	}
}

// others returns the nearest peers that we believe to have surplus, for a thief to ask next.
func (c *scout) others(thief PeerID) (names []PeerID) {
	var all []belief
	for _, b := range c.thief.beliefs {
		if b.Surplus > 0 && b.Peer != thief && c.now-b.at < beliefLasts/2 {
			all = append(all, b)
		}
	}
	slices.SortStableFunc(all, func(a, b belief) int { return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(b.Surplus, a.Surplus)) })
	for _, b := range all[:min(len(all), maxAsk)] {
		names = append(names, b.Peer)
	}
	return names
}

// progress opens the window: as many tasks more may be asked for as have ended.
func (u *uplink) progress(n uint64) {
	u.window = min(maxWindow, u.window+uint32(min(n, maxWindow)))
}

func (c *Core) thiefDue() {
	t := &c.thief
	if t.asking == "" {
		return
	}
	if at := t.askedAt + askPatience + c.strain(); c.now < at {
		c.alarm(at)
		return
	}
	if u := c.ups[t.asking]; u != nil {
		u.offer = ask{}
		if u.state == linkOpen {
			u.send(Withdraw{t.offers})
		}
		t.layAgain(c, u)
	}
	t.fail(c, t.asking, reasonSilent)
}
