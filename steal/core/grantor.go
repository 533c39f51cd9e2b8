package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/internal/cause"
	"github.com/filchsched/filch/steal/cost"
)

// A hold is the grantor's record of a piece that a peer holds.
type hold struct {
	Span
	attempt          Attempt
	epoch            uint64     // the connection in which the piece was granted or last claimed
	grantNumber      uint64     // the grant's number within its connection; 0 if claimed in a Hello
	lane             *leaseLane // this node's own lease on the piece; nil for local jobs
	fenced           bool       // a second running copy of a task could do harm
	suspect          bool
	startRecorded    bool          // the task may crash nodes, and its start has been recorded
	knownStarted     bool          // the piece is known to have started
	redirectedToHome bool          // the outcome may go directly to the job's home node
	grantedAt        time.Duration // when the piece was granted
	advancedAt       time.Duration // when the piece was last reported as advancing (subtrees.go), or 0
	prefetchedFrom   uint64        // the tasks from this index on were granted for cores that were not free yet
	recalled         bool          // the unstarted tasks were recalled for faster cores
	subHolders       []PeerID      // peers to which the holder has passed the piece on; shared slice
	limboUntil       time.Duration // if not 0, the holder has restarted, and its old commands are dead by this time
}

// A downlink is the grantor's end of a channel to a holder. A home node and a middle use it in the same way, except for
// where they report that a granted piece has ended.
type downlink struct {
	*stepContext      // nil if the field core is nil
	peer              PeerID
	helloStamp        epochStamp // identifies the current connection; from its Hello
	epoch             uint64
	helloReceived     bool // the peer has sent a Hello
	epochOpen         bool
	disconnected      bool // the connection ended; no grants until the next Hello
	lastSentSeq       uint64
	lastReceivedSeq   [2]uint64 // last frame received on the control and data streams
	lastGrantNumber   uint64    // number of the last grant on this connection
	lastAppliedGrant  uint64    // last grant that the peer reports as applied
	expiresAt         time.Duration
	lastHeardAt       time.Duration
	ackedBeatAt       time.Duration // when the last acknowledged heartbeat arrived
	leaseExtendedOnce bool          // the lease got its one extension for a suspected local outage

	holdsByJob   map[JobID][]hold // the peer's pieces, sorted; may overlap after an outcome
	holdsOverlap bool             // some pieces in holdsByJob overlap, or once did
	jobIDs       []JobID

	receivedClaims     []Claim // the part of the peer's list of pieces received so far
	claimsFirstMessage Message // the Hello or Beat that began receivedClaims
	awaitsOwner        bool    // receivedClaims waits for a job's owner (mustAwaitOwner)
	isNewIncarnation   bool    // the peer restarted, and its claims are not processed yet

	oldLeaseExpiresAt time.Duration // when the leases from before the peer's restart expire

	offers         []pendingOffer // the peer's unanswered offers
	lastOffer      Offer          // the last offer, which shows the peer's capabilities
	busyUntil      time.Duration  // offerDelay after the peer's last offer if that had no free core, and otherwise 0
	bids           bidLink
	refusals       []pieceRefusal
	dirProofs      []dirProof
	uploaded       Uploaded // the discounted sum of the peer's measurements of the link from this node
	waitReports    []waitReport
	offerExamined  bool      // serveOffers left the peer's offer pending in this step
	inOfferingList bool      // the downlink is in core.offeringPeers
	distanceLevel  uint8     // distance of the peer
	transferRate   cost.Pace // measured rate of transfers with the peer

	recentEnds  []time.Duration // when the peer's latest outcomes arrived, oldest first
	lastGrantAt time.Duration
	sentSpeeds  struct { // the last Grant.Speeds
		program string
		version uint64
	}

	// The pieces to send at the end of this step, by message type.
	pendingDrops, pendingGones, pendingRecorded, pendingRecalls, pendingYields, pendingPreemptions []Piece

	core         *Core // nil for home.localHolds and home.graceHolds, which are not peers and get no frames
	dirty        bool  // pieces wait to be sent; see core.dirtyDownlinks
	inActiveList bool  // the downlink is in core.activeDownlinks
}

