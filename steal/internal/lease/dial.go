package lease

import (
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file opens and closes the connections of an Uplink, and decides when a closed one is dialled again.

const (
	// minRedialDelay and maxRedialDelay bound the backoff between reconnects.
	minRedialDelay = 50 * time.Millisecond
	maxRedialDelay = 2 * time.Second
	// A grantor that is no member is dialled only every longAbsence, once it has left, has exited, or has been silent for
	// that long. An old node may hold outcomes for many such grantors, and gossip reports the return of each.
	longAbsence = 5 * time.Minute
)

// dial opens the next connection (epoch) and sends the list of all held pieces. Frames of older connections are ignored
// from then on, because the list supersedes them.
func (u *Uplink) dial() {
	u.epoch++
	u.state = linkHelloSent
	u.controlSeq, u.dataSeq, u.lastReceivedSeq, u.lastAppliedGrant, u.heartbeatCount = 0, 0, 0, 0, 0
	u.unackedHeartbeats = append(u.unackedHeartbeats[:0], sentHeartbeat{0, u.Now})
	u.ackedInEpoch, u.mustListAllClaims = false, false
	u.nextHeartbeatAt = u.Now + proto.BeatEvery
	u.Emit(proto.Open{Peer: u.peer, Epoch: u.epoch})
	claims := u.claims()
	first, rest := splitClaimPage(claims)
	u.send(proto.Hello{Claims: first, More: len(rest) > 0})
	u.sendClaimPages(rest)
	for _, h := range u.jobList {
		for k := range h.slots {
			h.slots[k].flags &^= slotStartAsked | slotStartAllowed | slotStartReported
		}
		h.pendingStartAsks = 0
	}
	u.resendOutcomes()
	u.WakeAt(u.Now + AckTimeout)
}

// resendOutcomes resends all unacknowledged outcomes. It accompanies every full list of held pieces, because the list
// only announces that an outcome is coming.
func (u *Uplink) resendOutcomes() {
	for _, h := range u.jobList {
		for k := range h.slots {
			if q := &h.slots[k]; q.State == proto.ClaimEnded {
				u.queueOutcome(*q.outcome)
			}
		}
	}
}

func splitClaimPage(claims []proto.Claim) (first, rest []proto.Claim) {
	n := min(len(claims), MaxClaimsPerFrame)
	return claims[:n], claims[n:]
}

func (u *Uplink) sendClaimPages(rest []proto.Claim) {
	for len(rest) > 0 {
		var first []proto.Claim
		first, rest = splitClaimPage(rest)
		u.send(proto.Page{Claims: first, More: len(rest) > 0})
	}
}

// closeLink closes the channel. It is redialled after a backoff if it is still needed.
func (l *Ledger) closeLink(u *Uplink) {
	u.pendingReport = proto.Report{}
	if u.state == linkClosed {
		return // an offer that waits for the next epoch still does
	}
	u.state = linkClosed
	l.Emit(proto.Close{Peer: u.peer, Epoch: u.epoch})
	u.redialAt = l.Now + l.Jitter(u.redialBackoff)
	u.redialBackoff = min(2*u.redialBackoff, maxRedialDelay)
	u.awaitsMembership = u.isGone()
	if u.awaitsMembership {
		u.redialAt = l.Now + longAbsence
	}
	l.observer.GrantorDisconnected(u, true)
	l.WakeAt(u.redialAt)
}

// isGone reports whether this node holds tasks of a grantor that is no member, and is not merely in a short outage.
func (u *Uplink) isGone() bool {
	mayBeShortOutage := !u.abandoned && !u.hasExited && u.Now-u.ackedBeatSentAt < longAbsence
	if u.HoldsNothing() || mayBeShortOutage {
		return false
	}
	_, isMember := u.Cluster.Find(u.peer)
	return !isMember && len(u.Cluster.Members) > 0 // without a list, no return would be reported
}

// RedialReturnedGrantors ends the long pause before the next dial of each grantor that is a member again. It must be called
// when the list of members has changed.
func (l *Ledger) RedialReturnedGrantors() {
	for _, u := range l.uplinks {
		if !u.awaitsMembership {
			continue
		}
		if _, isMember := l.Cluster.Find(u.peer); isMember {
			u.awaitsMembership, u.redialAt = false, l.Now
			l.WakeAt(l.Now)
		}
	}
}

// closeUnused closes a channel that is no longer needed.
func (u *Uplink) closeUnused() {
	u.state = linkClosed
	u.ledger.observer.GrantorDisconnected(u, false)
	u.Emit(proto.Close{Peer: u.peer, Epoch: u.epoch})
}

// HandleBrokenLink records that a connection has ended. This alone does not end any lease.
func (l *Ledger) HandleBrokenLink(ev proto.Broken) {
	if ev.Up {
		if u := l.uplinks[ev.Peer]; u != nil && u.epoch == ev.Epoch {
			l.closeLink(u)
		}
		return
	}
	if d := l.downlinks[ev.Peer]; d != nil && d.epoch == ev.Epoch {
		d.disconnected = true // no grants until the peer's next Hello
		l.observer.HolderDisconnected(d)
		// A later probe may fail to notice that the holder's process has exited, because the driver trusts the address of a
		// disconnected peer only for a few seconds.
		if !d.HoldsNothing() {
			l.Emit(proto.Probe{Peer: d.peer})
		}
	}
}
