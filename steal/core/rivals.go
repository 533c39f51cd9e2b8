package core

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/internal/cause"
)

// This file lets a thief choose between home nodes that compete for its cores. Before the thief asks the home node
// that it works for, it makes a conditional offer to the home node that seems furthest behind: "only if your service is
// below this limit" (Offer.Below). That node checks the condition against its current service, so an outdated report
// costs a round trip and never causes a wrong grant. Reports decay, so that every home node is tried again eventually.
//
// If every thief of a large cluster tried every home node, the new connections alone would multiply the traffic across
// racks. So a thief rarely tries a distant home node that it has never heard from, and it backs off from distant home
// nodes that decline. Each home node is still tried by many more thieves than its share needs, and one that is far
// behind sends invitations (catchup.go), which lift both limits.

const (
	// nearHomeServiceTolerance is how much more service a nearer home node may have than a farther one, and still be preferred
	// by a thief.
	nearHomeServiceTolerance = 1.25
	// localJobServiceTolerance is how much more service a node's own jobs must have than another home node before the node
	// gives up cores that they could use.
	localJobServiceTolerance = 1.1
	// declineBackoffRTTs is how many round trips a thief waits, on average, before it tries a home node that has
	// declined.
	declineBackoffRTTs = 32
	// noServiceReportBackoff is added to a thief's backoff from a home node that declined an offer without reporting its
	// service.
	noServiceReportBackoff = time.Second
	// maxServiceLimitMisses is how many more home nodes a thief tries for one free core after finding one without
	// suitable work.
	maxServiceLimitMisses = 2

	// minNeighbourhoodSize is the size of the smallest group of members that counts as a neighbourhood.
	minNeighbourhoodSize = 8
	// strangerOfferInterval is the time between two offers to distant home nodes that have never reported their
	// service, for each home node that the thief knows.
	strangerOfferInterval = 2 * time.Second
	// distantDeclineBackoff is added to a thief's backoff from a distant home node that has declined an offer. It
	// doubles each time that the node declines, up to maxDistantBackoffShift times.
	distantDeclineBackoff  = 500 * time.Millisecond
	maxDistantBackoffShift = 5
)

// A serviceReport is a thief's knowledge about the service of a peer.
type serviceReport struct {
	isHome       bool          // the peer has jobs of its own
	isBelowShare bool          // the peer's last invitation said that it is below its share
	isConfined   bool          // the peer has invited this node for work that it cannot run itself
	service      Service       // the service that the peer last reported, or 0
	weight       Weight        // the total weight of the peer's jobs, as last reported
	reportedAt   time.Duration // when the peer last reported its service
	// declineCount is the number of offers with a service limit that a distant peer has declined since its last grant.
	declineCount              uint8
	retryAt                   time.Duration // the earliest time at which the peer gets another offer with a service limit
	homeOfGrantWithoutService PeerID        // the home node of the job in the peer's last grant, if that grant reported no service
}

// findVictim returns the thief's information about a peer, or nil.
func (t *thief) findVictim(p PeerID) *victimInfo {
	for k := range t.victims {
		if t.victims[k].Peer == p {
			return &t.victims[k]
		}
	}
	return nil
}

// recordService records the service that a peer has reported, if any.
func (t *thief) recordService(now time.Duration, p PeerID, s Service) {
	if s == 0 {
		return
	}
	if b := t.findVictim(p); b != nil {
		b.isHome, b.service, b.reportedAt = true, s, now
	}
}

// recordWeight records the weight that a peer has reported.
func (t *thief) recordWeight(p PeerID, w Weight) {
	if b := t.findVictim(p); b != nil {
		b.weight = w
	}
}

// recordGrantService records the service that came with a grant. If there is one, the thief now works for the sender. A sender
// that answers an offer that has a service limit (Offer.Below) with a grant but no service runs a release that ignores
// the limit.
func (t *thief) recordGrantService(now time.Duration, p PeerID, s Service, conditional bool) {
	if s > 0 {
		t.recordService(now, p, s)
		if b := t.findVictim(p); b != nil {
			b.declineCount = 0
		}
		if t.lastGrantingHome != "" && t.lastGrantingHome != p {
			t.recentHomeSwitchUntil = now + victimInfoTTL
		}
		if t.lastGrantingHome = p; conditional {
			t.nextUnderservedOfferAt = now
		}
	} else if b := t.findVictim(p); b != nil {
		b.service, b.retryAt = 0, max(b.retryAt, now+noServiceReportBackoff)
		if conditional {
			b.retryAt = now + victimInfoTTL
		}
	}
}

// recordGrantWithoutService records the home node of the job in a grant, if the grant reports no service, as in earlier
// releases.
func (t *thief) recordGrantWithoutService(p PeerID, g *Grant) {
	if b := t.findVictim(p); b != nil {
		b.homeOfGrantWithoutService = ""
		if g.Service == 0 && len(g.Parts) > 0 && !g.Parts[0].Terms.Child {
			b.homeOfGrantWithoutService = g.Parts[0].Job.Home
		}
	}
}