// A pieceRefusal keeps a piece from being granted to a peer for a while.
type pieceRefusal struct {
	Piece
	expiresAt time.Duration
	reason    cause.Cause
}

// maxClaimsPerHolder limits the pieces that a holder may list. It has a second's work per home node, in up to 4096 pieces.
const maxClaimsPerHolder = 1 << 17

const (
	refusalTTL         = 2 * time.Second
	maxRefusalsPerPeer = 64 // the most refused pieces remembered per peer; the oldest is forgotten
)

func newDownlink(p PeerID) *downlink {
	return &downlink{peer: p, holdsByJob: make(map[JobID][]hold)}
}

func (c *Core) downlinkTo(p PeerID) *downlink {
	d := c.downlinks[p]
	if d == nil {
		c.pruneIdleLinks()
		d = newDownlink(p)
		d.stepContext, d.core = c.stepContext, c
		c.downlinks[p] = d
	}
	if !d.inActiveList {
		d.inActiveList = true
		c.activeDownlinks = append(c.activeDownlinks, d)
	}
	return d
}

// queuePiece appends a piece to a list that is sent at the end of the step.
func (d *downlink) queuePiece(to *[]Piece, p Piece) {
	*to = append(*to, p)
	if d.core != nil && !d.dirty {
		d.dirty = true
		d.core.dirtyDownlinks = append(d.core.dirtyDownlinks, d)
	}
}

// isIdle reports whether the peer holds nothing and cannot be granted anything. Steps skip such a downlink, which is
// kept only to order the peer's Hello messages.
func (d *downlink) isIdle() bool { return !d.epochOpen && d.holdsNothing() && !d.dirty }

// send sends a message to the holder on the current connection.
func (d *downlink) send(m Message) {
	d.lastSentSeq++
	d.emit(Send{To: d.peer, Holder: d.helloStamp.incarnation, Frame: Frame{Inc: d.cfg.Incarnation, Session: d.helloStamp.session, Epoch: d.epoch, Seq: d.lastSentSeq, Msg: m}})
}

// flush sends the pieces that queuePiece has collected. It must be called before an Ack is sent.
func (d *downlink) flush() {
	if !d.epochOpen || d.disconnected {
		d.pendingDrops, d.pendingGones, d.pendingRecorded, d.pendingRecalls, d.pendingYields, d.pendingPreemptions = nil, nil, nil, nil, nil, nil
		return
	}
	batch := func(p *[]Piece, m func([]Piece) Message) {
		for len(*p) > 0 {
			n := min(len(*p), maxClaimsPerFrame)
			d.send(m((*p)[:n:n]))
			*p = (*p)[n:]
		}
		*p = nil
	}
	batch(&d.pendingRecorded, func(p []Piece) Message { return Recorded{p} })
	batch(&d.pendingDrops, func(p []Piece) Message { return Drop{p} })
	batch(&d.pendingGones, func(p []Piece) Message { return Gone{p} })
	batch(&d.pendingRecalls, func(p []Piece) Message { return Recall{Pieces: p} })
	batch(&d.pendingYields, func(p []Piece) Message { return Recall{Pieces: p, Stalled: true} })
	batch(&d.pendingPreemptions, func(p []Piece) Message { return Recall{Pieces: p, Preempt: true} })
}

