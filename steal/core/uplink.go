package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/steal/cost"
)

// linkState is the holder's view of its channel to a grantor.
type linkState uint8

const (
	linkClosed    linkState = iota
	linkHelloSent           // the holder has sent Hello, and awaits the Ack
	linkOpen                // the grantor has acknowledged the Hello
)

// An uplink is the holder's end of a channel to a grantor, or to a peer that is being asked for work. It has the number
// of the current connection (its epoch), its leases and the tasks held over it. The holder opens the connections, so it
// also numbers them.
type uplink struct {
	grantorTasks   uint64        // roughly how many tasks the grantor had left at its last grant
	grantorTasksAt time.Duration // when that grant arrived

	*stepContext
	peer            PeerID
	peerIncarnation uint64 // the peer's start count (incarnation), or 0 if unknown
	session         uint32 // counts how often held tasks were forgotten; see abandonGrantor
	epoch           uint64
	state           linkState

	controlSeq, dataSeq uint64 // numbers of the last frames sent on each of the two streams
	lastReceivedSeq     uint64 // number of the last frame received
	lastAppliedGrant    uint64 // number of the last grant applied
	heartbeatCount      uint64
	unackedHeartbeats   []sentHeartbeat
	ackedInEpoch        bool          // an Ack has arrived on the current connection
	ackedBeatSentAt     time.Duration // when the last acknowledged heartbeat was sent
	rtt                 time.Duration // smoothed round-trip time of heartbeats
	lastAckAt           time.Duration // when the peer last acknowledged anything
	abandoned           bool          // this node gave up on the peer, but retains its durable jobs' started tasks
	mustListAllClaims   bool          // the next heartbeat lists all held pieces
	// nextResendAt is the earliest time at which outcomes are resent, since the home node's disk may be slow or full.
	nextResendAt  time.Duration
	resendBackoff time.Duration // the current delay between resends of outcomes; Recorded resets it to 0

	nextHeartbeatAt, redialAt, probeAt, redialBackoff, lastUsedAt time.Duration

	lanes         map[uint32]*leaseLane
	laneList      []*leaseLane
	expiryCheckAt time.Duration // no lease from the peer expires before this time
	jobs          map[JobID]*heldJob
	jobList       []*heldJob
	// pendingReport is the report of the pieces that ended in this step, or a little earlier; see shouldDelayReport.
	pendingReport       Report
	reportUrgent        bool          // pendingReport has more than forwarded outcomes, so it must not be delayed
	outcomesSentAt      time.Duration // when outcomes were last sent
	offer               ownOffer      // this node's pending offer at the peer
	invitedAt           time.Duration // when the peer last invited this node while no core was free; 0 if not recently
	transferRate        cost.Pace     // measured rate of transfers with the peer
	stealWindow         uint32        // the most tasks to request from the peer; it grows as tasks finish
	victimInfoRenewedAt time.Duration // when the record of the peer's surplus work was last kept from expiring
	pendingProofs       []JobID       // the jobs for which this node is proving that it sees their directory

	jobServices []JobService // the service of each job that is charged for held tasks, from the last Ack
	reclaim     reclaimOfferState
	bids        receivedBids

	core         *Core
	dirty        bool // a report waits to be sent; see core.dirtyUplinks
	inActiveList bool // the uplink is in core.activeUplinks
}

type sentHeartbeat struct {
	number uint64
	sentAt time.Duration
}

// uplinkTo returns the channel to a grantor, creating it if necessary.
func (c *Core) uplinkTo(p PeerID) *uplink {
	u := c.uplinks[p]
	if u == nil {
		c.pruneIdleLinks()
		u = &uplink{stepContext: c.stepContext, peer: p, session: c.minNewUplinkEpoch.session, epoch: c.minNewUplinkEpoch.epoch, lanes: make(map[uint32]*leaseLane), jobs: make(map[JobID]*heldJob), lastAckAt: c.now, redialBackoff: minRedialDelay, lastUsedAt: c.now, core: c, expiryCheckAt: never}
		c.uplinks[p] = u
	}
	if !u.inActiveList {
		u.inActiveList = true
		c.activeUplinks = append(c.activeUplinks, u)
	}
	return u
}

