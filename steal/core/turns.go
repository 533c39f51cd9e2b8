package core

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file is a machine's part in bidding (bids.go). It presents each bid to the machine as a tenant, so that shares,
// reservations and preemption apply to it unchanged. Where a local task would start, the bid gets a turn: the machine
// allocates the room and asks the home node for a task.

// turnTimeout is how long, beyond two round trips, room is kept for a home node that does not answer. That node gets no
// further turn until it has answered.
const turnTimeout = time.Second

// bidWork is the tenantWork of a bid.
type bidWork struct {
	Bid
	tenant tenant
	core   *Core
	uplink *uplink
}

// A turn is an unanswered offer for the job of a bid.
type turn struct {
	offer     uint64
	bid       *bidWork
	room      *activeRun // the resources that are kept for the task; nil after expiresAt
	expiresAt time.Duration
}

// receivedBids holds the bids of one home node. They end with the connection.
type receivedBids struct {
	list         []*bidWork
	turns        []turn
	awaitedUntil time.Duration // the channel stays open until this time, because the peer has announced bids
	reported     []Standing
	nextReportAt time.Duration
}

func (w *bidWork) hasPendingTasks() bool   { return w.Tasks > 0 }
func (w *bidWork) isBlockedOnRoom() bool   { return w.Tasks > 0 }
func (w *bidWork) mayReserve() bool        { return w.Reserves && w.competes() }
func (w *bidWork) maxConcurrent() uint64   { return 0 }
func (w *bidWork) pendingStartAsks() int   { return 0 }
func (w *bidWork) hasAllowedSuspect() bool { return false }
func (w *bidWork) beforeReserve()          {}

// competes reports whether the bid may take a turn. While only cores are short, a job that runs somewhere gets them by
// stealing like any other job. Its bid would otherwise take each free core before a thief could offer it.
func (w *bidWork) competes() bool { return w.IsIdle || w.core.isInShortLine(&w.tenant) }

func (w *bidWork) isReadyToStart() bool {
	u, asked := w.uplink, uint32(0)
	for _, t := range u.bids.turns {
		if t.room == nil {
			return false
		}
		if t.bid.Job == w.Job {
			asked++
		}
	}
	if h := u.findJob(w.Job); h != nil && h.hasUnstarted() {
		return false
	}
	return asked < w.Tasks && u.state == linkOpen && w.refusalReason() == cause.None
}

// refusalReason returns the reason why the job cannot wait on this machine, or cause.None.
func (w *bidWork) refusalReason() cause.Cause {
	c := w.core
	switch {
	case !hasFunction(c.functionHashes, &w.Terms):
		return cause.UnknownFunction
	case c.cores == 0:
		return tooFewCores
	}
	return cmp.Or(c.capacityShortfall(&w.Terms), c.ceilingShortfall(w.Job.Home, &w.Terms), c.noWorkReason())
}

func (w *bidWork) startNext() bool {
	c, u, t := w.core, w.uplink, &w.Terms
	if !w.competes() || !c.fits(t) || !w.isReadyToStart() {
		return false
	}
	w.IsIdle = false
	c.thief.lastOfferNumber++
	next := turn{offer: c.thief.lastOfferNumber, bid: w, room: c.keepRoom(t), expiresAt: c.now + turnTimeout + 2*c.rttTo(u.peer)}
	u.bids.turns = append(u.bids.turns, next)
	c.wakeAt(next.expiresAt)
	free := append(slices.Clone(t.Needs.Named), task.Need{Name: gangCoresResource, Amount: 1 + t.taskCores()})
	u.send(Offer{N: next.offer, For: w.Job, Cores: int32(c.coresOf(t).Ceil()), Tasks: 1, Memory: c.cfg.Memory, Kinds: c.cfg.Kinds, Labels: c.cfg.Labels, Free: free})
	return true
}

// keepRoom allocates the resources of a task that has yet to arrive, for the tenant that dispatch is starting.
func (c *machine) keepRoom(t *Terms) *activeRun {
	r := &activeRun{cores: c.coresOf(t)}
	r.mode = c.startModeFor(r.cores)
	c.chargeRun(r, Piece{Span: Span{0, 1}}, t)
	c.addCoreUse(r, r.cores)
	c.allocateResources(r, t)
	c.keptRooms = append(c.keptRooms, r)
	return r
}