// handleHolderFrame handles a frame from a holder.
func (c *Core) handleHolderFrame(from PeerID, f *Frame) {
	at := epochStamp{f.Inc, f.Session, f.Epoch}
	d := c.downlinkTo(from)
	if m, ok := f.Msg.(Hello); ok {
		if d.helloReceived && at.compare(d.helloStamp) <= 0 {
			return
		}
		c.handleHello(d, at, f.Seq, &m)
		return
	}
	if !d.epochOpen || at != d.helloStamp {
		if !f.Data && (!d.helloReceived || at.compare(d.helloStamp) >= 0) { // a data frame may overtake the Hello
			c.demandReconnect(from, f)
		}
		return
	}
	stream := 0
	if f.Data {
		stream = 1
	}
	if f.Seq <= d.lastReceivedSeq[stream] {
		return
	}
	if !f.Data && f.Seq != d.lastReceivedSeq[0]+1 {
		c.logf("%s: frames are missing", from)
		c.demandReconnect(from, f)
		return
	}
	d.lastReceivedSeq[stream] = f.Seq
	if d.awaitsOwner { // the Ack for the peer's deferred list of pieces makes it resend its reports
		return
	}
	switch m := f.Msg.(type) {
	case Beat:
		c.handleHeartbeat(d, &m)
	case Page:
		if len(d.receivedClaims)+len(m.Claims) > maxClaimsPerHolder || d.claimsFirstMessage == nil {
			c.logf("%s: a set without an end, or without a beginning", from)
			c.demandReconnect(from, f)
			d.receivedClaims, d.claimsFirstMessage = nil, nil
			return
		}
		d.receivedClaims = append(d.receivedClaims, m.Claims...)
		if !m.More {
			c.reconcileClaims(d)
		}
	case Report:
		for k := range m.Outcomes {
			c.handleOutcome(d, &m.Outcomes[k])
		}
		for k := range m.Ends {
			c.handleEnd(d, &m.Ends[k])
		}
	case StartAsk:
		c.handleStartAsk(d, m.Piece)
	case Proof:
		d.handleProof(&m)
		c.bidSoonIfWaiting()
	case Standings:
		d.bids.standings = m.List
		c.bidSoon()
	case Offer:
		c.handleOffer(d, &m)
	case Withdraw:
		d.offers = slices.DeleteFunc(d.offers, func(s pendingOffer) bool { return s.N <= m.N })
	}
}

// demandReconnect tells the holder to open a new connection (epoch). The frame is exempt from sequence checks.
func (c *stepContext) demandReconnect(to PeerID, f *Frame) {
	c.emit(Send{To: to, Holder: f.Inc, Frame: Frame{Inc: c.cfg.Incarnation, Session: f.Session, Epoch: f.Epoch, Seq: refusedFrameSeq, Msg: Refused{}}})
}

// refusedFrameSeq is the sequence number of a Refused frame. It is greater than any regular sequence number.
const refusedFrameSeq = 1 << 62

// handleHello handles a Hello, with which a holder opens a new connection (epoch).
func (c *Core) handleHello(d *downlink, at epochStamp, seq uint64, m *Hello) {
	if d.helloReceived && !d.isNewIncarnation && (at.incarnation != d.helloStamp.incarnation || at.session != d.helloStamp.session) {
		d.isNewIncarnation, d.oldLeaseExpiresAt = true, d.expiresAt
		c.logf("%s is a new incarnation", d.peer)
	}
	d.expiresAt = max(d.expiresAt, c.now+LeaseTTL)
	c.scheduleExpiryCheck(d.expiresAt)
	d.helloStamp, d.epoch, d.helloReceived, d.epochOpen, d.disconnected = at, at.epoch, true, true, false
	d.lastSentSeq, d.lastGrantNumber, d.lastAppliedGrant = 0, 0, 0
	d.lastReceivedSeq = [2]uint64{seq, 0}
	d.offers, d.refusals, d.dirProofs = nil, nil, nil
	d.sentSpeeds.version = 0
	d.bids = bidLink{}
	c.bidSoonIfWaiting()
	d.distanceLevel = c.cluster.levelOf(d.peer)
	d.pendingDrops, d.pendingGones, d.pendingRecorded, d.pendingRecalls, d.pendingYields, d.pendingPreemptions = nil, nil, nil, nil, nil, nil
	d.receivedClaims, d.claimsFirstMessage, d.awaitsOwner = m.Claims, *m, false
	if !m.More {
		c.reconcileClaims(d)
	}
}