// dial opens the next connection (epoch) and sends the list of all held pieces. Frames of older connections are ignored
// from then on, because the list supersedes them.
func (u *uplink) dial() {
	u.epoch++
	u.state = linkHelloSent
	u.controlSeq, u.dataSeq, u.lastReceivedSeq, u.lastAppliedGrant, u.heartbeatCount = 0, 0, 0, 0, 0
	u.unackedHeartbeats = append(u.unackedHeartbeats[:0], sentHeartbeat{0, u.now})
	u.ackedInEpoch, u.mustListAllClaims, u.pendingProofs = false, false, nil
	u.nextHeartbeatAt = u.now + BeatEvery
	u.emit(Open{u.peer, u.epoch})
	claims := u.claims()
	first, rest := splitClaimPage(claims)
	u.send(Hello{Claims: first, More: len(rest) > 0})
	u.sendClaimPages(rest)
	for _, h := range u.jobList {
		for k := range h.slots {
			h.slots[k].flags &^= slotStartAsked | slotStartAllowed
		}
		h.pendingStartAsks = 0
	}
	u.resendOutcomes()
	u.wakeAt(u.now + ackTimeout)
}

// resendOutcomes resends all unacknowledged outcomes. It accompanies every full list of held pieces, because the list
// only announces that an outcome is coming.
func (u *uplink) resendOutcomes() {
	for _, h := range u.jobList {
		for k := range h.slots {
			if q := &h.slots[k]; q.state == ClaimEnded {
				u.queueOutcome(*q.outcome)
			}
		}
	}
}

func splitClaimPage(claims []Claim) (first, rest []Claim) {
	n := min(len(claims), maxClaimsPerFrame)
	return claims[:n], claims[n:]
}

func (u *uplink) sendClaimPages(rest []Claim) {
	for len(rest) > 0 {
		var first []Claim
		first, rest = splitClaimPage(rest)
		u.send(Page{Claims: first, More: len(rest) > 0})
	}
}

// closeLink closes the channel. It is redialled after a backoff if it is still needed.
func (c *Core) closeLink(u *uplink) {
	u.pendingReport = Report{}
	if u.state == linkClosed {
		return // an offer that waits for the next epoch still does
	}
	u.state, u.offer = linkClosed, ownOffer{}
	c.dropBids(u)
	c.emit(Close{u.peer, u.epoch})
	u.redialAt = c.now + c.jitter(u.redialBackoff)
	u.redialBackoff = min(2*u.redialBackoff, maxRedialDelay)
	c.thief.handleLinkClosed(c, u)
	c.wakeAt(u.redialAt)
}

// closeUnused closes a channel that is no longer needed.
func (u *uplink) closeUnused() {
	u.state, u.bids = linkClosed, receivedBids{}
	u.emit(Close{u.peer, u.epoch})
}

// isIdle reports whether nothing is held from the peer or wanted of it. Such an uplink remembers its connection number,
// but steps skip it until it is needed again.
func (u *uplink) isIdle() bool {
	return u.state == linkClosed && u.holdsNothing() && u.offer.number == 0 && !u.dirty && u.invitedAt == 0 && u.reclaim.expiresAt == 0 && !u.hasBids()
}

// handleBrokenLink records that a connection has ended. This alone does not end any lease.
func (c *Core) handleBrokenLink(ev Broken) {
	if ev.Up {
		if u := c.uplinks[ev.Peer]; u != nil && u.epoch == ev.Epoch {
			c.closeLink(u)
		}
		return
	}
	if d := c.downlinks[ev.Peer]; d != nil && d.epoch == ev.Epoch {
		d.disconnected = true // no grants until the peer's next Hello
		d.offers = nil
		c.recheckStartFailuresSoon()
	}
}

