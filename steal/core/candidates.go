package core

import (
	"cmp"
	"slices"
	"time"
)

type victimInfo struct {
	Candidate
	serviceReport
	updatedAt  time.Duration
	hasInvited bool // it has invited us since we asked it last
}

// A shun keeps a peer from being asked for a while.
type peerBackoff struct {
	peer         PeerID
	retryAt      time.Duration
	failureCount uint
	reason       string
}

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

// renewVictim keeps the belief in a peer's surplus while we run its tasks: these may take longer than a belief lasts.
func (t *thief) renewVictim(now time.Duration, u *uplink) {
	if now-u.victimInfoRenewedAt < victimInfoTTL/8 {
		return
	}
	u.victimInfoRenewedAt = now
	if k := slices.IndexFunc(t.victims, func(b victimInfo) bool { return b.Peer == u.peer }); k >= 0 {
		t.victims[k].updatedAt = now
	}
}

// recordInvitation makes a peer that has work the next candidate.
func (t *thief) recordInvitation(now time.Duration, c Candidate) {
	t.backoffs = slices.DeleteFunc(t.backoffs, func(s peerBackoff) bool { return s.peer == c.Peer && s.reason != reasonNoAnswer }) // it had nothing, and has
	t.updateVictims(now, []Candidate{c})
	b := &t.victims[len(t.victims)-1]
	b.hasInvited, b.isBelowShare = true, false
}

// knowsVictims reports whether any peer is believed to have work, or was lately.
func (t *thief) knowsVictims() bool { return len(t.victims) > 0 }

func (t *thief) forgetPeer(p PeerID) {
	t.victims = slices.DeleteFunc(t.victims, func(b victimInfo) bool { return b.Peer == p })
	if t.lastVictim == p {
		t.lastVictim = ""
	}
}

// pickVictim returns the better of two random candidates of the nearest level that is
// believed to have surplus (Mitzenmacher's power of two choices). A peer that has invited us
// comes first, once for each invitation: its work starts nowhere else, and beside a peer
// with more work it would never be the better one.
func (t *thief) pickVictim(c *peerSelector) (victimInfo, bool) {
	t.backoffs = slices.DeleteFunc(t.backoffs, func(s peerBackoff) bool { return c.now >= s.retryAt+minStealBackoff<<maxStealBackoffShift })
	t.victims = slices.DeleteFunc(t.victims, func(b victimInfo) bool { return c.now-b.updatedAt > victimInfoTTL })
	var near []victimInfo
	plenty := t.failedTries > 0 && c.knowsLargeSurplus() || c.lagAllowance() > 0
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
		if near[b].Surplus > near[a].Surplus && !near[b].competesUnreported(&near[a].serviceReport) {
			a = b
		}
	}
	return near[a], true
}

// consumeInvitation uses an invitation up.
func (t *thief) consumeInvitation(p PeerID) {
	if k := slices.IndexFunc(t.victims, func(b victimInfo) bool { return b.Peer == p }); k >= 0 {
		t.victims[k].hasInvited = false
	}
}

func (t *thief) isBackingOff(now time.Duration, p PeerID) bool {
	return slices.ContainsFunc(t.backoffs, func(s peerBackoff) bool { return s.peer == p && now < s.retryAt })
}

// backOff keeps us from asking a peer for a while, longer each time in a row.
func (t *thief) backOff(c *Core, p PeerID, reason string) {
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

// addSuggestedVictims adds the peers named in NoWork, with low confidence: beliefs from the peers themselves
// stand.
func (t *thief) addSuggestedVictims(c *Core, peers []PeerID) {
	for _, p := range peers[:min(len(peers), maxSuggestedPeers)] {
		_, member := c.cluster.find(p)
		if member && p != c.cfg.ID && !slices.ContainsFunc(t.victims, func(b victimInfo) bool { return b.Peer == p }) {
			t.updateVictims(c.now, []Candidate{{Peer: p, Level: c.cluster.levelOf(p), Surplus: defaultRunTime, Age: victimInfoTTL / 2}})
		}
	}
}

// suggestVictims returns the nearest peers that we believe to have surplus, for a thief to ask next.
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
