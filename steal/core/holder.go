package core

import (
	"iter"
	"slices"
	"sort"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// slotState is the state of a held piece.
type slotState = ClaimState

// Flags of a slot.
const (
	slotAsked   = 1 << iota // StartAsk was sent for this suspect
	slotAllowed             // the home node has allowed the start
	slotDrop                // forget it as soon as its run or sub-grant has ended
	slotRecall              // hand it back to the grantor if it returns unstarted
	slotOverdue             // it has ended, and was already unacknowledged at the last heartbeat
)

// A lot holds the properties that all slots of one granted Part share, however the part is split.
type lot struct {
	attempt Attempt
	warrant Warrant
	lane    *lane
	depth   uint8
	suspect bool
	fails   uint8
	unasked bool          // the grant answered no offer
	not     []PeerID      // nodes that must not start it
	anyway  bool          // start it even if other tasks of its job failed to start on this node
	here    bool          // this node has its input files
	safe    time.Duration // how long it may run before it can be preempted and requeued
	born    time.Duration // when it arrived

	hops      uint32 // distance from the home node of its root job
	reclaimed bool   // it was granted for cores that other jobs occupy
}

// A slot is a piece that this node holds.
type slot struct {
	Span
	*lot
	state slotState
	flags uint8
	to    PeerID   // the peer that holds it, if sub-granted
	out   *Outcome // the outcome, if ended; it covers exactly the slot's span
}

// live reports whether the slot's end has not been reported yet. Digests cover only live slots.
func (s *slot) live() bool { return s.state <= ClaimSub }

// A heldJob holds the tasks of one job that this node has from one grantor. Its slots are sorted by index and disjoint,
// because a node holds a task at most once.
type heldJob struct {
	id    JobID
	terms Terms
	slots []slot

	tenant    *tenant     // nil until the job first has a task to start
	unwanted  Spans[bool] // dropped tasks in batches that keep running for their other tasks
	unstarted uint64      // number of tasks that have not started
	asked     int         // number of unstarted suspects for which StartAsk was sent
	lowest    uint64      // no unstarted task has a lower index

	able  map[PeerID]bool          // peers that have run sub-granted tasks
	lacks map[PeerID]time.Duration // peers that failed to start a task, and when
}

func (h *heldJob) piece(s *slot) Piece { return Piece{h.id, s.Span, s.attempt} }

// find returns the position of the first slot that ends after i.
func (h *heldJob) find(i uint64) int {
	return sort.Search(len(h.slots), func(k int) bool { return h.slots[k].Hi > i })
}

// cut splits the slot that contains i, so that a slot begins at i. Running and ended slots are never split.
func (h *heldJob) cut(i uint64) {
	k := h.find(i)
	if k == len(h.slots) || h.slots[k].Lo >= i || h.slots[k].state == ClaimRunning || h.slots[k].state == ClaimEnded {
		return
	}
	low := h.slots[k]
	low.Hi = i
	h.slots[k].Lo = i
	h.slots = slices.Insert(h.slots, k, low)
}

// each calls f for every slot of attempt a that lies within s. f may change the slot's state, and returns false to
// remove the slot.
func (h *heldJob) each(s Span, a Attempt, f func(*slot) bool) {
	h.cut(s.Lo)
	h.cut(s.Hi)
	from := h.find(s.Lo)
	at, to := from, from
	for ; to < len(h.slots) && h.slots[to].Lo < s.Hi; to++ {
		q := h.slots[to]
		if q.attempt == a && q.Span.within(s) {
			h.count(&q, false)
			if !f(&q) {
				continue
			}
			h.count(&q, true)
		}
		h.slots[at] = q
		at++
	}
	h.slots = slices.Delete(h.slots, at, to)
}

// count updates unstarted, asked and lowest for a slot that is added (comes is true) or removed.
func (h *heldJob) count(q *slot, comes bool) {
	asked := int(q.flags & slotAsked)
	switch {
	case q.state != ClaimUnstarted:
	case comes:
		h.unstarted += q.Len()
		h.asked += asked
		h.lowest = min(h.lowest, q.Lo)
	default:
		h.unstarted -= q.Len()
		h.asked -= asked
	}
}

// recount recomputes the counts after a change that bypassed each.
func (h *heldJob) recount() {
	h.unstarted, h.asked, h.lowest = 0, 0, 0
	for k := range h.slots {
		h.count(&h.slots[k], true)
	}
}

// waiting yields the unstarted slots and their positions, lowest index first.
func (h *heldJob) waiting() iter.Seq2[int, *slot] {
	return func(yield func(int, *slot) bool) {
		if h.unstarted == 0 {
			return
		}
		begun := false
		for k := h.find(h.lowest); k < len(h.slots); k++ {
			q := &h.slots[k]
			if q.state != ClaimUnstarted {
				continue
			}
			if !begun {
				h.lowest, begun = q.Lo, true
			}
			if !yield(k, q) {
				return
			}
		}
	}
}

// allowed reports whether the home node has allowed a waiting suspect to start.
func (h *heldJob) allowed() bool {
	for _, q := range h.waiting() {
		if q.flags&slotAllowed != 0 {
			return true
		}
	}
	return false
}

// held returns the tasks of a job that are held from u, or nil.
func (u *uplink) held(id JobID) *heldJob { return u.jobs[id] }

func (u *uplink) hold(id JobID, t *Terms) *heldJob {
	h := u.jobs[id]
	if h == nil {
		h = &heldJob{id: id, terms: *t}
		u.jobs[id] = h
		u.order = append(u.order, h)
	}
	return h
}

// tidy removes the jobs that have no slots left.
func (u *uplink) tidy() {
	u.order = slices.DeleteFunc(u.order, func(h *heldJob) bool {
		if len(h.slots) == 0 {
			delete(u.jobs, h.id)
			h.tenant.count()
			return true
		}
		return false
	})
}

func (u *uplink) empty() bool {
	return !slices.ContainsFunc(u.order, func(h *heldJob) bool { return len(h.slots) > 0 })
}

// unstarted returns the number of tasks held from u that have not started.
func (u *uplink) unstarted() (n uint64) {
	for _, h := range u.order {
		n += h.unstarted
	}
	return n
}

// occupied reports whether this node already holds any task of p, from any grantor. Unacknowledged ends of a command's
// older attempts do not count while their grantor is unreachable: a command has one attempt at a time, so its home node
// has given up on them, and no other node may be left to run it.
func (c *holder) occupied(p *Part) bool {
	for _, u := range c.upOrder {
		h := u.held(p.Job)
		if h == nil {
			continue
		}
		for k := h.find(p.Lo); k < len(h.slots) && h.slots[k].Lo < p.Hi; k++ {
			if q := &h.slots[k]; u.state == linkOpen || q.live() || !p.Terms.single() || !q.attempt.Before(p.Attempt) {
				return true
			}
		}
	}
	return false
}

// HeldOf returns the spans of p that this node holds for other nodes, in no particular order. It includes tasks with an
// unacknowledged end or outcome.
func (c *holder) HeldOf(p Piece) (parts []Span) {
	for _, u := range c.upOrder {
		h := u.held(p.Job)
		if h == nil {
			continue
		}
		for k := h.find(p.Lo); k < len(h.slots) && h.slots[k].Lo < p.Hi; k++ {
			if both, ok := h.slots[k].meet(p.Span); ok && h.slots[k].attempt == p.Attempt {
				parts = append(parts, both)
			}
		}
	}
	return parts
}

func (h *heldJob) add(q slot) {
	k := h.find(q.Lo)
	h.slots = slices.Insert(h.slots, k, q)
	h.count(&q, true)
}

// takeGrant adds a grant's pieces to the tasks held from u, and hands back the pieces that it cannot accept.
func (c *Core) takeGrant(u *uplink, m *Grant) {
	if m.N <= u.applied {
		return
	}
	u.applied = m.N
	for _, l := range m.Lanes {
		u.lane(l.Lane)
	}
	for k := range m.Parts {
		u.lane(u.laneOf(&m.Parts[k]))
	}
	if u.acked {
		u.extendLanes(m.Lanes, u.ackedAt)
	}
	conditional := c.thief.asking == u.peer && c.thief.limit > 0
	reclaimed := u.answersOccupants(m.Offer)
	stale := c.thief.answered(c, u, m.Offer, m.Parts, m.Rest)
	c.thief.recordGrant(c.now, u.peer, m.Service, conditional)
	c.thief.recordWeight(u.peer, m.Weight)
	c.thief.recordUnreported(u.peer, m)
	taken := uint64(0)
	for k := range m.Parts {
		p := &m.Parts[k]
		why := c.declines(u, p)
		if why == "" && stale && !reclaimed && c.room() <= 0 {
			why = reasonNoRoom
		}
		if why == "" && c.tooMuch(u, p, m.Offer == 0) {
			why = reasonUnasked
		}
		if why != "" {
			c.stats.HandedBack += p.Len()
			u.end(End{Piece: p.Piece, Kind: EndReturned, Refused: why})
			continue
		}
		c.stats.Stolen += p.Len()
		taken += p.Len()
		h := u.hold(p.Job, &p.Terms)
		if h.unwanted.Len() > 0 {
			h.unwanted.Clear(p.Span) // left over from earlier attempts
		}
		h.add(slot{Span: p.Span, state: ClaimUnstarted, lot: &lot{
			attempt: p.Attempt, warrant: p.Warrant, lane: u.lane(u.laneOf(p)), depth: p.Depth, suspect: p.Suspect, fails: p.Fails, unasked: m.Offer == 0, born: c.now,
			not: p.Not, anyway: p.Anyway, here: p.Here, safe: p.Safe, hops: max(p.Terms.Hops, uint32(p.Depth)), reclaimed: reclaimed}})
		if len(p.Not) > 0 {
			c.lookElsewhere()
		}
		if p.Terms.Gang > 0 {
			c.gangsAt = c.now // check members that do not start in this step
			c.alarm(c.now)
		}
		c.wakeHeld(u, h)
		u.cameToReclaim(h, reclaimed)
	}
	if taken > 0 {
		c.steals.took(u.peer, c.near.level(u.peer), taken)
	}
	switch l := u.lanes[0]; {
	case u.empty():
	case l == nil || c.now >= l.until:
		u.nextBeat = c.now // there is no valid lease, so request one now
	default:
		u.hasten()
	}
	c.alarm(u.nextBeat)
}

// Reasons for refusing or returning tasks. They are counted and shown to users.
const (
	reasonBusyHere  = "another attempt is here"
	reasonDraining  = "draining"
	reasonMemory    = string(task.BarMemory)
	reasonOwn       = "the node is the job's home node"
	reasonNoRoom    = "the offer was answered elsewhere"
	reasonDepth     = "the tasks have already been passed on four times"
	reasonLease     = "the lease on the tasks is about to expire"
	reasonSuspect   = "the task may have crashed a node, so only its home node can assign it"
	reasonRefused   = "the node handed these tasks back a moment ago"
	reasonSmell     = "it could not start there"
	reasonNoSurplus = "no tasks to spare"
	reasonSilent    = "no answer"
	reasonTaken     = "taken back for a tenant that lacks its share"
)

// declines returns the reason why this node refuses a granted part, or "" if it accepts the part.
func (c *Core) declines(u *uplink, p *Part) string {
	why := c.takesNone()
	switch {
	case p.Job.Home == c.cfg.ID:
		return reasonOwn
	case why != "":
		return why
	case c.occupied(p):
		return reasonBusyHere
	case slices.Contains(p.Not, c.cfg.ID), !p.Anyway && c.cannotStart(p.Job):
		return reasonLacks
	}
	return c.unable(&p.Terms)
}

// startHeld starts the next piece of a job held from u, if its lease allows, and reports whether it did.
func (c *Core) startHeld(u *uplink, h *heldJob) bool {
	if !c.fits(&h.terms) {
		return false
	}
	for k, q := range h.waiting() {
		if !c.leased(h, q) {
			continue
		}
		if q.suspect && q.flags&slotAllowed == 0 {
			if q.flags&slotAsked == 0 && u.state == linkOpen && c.keep(h.tenant) {
				q.flags |= slotAsked
				h.asked++
				u.send(StartAsk{h.piece(q)})
			}
			continue
		}
		if q.flags&slotAsked == 0 && c.keepsCores(h.tenant) && !c.besideAsked(h.tenant) {
			continue
		}
		c.startSlot(u, h, k)
		return true
	}
	return false
}

// leased reports whether the slot's lease allows it to start. It checks the deadline itself instead of relying on the
// timer, because the process may just have woken from a freeze.
func (c *Core) leased(h *heldJob, q *slot) bool {
	left := time.Duration(0)
	if h.terms.fences() {
		left = startLeft
	}
	return q.lane.mayRun(c.now + left)
}

// chunk returns how many of n tasks to pass to the engine as one batch. Short functions are batched so that a million
// calls do not cost a step each.
func (c *machine) chunk(t *Terms, n uint64) uint64 {
	return c.chunkOf(t, n, maxChunk)
}

func (c *machine) chunkOf(t *Terms, n, most uint64) uint64 {
	each := c.est.of(t)
	if t.Kind != task.KindFunc || each >= chunkTime {
		return 1
	}
	return min(n, uint64(chunkTime/each), most)
}

const (
	chunkTime = time.Millisecond // estimated run time of a batch; small compared with a round trip
	maxChunk  = 64
	ownChunk  = 1024 // maxChunk for local jobs, since their results need no frame
)

func (c *Core) startSlot(u *uplink, h *heldJob, k int) {
	q := h.slots[k]
	n := uint64(1)
	if !q.suspect {
		n = c.chunk(&h.terms, q.Len())
	}
	if n < q.Len() {
		h.cut(q.Lo + n)
	}
	s := &h.slots[k]
	h.count(s, false)
	s.state = ClaimRunning
	key := uint64(0)
	if h.terms.fences() {
		key = s.lane.leash(c)
	}
	c.run(Run{Piece: h.piece(s), Terms: h.terms, Leash: key, Sleeps: u.sleeps(h), Suspect: s.suspect, Fails: s.fails, Safe: s.safe, From: u.peer, Depth: s.depth}, s.born)
	if !c.startsBeside() {
		u.reclaim.startedFree(c.now, h.id)
	}
}

// ranHere records the end of a run of a piece held for another home node.
func (c *Core) ranHere(ev Finished, o Outcome, r *running) {
	for _, u := range c.upOrder {
		h := u.held(ev.Piece.Job)
		if h == nil {
			continue
		}
		found := false
		var of *lot
		h.each(ev.Piece.Span, ev.Piece.Attempt, func(q *slot) bool {
			if q.state != ClaimRunning || q.Span != ev.Piece.Span {
				return true
			}
			if found = true; q.reclaimed {
				u.reclaim.renew(c.now)
			}
			if ev.State != task.Cancelled {
				of = q.lot
				o.Warrant = q.warrant
				q.state, q.out = ClaimEnded, &o
				u.outcome(o)
				return true
			}
			end := End{Piece: ev.Piece, Kind: EndKilled, Refused: ev.Reason, Warrant: q.warrant}
			if why := r.takenFor(); why != "" {
				end.Refused = why
			}
			u.end(end)
			if q.flags&slotDrop != 0 {
				return false
			}
			q.state = ClaimKilled // stays in the set until its end is acknowledged
			return true
		})
		if of != nil {
			c.learnRun(&h.terms, &o)
			c.couldStart(u, h, of, &o)
			u.tidy()
		}
		if found {
			u.progress(ev.Piece.Len())
			c.thief.renew(c.now, u)
			return
		}
	}
}

// recorded forgets pieces after the grantor has acknowledged their outcome or end.
func (u *uplink) recorded(pieces []Piece) {
	u.repeatAt, u.repeatAfter = 0, 0
	for _, p := range pieces {
		if h := u.held(p.Job); h != nil {
			h.each(p.Span, p.Attempt, func(q *slot) bool { return q.live() })
		}
	}
	u.tidy()
}

// allowStart marks suspects as allowed to start, now that their home node has recorded the start.
func (u *uplink) allowStart(p Piece) {
	if h := u.held(p.Job); h != nil {
		h.each(p.Span, p.Attempt, func(q *slot) bool {
			if q.state == ClaimUnstarted {
				q.flags |= slotAllowed
			}
			return true
		})
	}
}