// coalesceHeartbeats coalesces the wake-ups of idle channels. When an idle node receives a heartbeat, it also sends its
// own heartbeats that are due soon, as it does when one of them is due. The heartbeats of all idle nodes thus come to
// coincide, and a node wakes up no more often with many standing offers than with one. Every heartbeat and Ack moves
// lease deadlines, so their timers are recomputed to avoid a wake-up at an outdated deadline.
func (c *Core) coalesceHeartbeats(received Message) {
	if c.allocatedCores() > 0 || len(c.allJobs) > 0 {
		return
	}
	_, beat := received.(Beat)
	if _, answer := received.(Ack); !beat && !answer {
		return
	}
	c.expiryCheckAt = c.now
	for _, u := range c.activeUplinks {
		u.expiryCheckAt = c.now
	}
	c.tick(beat)
}

// isHeartbeatDue reports whether a heartbeat is due on any channel.
func (c *Core) isHeartbeatDue() bool {
	return slices.ContainsFunc(c.activeUplinks, func(u *uplink) bool { return u.state == linkOpen && c.now >= u.nextHeartbeatAt })
}

// maintainLink dials, sends heartbeats and detects silence on a channel. If beats is set, an idle channel sends its
// heartbeat early.
func (c *Core) maintainLink(u *uplink, beats bool) {
	wanted := !u.holdsNothing() || c.thief.needsLink(u) || u.hasBids()
	if u.state == linkClosed {
		if wanted && c.now >= u.redialAt {
			u.dial()
		} else if wanted {
			c.wakeAt(u.redialAt)
		}
		if u.state == linkClosed {
			return
		}
	}
	if !wanted && u.state == linkOpen && len(u.unackedHeartbeats) == 0 {
		if end := u.ackedBeatSentAt + LeaseTTL - BeatEvery; c.now < end {
			c.wakeAt(end)
		} else {
			u.closeUnused() // the grantor is about to expire the channel, and would refuse the next offer
		}
		return
	}
	if len(u.unackedHeartbeats) > 0 && c.now >= u.unackedHeartbeats[0].sentAt+ackTimeout {
		c.thief.handleSilentPeer(c, u)
		c.closeLink(u)
		return
	}
	due := u.nextHeartbeatAt
	if beats && u.holdsNothing() {
		due -= idleHeartbeatInterval / 2
	}
	if u.state == linkOpen && wanted && c.now >= due {
		u.sendHeartbeat()
	}
	if len(u.unackedHeartbeats) > 0 {
		c.wakeAt(u.unackedHeartbeats[0].sentAt + ackTimeout)
	}
	if wanted {
		u.lastUsedAt = c.now
		if u.state == linkOpen {
			c.wakeAt(u.nextHeartbeatAt)
		}
	}
}

func (u *uplink) sendHeartbeat() {
	u.flush() // report ended pieces before sending a list that omits them
	u.heartbeatCount++
	every := BeatEvery
	if u.holdsNothing() {
		every = idleHeartbeatInterval
	}
	u.nextHeartbeatAt = u.now + every
	u.unackedHeartbeats = append(u.unackedHeartbeats, sentHeartbeat{u.heartbeatCount, u.now})
	b := Beat{N: u.heartbeatCount, Applied: u.lastAppliedGrant, Digest: u.heldPiecesChecksum(), Full: u.mustListAllClaims, Descendants: u.core.descendants.reportsFor(u)}
	var rest []Claim
	if u.shouldResend() || u.mustListAllClaims {
		b.Full, u.mustListAllClaims = true, false
		b.Claims, rest = splitClaimPage(u.claims())
		b.More = len(rest) > 0
		u.resendOutcomes()
	}
	u.send(b)
	u.sendClaimPages(rest)
}

// bringHeartbeatForward moves the next heartbeat forward when an idle channel begins to hold tasks.
func (u *uplink) bringHeartbeatForward() {
	last := u.ackedBeatSentAt
	if n := len(u.unackedHeartbeats); n > 0 {
		last = u.unackedHeartbeats[n-1].sentAt
	}
	u.nextHeartbeatAt = min(u.nextHeartbeatAt, last+BeatEvery)
}