// competesWithoutService reports whether two peers grant the jobs of different home nodes and report no service. A thief
// then chooses between them at random, because preferring the one with more work would starve the smaller job.
func (r *serviceReport) competesWithoutService(other *serviceReport) bool {
	return r.homeOfGrantWithoutService != "" && other.homeOfGrantWithoutService != "" && r.homeOfGrantWithoutService != other.homeOfGrantWithoutService
}

// handleServiceLimitDecline records that an offer with a service limit (Offer.Below) has brought nothing. It does not count as a
// failed try.
func (t *thief) handleServiceLimitDecline(c *peerSelector, p PeerID, s Service) {
	if b := t.findVictim(p); b != nil {
		pause, from, distant := declineBackoffRTTs*(c.now-t.requestSentAt), c.now, c.isDistant(b.Level)
		if s == 0 {
			pause += noServiceReportBackoff
		} else if !distant {
			// A thief can save up one try for each core. Cores that come free together would otherwise all go to the
			// home node that got the first of them, and a home node with long tasks would keep that gain for long.
			from = max(b.retryAt, c.now-pause*time.Duration(max(0, c.cfg.Cores-1)))
		}
		if b.retryAt = from + pause; distant {
			b.retryAt += c.jitter(distantDeclineBackoff << b.declineCount)
			b.declineCount = min(b.declineCount+1, maxDistantBackoffShift)
		}
	}
	t.recordService(c.now, p, s)
	t.currentVictim, t.nextStealAt = "", c.now
	c.wakeAt(c.now)
}

// handleServiceLimitMiss records that an offer with a service limit (Offer.Below) has failed for another reason than service.
// Usually the home node has granted its last task since the thief heard of it, so the thief tries the next home node
// that seems behind. After silence the core has been idle for too long already.
func (t *thief) handleServiceLimitMiss(c *peerSelector, p PeerID, reason cause.Cause) {
	t.handleServiceLimitDecline(c, p, 0)
	if t.serviceLimitMisses++; t.serviceLimitMisses <= maxServiceLimitMisses && reason != cause.NoAnswer {
		t.serviceLimit = 0
	}
}

// isCompetingHome reports whether b describes a home node that has work and may be asked. b may be nil.
func (t *thief) isCompetingHome(now time.Duration, b *victimInfo) bool {
	return b != nil && b.isHome && b.Surplus > 0 && !t.isBackingOff(now, b.Peer)
}

// fairVictim returns the peer to ask in place of the usual victim, and the service limit for the offer (Offer.Below),
// or 0. After a declined offer the thief returns to the home node that it works for.
func (t *thief) fairVictim(c *peerSelector, usual PeerID) (PeerID, Service) {
	u, current := t.findVictim(usual), t.findVictim(t.lastGrantingHome)
	if !t.isCompetingHome(c.now, u) || u.hasInvited && !u.isBelowShare || u.service == 0 && c.now < u.retryAt {
		return usual, 0
	}
	if !t.isCompetingHome(c.now, current) || current.service == 0 {
		current = u
	}
	if t.serviceLimit > 0 || current.service == 0 {
		return current.Peer, 0
	}
	return t.leastServedHome(c, current.Candidate, current.service)
}

// victimForFinalTry returns the home node with the most work for the last try of a thief that has recently moved between
// home nodes in a large cluster, and otherwise nil. Small jobs end sooner than the thief's information about them
// expires, so a thief that has left a large job for small ones could spend all of its tries on nearer nodes that have
// no work any more.
func (t *thief) victimForFinalTry(c *peerSelector) (largest *victimInfo) {
	if !c.isLargeCluster() || t.failedTries < maxStealTries-1 || c.now >= t.recentHomeSwitchUntil {
		return nil
	}
	for k := range t.victims {
		if b := &t.victims[k]; b.Peer != c.cfg.ID && t.isCompetingHome(c.now, b) && (largest == nil || b.Surplus > largest.Surplus) {
			largest = b
		}
	}
	if largest != nil && largest.Surplus < minLargeSurplus {
		return nil
	}
	return largest
}

