package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/internal/cause"
)

// A victimInfo is the thief's latest information about a peer that may have surplus work.
type victimInfo struct {
	Candidate
	serviceReport
	updatedAt  time.Duration
	hasInvited bool // the peer has invited this node since this node last asked it for work
}

// A peerBackoff keeps the thief from asking a peer for work until retryAt.
type peerBackoff struct {
	peer         PeerID
	retryAt      time.Duration
	failureCount uint
	reason       cause.Cause
}

// updateVictims records news of the peers' surplus. Beyond maxKnownVictims, it forgets the least recently updated
// peers.
func (t *thief) updateVictims(now time.Duration, list []Candidate) {
	for _, c := range list {
		var was victimInfo
		if k := slices.IndexFunc(t.victims, func(b victimInfo) bool { return b.Peer == c.Peer }); k >= 0 {
			was = t.victims[k]
			t.victims = slices.Delete(t.victims, k, k+1)
		}
		was.isHome = was.isHome || c.Home
		t.victims = append(t.victims, victimInfo{c, was.serviceReport, now - c.Age, was.hasInvited})
	}
	if over := len(t.victims) - maxKnownVictims; over > 0 {
		t.victims = slices.Delete(t.victims, 0, over)
	}
}

// refreshVictimInfo keeps the information about a peer's waiting work from expiring while this node runs the peer's tasks,
// which may take longer than victimInfoTTL.
func (t *thief) refreshVictimInfo(now time.Duration, u *uplink) {
	if now-u.victimInfoRenewedAt < victimInfoTTL/8 {
		return
	}
	u.victimInfoRenewedAt = now
	if k := slices.IndexFunc(t.victims, func(b victimInfo) bool { return b.Peer == u.peer }); k >= 0 {
		t.victims[k].updatedAt = now
	}
}

// earlyRetryAt returns when to ask a peer again that has not answered for the first time, or never. A request gets no
// answer if the peer has just closed an idle channel, and a whole pause would then lose the start of a short job.
func (t *thief) earlyRetryAt(now time.Duration) time.Duration {
	at := never
	for _, s := range t.backoffs {
		if s.reason == cause.NoAnswer && s.failureCount == 1 && s.retryAt > now {
			at = min(at, s.retryAt)
		}
	}
	return at
}

// retryPassedOver lets the thief ask p again at once if p has refused tasks that other cores would finish sooner. It is
// called when a core becomes free, which changes that forecast.
func (t *thief) retryPassedOver(now time.Duration, p PeerID) {
	if k := slices.IndexFunc(t.backoffs, func(s peerBackoff) bool { return s.peer == p && s.reason == cause.FinishesLater }); k >= 0 {
		t.backoffs = slices.Delete(t.backoffs, k, k+1)
		t.failedTries, t.nextStealAt = 0, now
	}
}

// recordInvitation makes a peer that has invited this node the preferred next victim.
func (t *thief) recordInvitation(now time.Duration, c Candidate) {
	// End a backoff that was due to a lack of work, because the peer has work now.
	t.backoffs = slices.DeleteFunc(t.backoffs, func(s peerBackoff) bool { return s.peer == c.Peer && s.reason != cause.NoAnswer })
	t.updateVictims(now, []Candidate{c})
	b := &t.victims[len(t.victims)-1]
	b.hasInvited, b.isBelowShare = true, false
}

// knowsVictims reports whether any peer is believed to have work, or recently was.
func (t *thief) knowsVictims() bool { return len(t.victims) > 0 }

// knowsOtherHomesWork reports whether another node has recently announced waiting tasks of its own jobs.
func (t *thief) knowsOtherHomesWork(now time.Duration) bool {
	return slices.ContainsFunc(t.victims, func(b victimInfo) bool { return b.isHome && b.Surplus > 0 && now-b.updatedAt < victimInfoTTL })
}

// isSearching reports whether the thief is asking a peer for work, or is about to, and has not given up yet.
func (t *thief) isSearching() bool {
	hasGivenUp := t.lifelineOffer != 0 || len(t.lifelines) == 0
	return t.currentVictim != "" || t.hasRoomSince != never && !hasGivenUp
}

func (t *thief) forgetPeer(p PeerID) {
	t.victims = slices.DeleteFunc(t.victims, func(b victimInfo) bool { return b.Peer == p })
	if t.lastVictim == p {
		t.lastVictim = ""
	}
}