// shouldResend reports whether this heartbeat should resend the reports of ended pieces. They are first resent after a
// whole heartbeat interval without acknowledgement, and then with exponential backoff.
func (u *uplink) shouldResend() bool {
	if !u.checkAndMarkUnackedReports() || u.now < u.nextResendAt {
		return false
	}
	u.resendBackoff = min(max(BeatEvery, 2*u.resendBackoff), maxResendInterval)
	u.nextResendAt = u.now + u.resendBackoff
	return true
}

// checkAndMarkUnackedReports reports whether the report of an ended piece has been unacknowledged since the previous call, and
// marks all current reports for the next call. Streams lose nothing, but peers may.
func (u *uplink) checkAndMarkUnackedReports() (late bool) {
	for _, h := range u.jobList {
		for k := range h.slots {
			if q := &h.slots[k]; !q.isLive() {
				late = late || q.flags&slotAckOverdue != 0
				q.flags |= slotAckOverdue
			}
		}
	}
	return late
}

// popHeartbeat returns when heartbeat n was sent, and removes it and all older heartbeats from the unanswered list.
func (u *uplink) popHeartbeat(n uint64) (sent time.Duration, ok bool) {
	for k, b := range u.unackedHeartbeats {
		if b.number == n {
			u.unackedHeartbeats = slices.Delete(u.unackedHeartbeats, 0, k+1)
			return b.sentAt, true
		}
	}
	return 0, false
}

// claims returns the list of all held pieces, including ended pieces that the grantor has not acknowledged yet.
func (u *uplink) claims() (all []Claim) {
	for _, h := range u.jobList {
		for k := range h.slots {
			q := &h.slots[k]
			all = append(all, Claim{Piece: h.pieceOf(q), State: q.state, Warrant: q.warrant})
		}
	}
	return all
}

// heldPiecesChecksum returns a checksum of the held pieces that have no reported end. It does not depend on their order or on how
// spans are split, so both sides compute the same value.
func (u *uplink) heldPiecesChecksum() (d uint64) {
	for _, h := range u.jobList {
		for k := range h.slots {
			if q := &h.slots[k]; q.isLive() {
				d += pieceChecksum(h.pieceOf(q))
			}
		}
	}
	return d
}

// pieceChecksum returns the checksum of a piece. The checksums of adjacent pieces add up to the checksum of their union.
func pieceChecksum(p Piece) uint64 {
	h := mixHash(p.Job.Seq ^ mixHash(p.Attempt.Incarnation^mixHash(uint64(p.Attempt.N))))
	for _, b := range []byte(p.Job.Home) {
		h = mixHash(h ^ uint64(b))
	}
	return mixHash(h^p.Hi) - mixHash(h^p.Lo)
}

