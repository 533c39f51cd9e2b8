package core

import (
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A thief looks for work at other nodes.
type thief struct {
	lifelineOfferBusy bool // no core was free when the standing offer was laid
	victims           []victimInfo
	backoffs          []peerBackoff

	lastOfferNumber        uint64 // sent
	currentVictim          PeerID
	workSource             PeerID // the peer whose work is wanted
	lastVictim             PeerID // the peer that gave us work last, of what lastStealSource has, at lastStealAt
	lastStealSource        PeerID
	lastStealDepth         uint8
	lastStealAt            time.Duration
	currentHome            PeerID        // the home node that granted tasks last
	serviceLimit           Service       // of the conditional offer that is out or has just been declined
	nextUnderservedOfferAt time.Duration // offerToUnderserved does nothing before this time
	lastStrangerOfferAt    time.Duration // when a stranger last got a conditional offer; 0 if none did
	conditionalMisses      int           // conditional offers in a row that found no work
	switchedHomeUntil      time.Duration // until then it counts as having moved between home nodes recently
	requestSentAt          time.Duration
	nextStealAt            time.Duration
	failedTries            int
	hasRoomSince           time.Duration // since when there is room; never when there is none

	lifelines     []PeerID
	lifelineOffer uint64 // the standing offer that is out; 0: none
	seenNews      []newsKey
}

// An ask is an offer of ours that lies at a peer.
type ownOffer struct {
	number        uint64
	standing      bool
	sent          bool
	busyTaskLimit uint32 // at most, beside what runs (updateBusyOffer); 0: what slow start allows
}

const (
	maxStealTries        = 3                // failed tries after which an offer is left at the lifelines
	stealTimeout         = 2 * time.Second  // for an answer, with the dial
	victimInfoTTL        = 10 * time.Second // older news of surplus is no reason to ask
	minStealBackoff      = 50 * time.Millisecond
	maxStealBackoffShift = 6
	maxKnownVictims      = 256
	maxStealWindow       = 4096
	prefetchHorizon      = time.Second          // a thief takes what it runs within about this
	maxSuggestedPeers    = 3                    // peers that a victim without work names
	prefetchMargin       = 5 * time.Millisecond // it asks while it has still a round trip and this of work,
	maxPrefetchTaskRTTs  = 64                   // unless a task is so many times longer
	maxPrefetchPerCore   = 1024                 // tasks per core that are asked for ahead
)

func (t *thief) init() { t.hasRoomSince = never }

// roomForTasks returns how many tasks this node could use: free cores, and a little ahead when
// tasks are short against a round trip.
func (c *Core) roomForTasks() int {
	if c.noWorkReason() != "" || c.tooManyBlockedRuns() {
		return 0
	}
	room, ahead, followers := c.idleCores().Ceil(), 0, uint64(0)
	if c.allFreeCoresReserved() {
		room = min(room, 0)
	}
	for j := range c.representativeJobs() {
		spare := c.allowedTasks(j)
		if spare == 0 || c.jobExclusionReason(j) != "" || !c.needsOnlyCores(&j.terms) {
			continue // it takes no core of ours
		}
		tasks := min(j.queue.Len(), spare, 1<<30)
		if room -= int(tasks); room < -c.cores*maxPrefetchPerCore {
			return 0
		}
		followers += tasks * (j.representedJobs() - 1)
	}
	room -= int(min(followers, 1<<30))
	room = min(room, c.coresAllowedForPeers().Ceil())
	for _, u := range c.activeUplinks {
		for _, h := range u.jobList {
			ahead = max(ahead, c.prefetchCount(u, c.estimator.meanRunTime(&h.terms)))
			if c.needsOnlyCores(&h.terms) {
				room -= int(h.unstartedCount)
			}
		}
	}
	return max(0, room+ahead)
}

// coresAllowedForPeers returns how many more cores the ceilings of shares leave to work of other homes: to that without a tenant of its own here, and to each tenant
// that is declared here.
func (c *machine) coresAllowedForPeers() task.Amount {
	if len(c.cfg.Shares) == 0 {
		return c.resources[resCores].capacity
	}
	all := int64(c.resources[resCores].capacity)
	left := min(all, c.tenants.peersGroup.Spare(resCores))
	for _, s := range c.cfg.Shares {
		if s.Tenant != task.OwnTenant && s.Tenant != task.PeersTenant && !strings.Contains(s.Tenant, "/") {
			left += min(all, c.tenants.queue.Root().At(s.Tenant).Spare(resCores))
		}
	}
	return task.Amount(min(left, all))
}

// prefetchCount returns how many tasks to ask for beyond those that free cores can take: what
// the cores run in a round trip, and at least one where that would be missed. The window of slow
// start bounds it, too: many small grants would bring as much, and cost more.
func (c *Core) prefetchCount(u *uplink, each time.Duration) int {
	trip := min(u.rtt, prefetchHorizon/2) + prefetchMargin
	if each > maxPrefetchTaskRTTs*trip {
		return 0
	}
	window := max(c.cores, int(u.stealWindow))
	return min(c.cores*maxPrefetchPerCore, window, int(time.Duration(c.cores)*trip/each)+1)
}

// seekWork asks the next victim while there is room, and leaves standing offers after
// several refusals.
func (c *Core) seekWork() {
	if c.noWorkReason() == "" {
		for _, u := range c.activeUplinks {
			c.updateBusyOffer(u)
		}
	}
	t := &c.thief
	room, kept := c.roomForTasks(), c.deferredDemand()
	if room <= 0 {
		t.hasRoomSince = never
		c.thief.withdrawLifelineOffers(c)
		if kept.tasks == 0 {
			c.offerToUnderserved()
			return
		}
	} else if t.hasRoomSince == never {
		t.hasRoomSince = c.now
	}
	if freed := c.takeFreedFlag(); t.lifelineOffer != 0 && (t.lifelineOfferBusy && c.freeCores() > 0 || freed) {
		t.withdrawLifelineOffers(c) // it says that no core is free, or no device: a victim with little would keep it
		c.placeLifelineOffers()
	}
	if t.currentVictim != "" {
		return
	}
	if c.now < t.nextStealAt {
		c.wakeAt(t.nextStealAt)
		return
	}
	if p, source, ok := c.chooseVictim(c.hasGrantedTo); ok && t.failedTries < maxStealTries {
		p, t.serviceLimit = t.fairVictim(&c.peerSelector, p)
		t.consumeInvitation(source)
		t.workSource, t.currentVictim, t.requestSentAt = source, p, c.now
		c.offerTo(t.currentVictim, false)
		c.wakeAt(c.now + stealTimeout)
		return
	}
	t.failedTries, t.serviceLimit, t.conditionalMisses = 0, 0, 0
	t.nextStealAt = c.now + c.jitter(time.Second)
	if t.knowsVictims() || c.lagAllowance() > 0 {
		c.wakeAt(t.nextStealAt)
	}
	if kept.tasks > 0 {
		c.serveOffersSoon() // the waiting peers are answered that there is nothing
		c.wakeAt(c.now)
	}
	if t.lifelineOffer == 0 && room > 0 && c.lagAllowance() == 0 {
		c.placeLifelineOffers()
	}
	if c.freeCores() > 0 {
		c.scheduleRebalance()
	}
}

// offerTo puts an offer at a peer: at once on an open channel, else when it opens.
func (c *Core) offerTo(p PeerID, standing bool) {
	u := c.uplinkTo(p)
	n := c.thief.lifelineOffer
	if !standing {
		c.thief.lastOfferNumber++
		n = c.thief.lastOfferNumber
	}
	u.offer = ownOffer{number: n, standing: standing}
	if u.state == linkOpen {
		c.sendOffer(u)
		c.wakeAt(u.nextHeartbeatAt)
	} else {
		c.wakeAt(max(c.now, u.redialAt))
	}
}

func (c *Core) sendOffer(u *uplink) {
	if u.offer.busyTaskLimit > 0 && !u.offer.sent {
		u.offer.sent = true
		u.send(c.buildBusyOffer(u))
		return
	}
	room := c.roomForTasks()
	var more combinedDemand
	var below Service
	if !u.offer.standing {
		more = c.deferredDemand()
		if u.peer == c.thief.currentVictim && c.thief.serviceLimit > 0 {
			below, room = c.thief.serviceLimit, max(room, 1)
		}
	}
	if room <= 0 && more.tasks == 0 || u.offer.sent {
		return
	}
	u.offer.sent = true
	w := max(u.stealWindow, uint32(max(1, c.freeCores())))
	if room <= 0 {
		w = 0 // it is for others
	}
	o := Offer{N: u.offer.number, Standing: u.offer.standing, Cores: int32(min(c.freeCores(), c.coresAllowedForPeers().Ceil())) + more.cores, Tasks: min(w, uint32(room+c.cores*maxPrefetchPerCore)) + more.tasks,
		Time: time.Duration(c.cores)*prefetchHorizon + more.work, Memory: c.cfg.Memory, Kinds: c.cfg.Kinds, Labels: c.cfg.Labels, Functions: c.functionHashes, Free: c.offeredResources(u.peer), Below: below}
	if c.thief.hasRoomSince != never {
		o.Waiting = c.now - c.thief.hasRoomSince
	}
	u.send(o)
}

// needsLink reports whether the thief needs a channel.
func (t *thief) needsLink(u *uplink) bool { return u.offer.number != 0 }

// handleLinkOpened sends the offer that waited for the channel.
func (t *thief) handleLinkOpened(c *Core, u *uplink) {
	if u.offer.number != 0 {
		c.sendOffer(u)
	}
}

// handleLinkClosed handles the end of a channel, and of the offer that lay there: an offer lasts one epoch.
func (t *thief) handleLinkClosed(c *Core, u *uplink) {
	if t.currentVictim == u.peer {
		t.recordFailedSteal(c, u.peer, reasonNoAnswer)
	}
	if t.lifelineOffer != 0 && slices.Contains(t.lifelines, u.peer) {
		u.offer = ownOffer{number: t.lifelineOffer, standing: true} // laid anew with the next epoch
	}
}

func (t *thief) handleSilentPeer(c *Core, u *uplink) {
	t.backOff(c, u.peer, reasonNoAnswer)
}

func (t *thief) recordFailedSteal(c *Core, p PeerID, reason string) {
	c.steals.recordFailure(p, c.cluster.levelOf(p), reason)
	t.backOff(c, p, reason)
	if t.serviceLimit > 0 {
		t.handleMissed(&c.peerSelector, p, reason)
		return
	}
	t.currentVictim = ""
	t.failedTries++
	if c.isLargeCluster() {
		c.serveOffersSoon() // peers that wait for what we would have got are answered
	}
	if t.nextStealAt = c.now; c.lagAllowance() > 0 {
		t.nextStealAt += c.jitter(c.lagAllowance() / 2)
	}
	c.wakeAt(t.nextStealAt)
}

// handleOfferGranted takes a grant in answer to an offer. stale: the offer was withdrawn.
func (t *thief) handleOfferGranted(c *Core, u *uplink, n uint64, parts []Part, rest time.Duration) (stale bool) {
	c.serveOffersSoon()
	if n == 0 {
		return false
	}
	stale = u.offer.number != n
	if !stale { // the first answer consumes the standing offer wherever it lies; here a question may have taken its place
		u.offer = ownOffer{}
		t.withdrawLifelineOffers(c)
	}
	t.recordLastVictim(u.peer, c.now, parts)
	if t.currentVictim == u.peer {
		c.observeStealLatency(c.cluster.levelOf(u.peer), c.now-t.requestSentAt)
		t.currentVictim, t.serviceLimit, t.conditionalMisses = "", 0, 0
	}
	t.failedTries, t.nextStealAt = 0, c.now
	t.backoffs = slices.DeleteFunc(t.backoffs, func(s peerBackoff) bool { return s.peer == u.peer })
	t.updateVictims(c.now, []Candidate{{Peer: u.peer, Level: c.cluster.levelOf(u.peer), Surplus: rest}})
	return stale
}

func (t *thief) handleNoWork(c *Core, u *uplink, m *NoWork) {
	if u.offer.number != m.Offer || u.offer.standing {
		return
	}
	u.offer = ownOffer{}
	t.restoreLifelineOffer(c, u)
	if m.Reason == reasonServiceAboveLimit && t.currentVictim == u.peer {
		t.recordWeight(u.peer, m.Weight)
		t.handleDeclined(&c.peerSelector, u.peer, m.Service)
		return
	}
	t.addSuggestedVictims(c, m.Ask)
	for k := range t.victims {
		if t.victims[k].Peer == u.peer {
			t.victims[k].Surplus = 0
		}
	}
	if t.currentVictim == u.peer {
		c.observeStealLatency(c.cluster.levelOf(u.peer), c.now-t.requestSentAt)
		t.recordFailedSteal(c, u.peer, m.Reason)
	}
}

// restoreLifelineOffer restores the standing offer at a lifeline after a question has replaced it.
func (t *thief) restoreLifelineOffer(c *Core, u *uplink) {
	if t.lifelineOffer != 0 && u.offer.number == 0 && slices.Contains(t.lifelines, u.peer) {
		c.offerTo(u.peer, true)
	}
}

// growStealWindow opens the window: as many tasks more may be asked for as have ended.
func (u *uplink) growStealWindow(n uint64) {
	u.stealWindow = min(maxStealWindow, u.stealWindow+uint32(min(n, maxStealWindow)))
}

func (c *Core) checkStealTimeout() {
	t := &c.thief
	if t.currentVictim == "" {
		return
	}
	if at := t.requestSentAt + stealTimeout + c.lagAllowance(); c.now < at {
		c.wakeAt(at)
		return
	}
	if u := c.uplinks[t.currentVictim]; u != nil {
		u.offer = ownOffer{}
		if u.state == linkOpen {
			u.send(Withdraw{t.lastOfferNumber})
		}
		t.restoreLifelineOffer(c, u)
	}
	t.recordFailedSteal(c, t.currentVictim, reasonNoAnswer)
}
