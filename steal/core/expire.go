package core

import (
	"slices"
	"time"
)

// This file handles silent peers. It decides when a grantor expires a holder's lease, when the grantor suspects its own
// connectivity instead, and when a node forgets a peer that is gone.

// expireHolders takes tasks back from holders that have sent no heartbeat for LeaseTTL.
func (c *Core) expireHolders() {
	c.watchItself()
	if c.now < c.expireAt {
		c.alarm(c.expireAt)
		return
	}
	c.expireAt = never
	defer c.putToSleep()
	doubt := c.doubtsItself()
	for _, d := range c.downList {
		if !d.open && d.empty() {
			continue
		}
		if c.now < d.expires {
			c.expiry(d.expires)
			continue
		}
		if doubt && !d.spared {
			d.spared = true
			d.expires = c.now + LeaseTTL
			c.expiry(d.expires)
			c.stats.SuspectedSelf++
			continue
		}
		c.expire(d)
	}
}

// watchItself requests a step every second while any peer holds tasks, so that a freeze of this process can be measured
// to within a second.
func (c *grantor) watchItself() {
	if slices.ContainsFunc(c.downList, func(d *downlink) bool { return !d.empty() }) {
		c.alarm(c.now + BeatEvery)
	}
}

// expiry schedules a check of the leases no later than at.
func (c *grantor) expiry(at time.Duration) {
	c.expireAt = min(c.expireAt, at)
	c.alarm(c.expireAt)
}

func (c *grantor) putToSleep() {
	c.downList = slices.DeleteFunc(c.downList, func(d *downlink) bool { d.listed = !d.asleep(); return !d.listed })
}

// doubtsItself reports whether so many holders are silent that this node is probably at fault: more than a third of
// them, and more than one.
func (c *grantor) doubtsItself() bool {
	silent, all := 0, 0
	for _, d := range c.downList {
		if d.empty() {
			continue
		}
		all++
		if c.now-d.heard > LeaseTTL/2 {
			silent++
		}
	}
	return silent > 1 && silent*3 > all
}

// expire ends a peer's leases. Later frames of its epoch are refused.
func (c *Core) expire(d *downlink) {
	if !d.empty() {
		c.stats.LeasesExpired++
		c.note("lease of %s is over", d.peer)
	}
	d.open = false
	d.offers = nil
	c.lookElsewhere()
	for _, id := range slices.Clone(d.order) {
		for _, h := range slices.Clone(d.jobs[id]) {
			for _, part := range d.takeOut(id, h.Span, func(o *hold) bool { return o.attempt == h.attempt && o.limbo == 0 }) {
				c.holdEnded(d, Piece{id, part.Span, part.attempt}, part, EndLost, "")
			}
		}
	}
}

// inLimbo schedules a check of the holds in limbo no later than until.
func (c *grantor) inLimbo(until time.Duration) {
	c.limboEnds = min(c.limboEnds, until)
	c.alarm(c.limboEnds)
}

// endLimbo ends the holds that have reached the end of their limbo, because the commands of the holder's old
// incarnation must be dead by now.
func (c *Core) endLimbo() {
	if c.now < c.limboEnds {
		c.alarm(c.limboEnds)
		return
	}
	c.limboEnds = never
	for _, d := range c.downList {
		for _, id := range slices.Clone(d.order) {
			for _, h := range slices.Clone(d.jobs[id]) {
				switch {
				case h.limbo == 0:
				case c.now < h.limbo:
					c.inLimbo(h.limbo)
				default:
					for _, part := range d.takeOut(id, h.Span, func(o *hold) bool { return o.attempt == h.attempt && o.limbo != 0 }) {
						c.holdEnded(d, Piece{id, part.Span, part.attempt}, part, EndLost, "")
					}
				}
			}
		}
	}
}

// shift postpones all deadlines that this node keeps as a grantor by gap, the duration of a freeze.
func (c *Core) shift(gap time.Duration) {
	for _, d := range c.downList {
		d.expires += gap
		d.heard += gap
		for _, id := range d.order {
			for k := range d.jobs[id] {
				if h := &d.jobs[id][k]; h.limbo != 0 {
					h.limbo += gap
				}
			}
		}
	}
	c.began += gap
}

// linkMemory is how long an unused link is remembered. It is several times longer than any lease or protocol timeout.
const linkMemory = time.Minute

// forgetLinks deletes the links to peers that are gone, since a node may meet any number of peers during its life. A
// link must be remembered, to order its Hello messages, until none of its frames can still be in flight.
//
// forgetLinks is called whenever a link is created, and scans all links at most once per linkMemory. The number of
// links is therefore limited to the current peers and the peers seen within two minutes.
func (c *Core) forgetLinks() {
	if c.now < c.forgetAt {
		return
	}
	c.forgetAt = c.now + linkMemory
	for _, u := range c.ups {
		if !u.listed && u.asleep() && c.now-u.usedAt >= linkMemory {
			c.forgetUplink(u)
		}
	}
	for p, d := range c.downs {
		if !d.listed && d.asleep() && !d.offering && c.now-d.heard >= linkMemory {
			delete(c.downs, p)
		}
	}
}

// forgetUplink deletes an uplink, but records its session and epoch as the minimum for all future uplinks. A grantor
// that remembers the link for longer would ignore a Hello with older numbers.
func (c *holder) forgetUplink(u *uplink) {
	c.above.session = max(c.above.session, u.session)
	c.above.epoch = max(c.above.epoch, u.epoch)
	delete(c.ups, u.peer)
}