// mixHash is the finalizer of splitmix64.
func mixHash(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// hasPausedHeartbeats reports whether an open channel has skipped a heartbeat because it was not in use.
func (u *uplink) hasPausedHeartbeats() bool {
	return u.state == linkOpen && len(u.unackedHeartbeats) == 0 && u.now-u.ackedBeatSentAt > idleHeartbeatInterval
}

// send sends a message to the grantor on the current connection. The message is dropped if the channel is closed.
func (u *uplink) send(m Message) {
	if u.state == linkClosed {
		return
	}
	if _, isOffer := m.(Offer); isOffer && u.hasPausedHeartbeats() {
		// The Ack must precede the grant. The old lease could otherwise end between the two, and take the tasks with it.
		u.sendHeartbeat()
	}
	u.lastUsedAt = u.now
	f := Frame{Inc: u.cfg.Incarnation, Session: u.session, Epoch: u.epoch, Msg: m}
	// Until the Hello is acknowledged, all frames use the control stream so that they cannot overtake it.
	if r, ok := m.(Report); ok && u.cfg.Loose && len(r.Ends) == 0 && u.state == linkOpen {
		u.dataSeq++
		f.Seq, f.Data = u.dataSeq, true
	} else {
		u.controlSeq++
		f.Seq = u.controlSeq
	}
	u.emit(Send{To: u.peer, Up: true, Frame: f, Accepted: u.ackedInEpoch})
}

func (u *uplink) queueOutcome(o Outcome) {
	u.reportUrgent = true
	u.pendingReport.Outcomes = append(u.pendingReport.Outcomes, o)
	u.markDirty()
}

func (u *uplink) queueEnd(e End) {
	u.reportUrgent = true
	u.pendingReport.Ends = append(u.pendingReport.Ends, e)
	u.markDirty()
}

// markDirty schedules the uplink's pending report to be sent at the end of the step.
func (u *uplink) markDirty() {
	if !u.dirty {
		u.dirty = true
		u.core.dirtyUplinks = append(u.core.dirtyUplinks, u)
	}
}

// flush sends the collected reports of ended pieces, with and without outcomes.
func (u *uplink) flush() {
	r := u.pendingReport
	u.pendingReport, u.reportUrgent = Report{}, false
	if len(r.Outcomes) > 0 {
		u.outcomesSentAt = u.now
	}
	for len(r.Outcomes) > 0 {
		n := min(len(r.Outcomes), maxReportEntries)
		u.send(Report{Outcomes: r.Outcomes[:n]})
		r.Outcomes = r.Outcomes[n:]
	}
	for len(r.Ends) > 0 {
		n := min(len(r.Ends), maxReportEntries)
		u.send(Report{Ends: r.Ends[:n]})
		r.Ends = r.Ends[n:]
	}
}

// handleGrantorFrame handles a frame from a grantor.
func (c *Core) handleGrantorFrame(from PeerID, f *Frame) {
	u := c.uplinks[from]
	if u == nil || u.state == linkClosed || f.Session != u.session || f.Epoch != u.epoch {
		return // the frame belongs to an older connection, which a newer Hello has superseded
	}
	if f.Seq <= u.lastReceivedSeq {
		return
	}
	if _, over := f.Msg.(Refused); f.Seq != u.lastReceivedSeq+1 && !over {
		c.logf("%s: frames are missing", u.peer) // streams lose nothing, but peers may
		c.closeLink(u)
		return
	}
	u.lastReceivedSeq, u.lastUsedAt = f.Seq, c.now
	if u.peerIncarnation != f.Inc {
		c.updateGrantorIncarnation(u, f.Inc)
	}
	switch m := f.Msg.(type) {
	case Ack:
		c.handleAck(u, &m)
	case Grant:
		c.handleGrant(u, &m)
		c.finishTurn(u, m.Offer)
	case Bids:
		c.setBids(u, m.List)
	case Drop:
		for _, p := range m.Pieces {
			c.dropHeld(u, p)
		}
		u.pruneEmptyJobs()
	case Gone:
		c.handleGone(u, m.Pieces)
	case Recorded:
		u.handleRecorded(m.Pieces)
	case StartOK:
		c.startHeldGangMember(u, &m)
		u.allowStart(m.Piece)
	case Recall:
		for _, p := range m.Pieces {
			switch {
			case m.Stalled:
				c.handleYield(u, p)
			case m.Preempt:
				c.handlePreemptRecall(u, p)
			default:
				c.handleRecall(u, p)
			}
		}
		u.pruneEmptyJobs()
	case Refused:
		for _, l := range u.laneList {
			if l.expiresAt != 0 {
				c.expireLane(u, l)
			}
		}
		c.closeLink(u)
	case NoWork:
		c.thief.handleNoWork(c, u, &m)
		c.finishTurn(u, m.Offer)
	case News:
		c.handleNews(u, &m)
	case Challenge:
		u.handleChallenge(&m)
	}
}

// An epochStamp identifies one connection from a holder, and orders it among that holder's connections.
type epochStamp struct {
	incarnation uint64
	session     uint32
	epoch       uint64
}

func (s epochStamp) compare(o epochStamp) int {
	return cmp.Or(cmp.Compare(s.incarnation, o.incarnation), cmp.Compare(s.session, o.session), cmp.Compare(s.epoch, o.epoch))
}
