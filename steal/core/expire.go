package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/internal/cause"
)

// This file handles silent peers. It decides when a grantor expires a holder's lease, when the grantor suspects its own
// connectivity instead, and when a node forgets a peer that is gone.

// expireHolders takes tasks back from holders that have sent no heartbeat for LeaseTTL.
func (c *Core) expireHolders() {
	c.scheduleProcessStallCheck()
	if c.now < c.expiryCheckAt {
		c.wakeAt(c.expiryCheckAt)
		return
	}
	c.expiryCheckAt = never
	defer c.unlistIdleDownlinks()
	doubt := c.suspectsOwnNetwork()
	for _, d := range c.activeDownlinks {
		if !d.epochOpen && d.holdsNothing() {
			continue
		}
		if c.now < d.expiresAt {
			c.scheduleExpiryCheck(d.expiresAt)
			continue
		}
		if doubt && !d.leaseExtendedOnce {
			d.leaseExtendedOnce = true
			d.expiresAt = c.now + LeaseTTL
			c.scheduleExpiryCheck(d.expiresAt)
			c.stats.SuspectedSelf++
			continue
		}
		c.expireHolder(d)
	}
}

// scheduleProcessStallCheck requests a step every second while any peer holds tasks, so that a freeze of this process can be
// measured to within a second.
func (c *grantor) scheduleProcessStallCheck() {
	if slices.ContainsFunc(c.activeDownlinks, func(d *downlink) bool { return !d.holdsNothing() }) {
		c.wakeAt(c.now + BeatEvery)
	}
}

// scheduleExpiryCheck schedules a check of the leases no later than at.
func (c *grantor) scheduleExpiryCheck(at time.Duration) {
	c.expiryCheckAt = min(c.expiryCheckAt, at)
	c.wakeAt(c.expiryCheckAt)
}

func (c *grantor) unlistIdleDownlinks() {
	c.activeDownlinks = slices.DeleteFunc(c.activeDownlinks, func(d *downlink) bool { d.inActiveList = !d.isIdle(); return !d.inActiveList })
}

// suspectsOwnNetwork reports whether so many holders are silent that this node is probably at fault: more than a third
// of them, and more than one.
func (c *grantor) suspectsOwnNetwork() bool {
	silent, all := 0, 0
	for _, d := range c.activeDownlinks {
		if d.holdsNothing() {
			continue
		}
		all++
		if c.now-d.lastHeardAt > LeaseTTL/2 {
			silent++
		}
	}
	return silent > 1 && silent*3 > all
}

// expireHolder ends a peer's leases. Later frames of its current connection are refused.
func (c *Core) expireHolder(d *downlink) {
	if !d.holdsNothing() {
		c.stats.LeasesExpired++
		c.logf("lease of %s is over", d.peer)
	}
	d.epochOpen = false
	d.offers = nil
	c.recheckStartFailuresSoon()
	for _, id := range slices.Clone(d.jobIDs) {
		for _, h := range slices.Clone(d.holdsByJob[id]) {
			for _, part := range d.removeHolds(id, h.Span, func(o *hold) bool { return o.attempt == h.attempt && o.limboUntil == 0 }) {
				c.handleHoldEnded(d, Piece{id, part.Span, part.attempt}, part, EndLost, cause.None)
			}
		}
	}
}

// scheduleLimboCheck schedules a call of expireLimboHolds no later than until, when the commands of a restarted holder
// must be dead.
func (c *grantor) scheduleLimboCheck(until time.Duration) {
	c.limboCheckAt = min(c.limboCheckAt, until)
	c.wakeAt(c.limboCheckAt)
}

// expireLimboHolds takes back the pieces that holders had before they restarted, once the old leases have expired. The
// commands of the old processes must be dead by then.
func (c *Core) expireLimboHolds() {
	if c.now < c.limboCheckAt {
		c.wakeAt(c.limboCheckAt)
		return
	}
	c.limboCheckAt = never
	for _, d := range c.activeDownlinks {
		for _, id := range slices.Clone(d.jobIDs) {
			for _, h := range slices.Clone(d.holdsByJob[id]) {
				switch {
				case h.limboUntil == 0:
				case c.now < h.limboUntil:
					c.scheduleLimboCheck(h.limboUntil)
				default:
					for _, part := range d.removeHolds(id, h.Span, func(o *hold) bool { return o.attempt == h.attempt && o.limboUntil != 0 }) {
						c.handleHoldEnded(d, Piece{id, part.Span, part.attempt}, part, EndLost, cause.None)
					}
				}
			}
		}
	}
}

// postponeDeadlines postpones all deadlines that this node keeps as a grantor by gap, the duration for which this
// process was stopped or starved.
func (c *Core) postponeDeadlines(gap time.Duration) {
	for _, d := range c.activeDownlinks {
		d.expiresAt += gap
		d.lastHeardAt += gap
		for _, id := range d.jobIDs {
			for k := range d.holdsByJob[id] {
				if h := &d.holdsByJob[id][k]; h.limboUntil != 0 {
					h.limboUntil += gap
				}
			}
		}
	}
	c.startTime += gap
}

// idleLinkTTL is how long an unused link is remembered. It is several times longer than any lease or protocol timeout.
const idleLinkTTL = time.Minute

// pruneIdleLinks deletes the links to peers that are gone, since a node may meet any number of peers during its life. A
// link must be remembered, to order its Hello messages, until none of its frames can still be in flight.
//
// pruneIdleLinks is called whenever a link is created, and scans all links at most once per idleLinkTTL. The number of
// links is therefore limited to the current peers and the peers seen within two minutes.
func (c *Core) pruneIdleLinks() {
	if c.now < c.pruneLinksAt {
		return
	}
	c.pruneLinksAt = c.now + idleLinkTTL
	for _, u := range c.uplinks {
		if !u.inActiveList && u.isIdle() && c.now-u.lastUsedAt >= idleLinkTTL {
			c.forgetUplink(u)
		}
	}
	for p, d := range c.downlinks {
		if !d.inActiveList && d.isIdle() && !d.inOfferingList && c.now-d.lastHeardAt >= idleLinkTTL {
			delete(c.downlinks, p)
		}
	}
}

// forgetUplink deletes an uplink, but records its session and connection (epoch) numbers as the minimum for all future
// uplinks. A grantor that remembers the link for longer would ignore a Hello with older numbers.
func (c *holder) forgetUplink(u *uplink) {
	c.minNewUplinkEpoch.session = max(c.minNewUplinkEpoch.session, u.session)
	c.minNewUplinkEpoch.epoch = max(c.minNewUplinkEpoch.epoch, u.epoch)
	delete(c.uplinks, u.peer)
}