// releaseRoom reverses keepRoom, and starts the next task of x in that room. Both r and x may be nil.
func (c *machine) releaseRoom(r *activeRun, x *tenant) {
	if r == nil {
		return
	}
	c.keptRooms = slices.DeleteFunc(c.keptRooms, func(o *activeRun) bool { return o == r })
	c.addCoreUse(r, -r.cores)
	c.releaseResources(r)
	c.tenants.queue.Settle(r.advanceCharge, 0)
	c.recheckEntitlement()
	if x == nil {
		return
	}
	// The task has had its turn, so it goes before all that have reserved since. They reserve again in this step.
	for _, other := range c.reservingTenants() {
		if other.pendingStartAsks() == 0 {
			c.releaseReservations(other)
			if other.hasPreempted {
				defer c.reserve(other)
			}
		}
	}
	for i := range c.lines {
		if l := &c.lines[i]; l.ceiling != nil {
			l.ceiling.Reserve(l.resource, nil)
		}
	}
	c.oversub.allowedForCurrentStart = r.mode == startOversubscribed
	x.isBehindWideTask = false
	c.startNextTask(x)
	c.oversub.allowedForCurrentStart = false
}

// awaitBids opens a channel to a member that has announced bids.
func (c *Core) awaitBids(from PeerID) {
	if _, isMember := c.cluster.find(from); isMember {
		u := c.uplinkTo(from)
		u.bids.awaitedUntil = c.now + stealTimeout
		u.nextHeartbeatAt = c.now // the peer may have expired a channel that still seems open
		c.wakeAt(c.now)
	}
}

// hasBids reports whether the channel must stay open for the peer's bids.
func (u *uplink) hasBids() bool {
	return len(u.bids.list)+len(u.bids.turns) > 0 || u.now < u.bids.awaitedUntil
}

// setBids replaces the bids of a home node.
func (c *Core) setBids(u *uplink, bids []Bid) {
	old := u.bids.list
	u.bids.list = nil
	for _, w := range old {
		w.Tasks = 0
	}
	for _, b := range bids {
		if b.Job.Home != u.peer {
			continue
		}
		var w *bidWork
		if k := slices.IndexFunc(old, func(o *bidWork) bool { return o.Job == b.Job }); k >= 0 {
			w = old[k]
		} else {
			w = &bidWork{Bid: b, core: c, uplink: u}
			c.newTenant(&w.tenant, w, b.Job, &w.Terms).submittedAt -= b.Age
			u.bids.nextReportAt = c.now
		}
		w.Tasks, w.Reserves, w.IsIdle = min(b.Tasks, maxBidTasks), b.Reserves, b.IsIdle
		if !w.mayReserve() {
			c.releaseReservations(&w.tenant)
		}
		w.tenant.markWantsCore()
		u.bids.list = append(u.bids.list, w)
	}
	for _, w := range old {
		w.tenant.clearDemandIfNoTasks()
	}
	c.recheckEntitlement()
	c.wakeAt(u.nextHeartbeatAt)
}

// dropBids forgets the bids of a home node when the connection to it ends.
func (c *Core) dropBids(u *uplink) {
	if len(u.bids.list) > 0 {
		c.setBids(u, nil)
	}
	for _, t := range u.bids.turns {
		c.releaseRoom(t.room, nil)
	}
	u.bids = receivedBids{}
}

// turnIndex returns the index of the turn for which offer n was made, or -1.
func (u *uplink) turnIndex(n uint64) int {
	return slices.IndexFunc(u.bids.turns, func(t turn) bool { return t.offer == n })
}

// hasTurnFor reports whether the peer has yet to answer a turn for a job.
func (u *uplink) hasTurnFor(id JobID) bool {
	return slices.ContainsFunc(u.bids.turns, func(t turn) bool { return t.bid.Job == id })
}

// finishTurn starts the task that has come for offer n. If none has, the bid rests until the home node repeats it. It
// does nothing for an ordinary offer.
func (c *Core) finishTurn(u *uplink, n uint64) {
	k := u.turnIndex(n)
	if k < 0 {
		return
	}
	t := u.bids.turns[k]
	u.bids.turns = slices.Delete(u.bids.turns, k, k+1)
	if h := u.findJob(t.bid.Job); h != nil && h.hasUnstarted() {
		t.bid.Tasks -= min(t.bid.Tasks, 1)
		c.releaseRoom(t.room, h.tenant)
	} else {
		t.bid.Tasks = 0
		c.releaseRoom(t.room, nil)
	}
	t.bid.tenant.clearDemandIfNoTasks()
}

// expireTurns frees the room that was kept for a home node that has not answered in time.
func (c *Core) expireTurns(u *uplink) {
	for k := range u.bids.turns {
		if t := &u.bids.turns[k]; c.consumeDeadline(&t.expiresAt) {
			c.releaseRoom(t.room, nil)
			t.room = nil
		}
	}
}