// pickVictim picks two random peers from the nearest distance level that is believed to have surplus work, and returns
// the peer with more work (Mitzenmacher's power of two choices). A peer that has invited this node comes first, once
// per invitation. Its tasks can start nowhere else, and it would never win against a peer with more work.
func (t *thief) pickVictim(c *peerSelector) (victimInfo, bool) {
	t.backoffs = slices.DeleteFunc(t.backoffs, func(s peerBackoff) bool { return c.now >= s.retryAt+minStealBackoff<<maxStealBackoffShift })
	t.victims = slices.DeleteFunc(t.victims, func(b victimInfo) bool { return c.now-b.updatedAt > victimInfoTTL })
	var near []victimInfo
	plenty := t.failedTries > 0 && c.knowsLargeSurplus() || c.extraAnswerTimeout() > 0
	for _, b := range t.victims {
		if b.Surplus <= 0 || b.Peer == c.cfg.ID || t.isBackingOff(c.now, b.Peer) || plenty && b.hasOnlyPrefetched() {
			continue
		}
		if len(near) > 0 && (b.hasInvited && !near[0].hasInvited || b.hasInvited == near[0].hasInvited && b.Level < near[0].Level) {
			near = near[:0]
		}
		if len(near) == 0 || b.hasInvited == near[0].hasInvited && b.Level == near[0].Level {
			near = append(near, b)
		}
	}
	if len(near) == 0 {
		return victimInfo{}, false
	}
	a := c.rng.IntN(len(near))
	if len(near) > 1 {
		b := c.rng.IntN(len(near) - 1)
		if b >= a {
			b++
		}
		if near[b].Surplus > near[a].Surplus && !near[b].competesWithoutService(&near[a].serviceReport) {
			a = b
		}
	}
	return near[a], true
}

// clearInviterPriority ends the priority that an invitation gave to a peer.
func (t *thief) clearInviterPriority(p PeerID) {
	if k := slices.IndexFunc(t.victims, func(b victimInfo) bool { return b.Peer == p }); k >= 0 {
		t.victims[k].hasInvited = false
	}
}

func (t *thief) isBackingOff(now time.Duration, p PeerID) bool {
	return slices.ContainsFunc(t.backoffs, func(s peerBackoff) bool { return s.peer == p && now < s.retryAt })
}

// endBackoff lets the thief ask a peer again at once.
func (t *thief) endBackoff(p PeerID) {
	t.backoffs = slices.DeleteFunc(t.backoffs, func(s peerBackoff) bool { return s.peer == p })
}

// backOff keeps the thief from asking a peer for a while. The delay doubles with each consecutive failure.
func (t *thief) backOff(c *Core, p PeerID, reason cause.Cause) {
	k := slices.IndexFunc(t.backoffs, func(s peerBackoff) bool { return s.peer == p })
	if k < 0 {
		k = len(t.backoffs)
		t.backoffs = append(t.backoffs, peerBackoff{peer: p})
	}
	s := &t.backoffs[k]
	s.retryAt = c.now + c.jitter(minStealBackoff<<min(s.failureCount, maxStealBackoffShift))
	s.failureCount++
	s.reason = reason
}

// addSuggestedVictims adds the peers that a NoWork message suggests as possible victims, with low confidence. It does
// not overwrite existing information about a peer.
func (t *thief) addSuggestedVictims(c *Core, peers []PeerID) {
	for _, p := range peers[:min(len(peers), maxSuggestedPeers)] {
		_, member := c.cluster.find(p)
		if member && p != c.cfg.ID && !slices.ContainsFunc(t.victims, func(b victimInfo) bool { return b.Peer == p }) {
			t.updateVictims(c.now, []Candidate{{Peer: p, Level: c.cluster.levelOf(p), Surplus: defaultRunTime, Age: victimInfoTTL / 2}})
		}
	}
}

// suggestVictims returns the nearest peers that are believed to have surplus work, for a refused thief to ask next.
func (c *peerSelector) suggestVictims(thief PeerID) (names []PeerID) {
	var all []victimInfo
	for _, b := range c.thief.victims {
		if b.Surplus > 0 && b.Peer != thief && c.now-b.updatedAt < victimInfoTTL/2 {
			all = append(all, b)
		}
	}
	slices.SortStableFunc(all, func(a, b victimInfo) int {
		return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(b.Surplus, a.Surplus))
	})
	for _, b := range all[:min(len(all), maxSuggestedPeers)] {
		names = append(names, b.Peer)
	}
	return names
}