// handleHeartbeat handles a heartbeat, and compares the holder's list of pieces, or its digest, with the local records.
func (c *Core) handleHeartbeat(d *downlink, m *Beat) {
	d.lastAppliedGrant = m.Applied
	c.descendants.recordReports(d.peer, m.Descendants)
	if m.Full {
		d.receivedClaims, d.claimsFirstMessage = m.Claims, *m
		if !m.More {
			c.reconcileClaims(d)
		}
		return
	}
	c.renewLease(d, m.N, d.heldPiecesChecksum() != m.Digest)
}

// heldPiecesChecksum returns the checksum of the pieces that the holder must have, given the grants that it has applied.
func (d *downlink) heldPiecesChecksum() (sum uint64) {
	for _, id := range d.jobIDs {
		for k := range d.holdsByJob[id] {
			if h := &d.holdsByJob[id][k]; h.limboUntil == 0 && !d.isGrantInFlight(h, d.lastAppliedGrant) {
				sum += pieceChecksum(Piece{id, h.Span, h.attempt})
			}
		}
	}
	return sum
}

// isGrantInFlight reports whether the grant of h may not have reached a holder that has applied grants up to n.
func (d *downlink) isGrantInFlight(h *hold, n uint64) bool {
	return h.epoch == d.epoch && h.grantNumber > n
}

// renewLease renews the holder's lease with an Ack, which follows all other responses to the holder's list of pieces.
func (c *Core) renewLease(d *downlink, beat uint64, sync bool) {
	d.lastHeardAt, d.ackedBeatAt, d.leaseExtendedOnce = c.now, c.now, false
	d.expiresAt = c.now + LeaseTTL
	c.scheduleExpiryCheck(d.expiresAt)
	c.scheduleProcessStallCheck() // the Hello may have claimed tasks
	// The disconnect may come from a late close of a connection from before the holder restarted. Without an Ack, the
	// holder reconnects.
	if d.disconnected {
		return
	}
	d.flush()
	d.send(Ack{Beat: beat, Lanes: d.remainingLeases(), Sync: sync, Jobs: d.jobServices(), Service: c.lowestServiceHeldBy(d)})
}

// remainingLeases returns the remaining time of each lease on which the peer's pieces depend.
func (d *downlink) remainingLeases() []LaneLeft {
	lefts := []LaneLeft{{0, HolderTTL}}
	for _, id := range d.jobIDs {
		for _, h := range d.holdsByJob[id] {
			if h.lane != nil {
				lefts = d.appendLane(lefts, h.lane)
			}
		}
	}
	return lefts
}

func (d *downlink) appendLane(lefts []LaneLeft, l *leaseLane) []LaneLeft {
	if l.numberForSubHolders == 0 {
		d.core.lastLaneNumber++
		l.numberForSubHolders = d.core.lastLaneNumber
	}
	if slices.ContainsFunc(lefts, func(x LaneLeft) bool { return x.Lane == l.numberForSubHolders }) {
		return lefts
	}
	return append(lefts, LaneLeft{l.numberForSubHolders, d.remainingLease(l)})
}