// leastServedHome returns the home node that seems furthest below the service of the current one, and the limit for
// the offer. If there is none, it returns the current one and 0. Ties are broken at random, in favour of near nodes.
// A node gives up cores that its own jobs could use only to a home node that is behind even with all of its own
// cores, if it can use them.
func (t *thief) leastServedHome(c *peerSelector, current Candidate, service Service) (best PeerID, limit Service) {
	best, lowest, mayMeet := current.Peer, 1.0, c.isLargeCluster() && t.mayTryStranger(c.now)
	for k := range t.victims {
		b := &t.victims[k]
		if b.Peer == current.Peer || b.Peer == c.cfg.ID || c.now < b.retryAt || !t.isCompetingHome(c.now, b) {
			continue
		}
		if !mayMeet && c.isStranger(b) {
			continue
		}
		guess := float64(b.service)*decayFactor(c.now-b.reportedAt) + c.rng.Float64()*float64(1+b.Level)
		below := float64(service) * math.Pow(nearHomeServiceTolerance, float64(cmp.Compare(current.Level, b.Level)))
		if current.Peer == c.cfg.ID {
			below = float64(service) / localJobServiceTolerance
			if m, _ := c.cluster.find(b.Peer); !b.isConfined {
				guess = max(guess, float64(encodeService(float64(m.Cores)/b.weight.value())))
			}
		} else if b.Level < current.Level {
			// The home node adds half a core to its service (marginalService). With shares of a few cores, that would
			// cancel its advantage, and two thieves could keep working for each other's racks.
			below += float64(encodeService(0.5 / b.weight.value()))
		}
		if guess/below < lowest {
			best, limit, lowest = b.Peer, Service(min(below, math.MaxUint32)), guess/below
		}
	}
	if limit > 0 && c.isStranger(t.findVictim(best)) {
		t.lastStrangerOfferAt = c.now
	}
	return best, limit
}

// isDistant reports whether a peer lies outside this node's neighbourhood in a large cluster. The neighbourhood is the
// nearest group with at least minNeighbourhoodSize members, which is usually the rack.
func (c *peerSelector) isDistant(level uint8) bool {
	k := slices.IndexFunc(c.cluster.groups, func(g distanceGroup) bool { return g.size(c) >= minNeighbourhoodSize })
	return c.isLargeCluster() && k >= 0 && level > c.cluster.groups[k].level
}

// mayTryStranger reports whether a distant home node that has never reported its service may get an offer now. The more
// home nodes there are, the fewer thieves each of them needs, and the longer a thief waits.
func (t *thief) mayTryStranger(now time.Duration) bool {
	pause := time.Duration(0)
	for k := range t.victims {
		if t.victims[k].isHome {
			pause += strangerOfferInterval
		}
	}
	return t.lastStrangerOfferAt == 0 || now-t.lastStrangerOfferAt >= pause
}

// isStranger reports whether b describes a distant home node that has never reported its service. An offer to it
// probably needs a new connection.
func (c *peerSelector) isStranger(b *victimInfo) bool { return b.service == 0 && c.isDistant(b.Level) }

// highestService returns the highest service that another home node with waiting tasks has reported recently.
func (t *thief) highestService(now time.Duration) (highest Service) {
	for k := range t.victims {
		if b := &t.victims[k]; b.Surplus > 0 && now-b.reportedAt < victimInfoTTL {
			highest = max(highest, b.service)
		}
	}
	return highest
}

// offerToUnderserved makes an offer with a service limit to a home node that is far below its share, although this
// node's own jobs, or bids, could use all of its cores. The tree of tenants then divides the cores (tenants.go).
func (c *Core) offerToUnderserved() {
	t := &c.thief
	if t.currentVictim != "" || c.now < t.nextUnderservedOfferAt || !t.knowsVictims() {
		return
	}
	if len(c.waitingJobs) == 0 && !slices.ContainsFunc(c.activeUplinks, (*uplink).hasBids) {
		return
	}
	t.nextUnderservedOfferAt = c.now + oversubscribeInterval
	holdsUnstarted := slices.ContainsFunc(c.activeUplinks, func(u *uplink) bool { return u.unstartedTasks() > 0 })
	if holdsUnstarted || c.noWorkReason() != cause.None || c.tooManyBlockedRuns() || c.allowedForPeers(resCores) <= 0 {
		return
	}
	own := Service(math.MaxUint32)
	for j := range c.representativeJobs() {
		if !j.competesForShare() {
			return
		}
		if c.allowedTasks(j) > 0 && c.jobExclusionReason(j) == cause.None {
			own = min(own, c.tenantService(j))
		}
	}
	for _, u := range c.activeUplinks {
		if b := t.findVictim(u.peer); b != nil && b.service > 0 && slices.ContainsFunc(u.bids.list, (*bidWork).competes) {
			own = min(own, b.service)
		}
	}
	if own == math.MaxUint32 {
		return
	}
	if p, limit := t.leastServedHome(&c.peerSelector, Candidate{Peer: c.cfg.ID}, own); limit > 0 {
		t.workSource, t.currentVictim, t.requestSentAt, t.serviceLimit, t.nextUnderservedOfferAt = p, p, c.now, limit, c.now+noServiceReportBackoff
		c.offerTo(p, false)
		c.wakeAt(c.now + stealTimeout)
	}
}