// reportStandings tells a home node what its bids are waiting for, if that has changed.
func (c *Core) reportStandings(u *uplink) {
	b := &u.bids
	if len(b.list) == 0 || !c.consumeDeadline(&b.nextReportAt) {
		return
	}
	b.nextReportAt = c.now + BeatEvery
	c.wakeAt(b.nextReportAt)
	var all []Standing
	for _, w := range b.list {
		s := Standing{Job: w.Job, Wait: -1, Why: w.refusalReason()}
		if s.Why == cause.None {
			s.Wait = c.expectedWait(&w.tenant)
			s.Why = cause.Text(strings.Join(c.noRoomReasons(&w.Terms, &w.tenant, c.nameOf(c.cfg.ID)), "; "))
			if w.tenant.cappingGroup() != nil {
				s.Why = cause.AtCeiling.With(s.Why.Detail)
			}
		}
		all = append(all, s)
	}
	same := func(a, b Standing) bool { return a.Job == b.Job && a.Why == b.Why && (a.Wait == 0) == (b.Wait == 0) }
	if !slices.EqualFunc(all, b.reported, same) {
		b.reported = all
		u.send(Standings{all})
	}
}

// expectedWait estimates how long a tenant's next task would wait if it had a reservation. It returns 0 if the machine
// has room, or can make room by preemption.
func (c *machine) expectedWait(x *tenant) (wait time.Duration) {
	if x.leaf.Capped() != nil {
		wait = oversubscribeDelay
	}
	for k := range c.resources {
		r, need := &c.resources[k], c.resourceNeed(x.terms, k)
		lacks := need - (r.capacity - r.used) - c.amountBeingFreed(k)
		switch {
		case need == 0:
		case lacks <= 0 && (r.reservedFor == nil || r.reservedFor == x || r.reservedFor.terms.isFiller() || c.fits(x.terms)):
		case c.preemption.preemptibleRuns > 0 && len(c.selectRunsToPreempt(x, k, lacks)) > 0:
		case k > resCores:
			wait = max(wait, c.longestRunInLine(c.lineIndex(k)))
		case !x.terms.needsScarce():
			wait = oversubscribeDelay
		}
	}
	return wait
}

// takesBids reports whether a peer's release knows bids.
func (c *peerSelector) takesBids(p PeerID) bool {
	m, _ := c.cluster.find(p)
	return m.TakesBids
}

// handBackTasksWithoutRoom returns the tasks that were granted for memory or devices which another task has taken since
// the offer. At their home node they can bid for every machine.
func (c *Core) handBackTasksWithoutRoom(u *uplink) {
	for _, h := range u.jobList {
		mayBid := h.hasUnstarted() && h.terms.needsScarce() && h.id.Home == u.peer && c.takesBids(u.peer)
		if !mayBid || h.pendingStartAsks > 0 || h.terms.Gang > 0 || !c.lacksOfferedResource(&h.terms) {
			continue
		}
		if u.hasTurnFor(h.id) {
			continue // the task will start in the room that is kept for its job
		}
		var back []Piece
		for _, q := range h.unstartedSlots() {
			back = append(back, h.pieceOf(q))
		}
		u.handBack(h, back, cause.OfferStale)
		defer u.pruneEmptyJobs()
	}
}

// lacksOfferedResource reports whether other tasks hold or have reserved the memory or devices that a task needs.
func (c *machine) lacksOfferedResource(t *Terms) bool {
	for k := resMemory; k < len(c.resources); k++ {
		if need := c.resourceNeed(t, k); need > c.offeredAmount(k) && need > min(c.availableAmount(t, k), c.allowedForPeers(k)) {
			return true
		}
	}
	return false
}

// resourcesForOffer returns Offer.Free for a peer. A peer that cannot bid would never find a device free beside those
// that do, so it may send a task that waits in line on this machine.
func (c *Core) resourcesForOffer(u *uplink) []task.Need {
	free := c.offeredResources(u.peer)
	switch {
	case c.takesBids(u.peer):
		if c.cfg.Memory > 0 && len(free) <= task.MaxNamed {
			free = append(free, task.Need{Name: task.Memory, Amount: c.offeredAmount(resMemory)})
		}
	case u.unstartedTasks() == 0 && slices.ContainsFunc(c.activeUplinks, (*uplink).hasBids):
		for _, s := range c.cfg.Has {
			if k := slices.IndexFunc(free, func(n task.Need) bool { return n.Name == s.Name }); k >= 0 {
				free[k].Amount = s.Amount
			}
		}
	}
	return free
}