// reconcileClaims reconciles the records with a holder's full list of pieces. A recorded piece that is missing from the
// list is taken back at once, unless its grant may be in flight. A claimed piece that is not wanted is dropped.
func (c *Core) reconcileClaims(d *downlink) {
	waited := d.awaitsOwner
	if d.awaitsOwner = c.mustAwaitOwner(d); d.awaitsOwner {
		c.wakeAt(c.startTime + ownerReconnectTimeout)
		return
	}
	claims := make(map[JobID][]Claim)
	for _, q := range d.receivedClaims {
		claims[q.Job] = append(claims[q.Job], q)
	}
	hello, beat := false, uint64(0)
	switch m := d.claimsFirstMessage.(type) {
	case Hello:
		hello = true
	case Beat:
		beat = m.N
	}
	for _, id := range slices.Clone(d.jobIDs) {
		for _, h := range slices.Clone(d.holdsByJob[id]) {
			c.reconcileHold(d, id, h, claims[id], hello)
		}
	}
	d.isNewIncarnation = false
	for k := range d.receivedClaims {
		q := &d.receivedClaims[k]
		if q.Job.Home == c.cfg.ID {
			c.handleClaimAtHome(d, q)
		} else {
			c.handleClaimAtMiddle(d, q)
		}
	}
	d.receivedClaims, d.claimsFirstMessage = nil, nil
	if hello && c.inGracePeriod {
		c.noteHolderReconnected(d)
	}
	c.renewLease(d, beat, waited)
}

// reconcileHold compares the record of one granted piece with the holder's full list of pieces.
func (c *Core) reconcileHold(d *downlink, id JobID, h hold, claims []Claim, hello bool) {
	same := func(o *hold) bool { return o.attempt == h.attempt && o.limboUntil == 0 }
	if h.limboUntil != 0 {
		return
	}
	if hello && d.isNewIncarnation {
		parts := d.removeHolds(id, h.Span, same)
		for _, part := range parts {
			if h.fenced { // its commands may keep running until the old lease expires
				part.limboUntil = max(d.oldLeaseExpiresAt, c.now+1)
				d.addHold(id, part)
				c.scheduleLimboCheck(part.limboUntil)
				continue
			}
			c.handleHoldEnded(d, Piece{id, part.Span, part.attempt}, part, EndLost, cause.None)
		}
		return
	}
	var shown []Span
	for k := range claims {
		both, ok := h.intersect(claims[k].Span)
		if !ok || claims[k].Attempt != h.attempt {
			continue
		}
		shown = append(shown, both)
		for _, part := range d.removeHolds(id, both, same) {
			if hello {
				part.epoch, part.grantNumber = d.epoch, 0
			}
			part.knownStarted = part.knownStarted || claims[k].State != ClaimUnstarted && both.Len() == 1
			d.addHold(id, part)
		}
	}
	slices.SortFunc(shown, func(a, b Span) int {
		if a.Lo < b.Lo {
			return -1
		}
		return 1
	})
	if d.isGrantInFlight(&h, d.lastAppliedGrant) {
		return
	}
	for _, missing := range h.Span.subtract(shown) {
		for _, part := range d.removeHolds(id, missing, same) {
			p := Piece{id, part.Span, part.attempt}
			c.emit(Took{d.peer, p})
			how := EndReturned
			if part.redirectedToHome {
				how = EndLost
			}
			c.handleHoldEnded(d, p, part, how, cause.None)
		}
	}
}

// handleHoldEnded reports the end of a granted piece to its origin: the local job, or this node's own lease on it. The
// caller has already removed the piece from d.
func (c *Core) handleHoldEnded(d *downlink, p Piece, h hold, how EndKind, refused cause.Cause) {
	if p.Job.Home == c.cfg.ID {
		c.handleEndAtHome(d, p, h, how, refused)
	} else {
		c.handleEndAtMiddle(d, p, how)
	}
}

// handleEnd handles a holder's report that an attempt has ended without an outcome.
func (c *Core) handleEnd(d *downlink, e *End) {
	if e.Kind == EndStarted { // send no Recorded, which the holder would take for an outcome's receipt
		c.markStarted(d, e.Piece)
		if e.Refused != cause.None {
			c.handleWaitReport(d, e)
		}
		return
	}
	c.recordColdPeer(d, e)
	if e.Kind == EndReturned {
		c.endUploadPause(d.peer)
	}
	d.queuePiece(&d.pendingRecorded, e.Piece)
	if e.Refused != cause.None {
		if e.Refused != cause.OfferStale { // the peer asks again when it has room
			d.recordRefusal(e.Piece, e.Refused)
		}
		if e.Job.Home != c.cfg.ID && d.holdsPiece(e.Piece) {
			c.remoteJobLog(e.Job).refusals.record(d.peer, e.Refused, e.Len(), c.now)
		}
	}
	parts := d.removeHolds(e.Job, e.Span, func(h *hold) bool { return h.attempt == e.Attempt && h.limboUntil == 0 })
	for _, part := range parts {
		c.handleHoldEnded(d, Piece{e.Job, part.Span, part.attempt}, part, e.Kind, e.Refused)
	}
	if e.Kind != EndLost && e.Job.Home == c.cfg.ID && (len(parts) > 0 || c.verifyWarrant(e.Piece, &e.Warrant)) {
		c.forgetLostPiece(e.Piece)
	}
}

func (c *Core) markStarted(d *downlink, p Piece) {
	for _, part := range d.removeHolds(p.Job, p.Span, func(h *hold) bool { return h.attempt == p.Attempt }) {
		part.knownStarted = true
		d.addHold(p.Job, part)
	}
	if p.Job.Home != c.cfg.ID { // the upstream grantor that recalled the piece needs the answer too
		c.forEachSubGrant(p, d.peer, func(u *uplink, h *heldJob, q *slot) bool {
			if q.flags&slotRecallPending != 0 {
				u.queueEnd(End{Piece: h.pieceOf(q), Kind: EndStarted, Warrant: q.warrant})
			}
			return true
		})
	}
}

// recordRefusal records that the peer refused a piece.
func (d *downlink) recordRefusal(p Piece, reason cause.Cause) {
	if len(d.refusals) == maxRefusalsPerPeer {
		d.refusals = slices.Delete(d.refusals, 0, 1)
	}
	d.refusals = append(d.refusals, pieceRefusal{p, d.now + d.jitter(refusalTTL), reason})
}

// recentlyRefused reports whether the peer has recently refused any part of s.
func (d *downlink) recentlyRefused(now time.Duration, id JobID, s Span) bool {
	d.refusals = slices.DeleteFunc(d.refusals, func(r pieceRefusal) bool { return now >= r.expiresAt })
	return slices.ContainsFunc(d.refusals, func(r pieceRefusal) bool {
		_, ok := r.intersect(s)
		return r.Job == id && ok
	})
}

// sendGrant records the parts as held by the peer, and then sends them as one numbered Grant.
func (c *Core) sendGrant(d *downlink, offer uint64, parts []Part, holds []hold, rest time.Duration) {
	d.lastGrantNumber++
	d.lastGrantAt = c.now
	if d.holdsNothing() { // an idle channel has infrequent heartbeats, so start a full lease now
		d.lastHeardAt, d.expiresAt = c.now, max(d.expiresAt, c.now+LeaseTTL)
	}
	var lefts []LaneLeft
	lefts = append(lefts, LaneLeft{0, HolderTTL})
	for k := range parts {
		h := holds[k]
		h.epoch, h.grantNumber, h.grantedAt = d.epoch, d.lastGrantNumber, c.now
		if h.lane != nil {
			lefts = d.appendLane(lefts, h.lane)
			parts[k].Lane = h.lane.numberForSubHolders
		}
		d.addHold(parts[k].Job, h)
		c.stats.Granted += h.Len()
		c.countGranted(c.cluster.levelOf(d.peer), h.Len())
	}
	c.scheduleProcessStallCheck()
	d.flush()
	d.send(Grant{N: d.lastGrantNumber, Offer: offer, Parts: parts, Lanes: lefts, Rest: rest, Service: c.lowestServiceHeldBy(d), Weight: c.totalWeight(), Speeds: c.speedsForHolder(d, parts)})
}
