package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/steal/cost"
)

// A hold is the grantor's record of a piece that a peer holds.
type hold struct {
	Span
	attempt  Attempt
	epoch    uint64 // epoch in which it was granted or last claimed
	n        uint64 // number of the grant in that epoch; 0 if claimed in a Hello
	lane     *lane  // this node's own lease on the piece; nil for local jobs
	fences   bool   // a second copy could do harm
	suspect  bool
	recorded bool          // the start of this suspect has been recorded
	known    bool          // it is known to have started
	up       bool          // its outcome may go directly to the root home node
	since    time.Duration // when it was granted
	below    []PeerID      // peers known to have it through a sub-grant of this holder; shared slice
	limbo    time.Duration // if not 0, the holder has restarted, and its old commands are dead by this time
}

// A downlink is the grantor's end of a channel to a holder. A home node and a middle use it in the same way, except for
// where they report the end of a hold.
type downlink struct {
	*moment // nil if core is nil
	peer    PeerID
	at      stamp // from the Hello that opened the epoch
	epoch   uint64
	known   bool // the peer has sent a Hello
	open    bool
	cut     bool // the connection ended; no grants until the next Hello
	seq     uint64
	seen    [2]uint64 // last frame received on the control and data streams
	granted uint64    // number of the last grant in this epoch
	applied uint64    // last grant that the peer reports as applied
	expires time.Duration
	heard   time.Duration
	acked   time.Duration // when the last acknowledged heartbeat arrived
	spared  bool          // the lease got its one extension because of doubtsItself

	jobs    map[JobID][]hold // sorted by index; may overlap after a commit
	tangled bool             // some holds overlap, or once did
	order   []JobID

	set     []Claim // the pages of a full set received so far
	setKind Message // the Hello or Beat that began the set
	awaits  bool    // the set is waiting for a job's owner; see awaitsOwner
	fresh   bool    // the peer is a new incarnation, and its first set is not processed yet

	oldExpires time.Duration // when the leases of its previous incarnation expire

	offers   []standing // pending offers
	last     Offer      // the last offer, which shows the peer's capabilities
	refusals []refusal
	proofs   []dirProof
	looked   bool      // serve has left its offer pending in this step
	offering bool      // it is in core.offering
	level    uint8     // distance of the peer
	pace     cost.Pace // measured transfer rate

	drops, gones, recordeds, recalls []Piece // collected in this step

	core    *Core // nil for home.local and home.grace, which are not peers and get no frames
	touched bool  // it has pieces to send, and is in core.touchedDowns
	listed  bool  // it is in core.downList
}

// A refusal keeps a piece from being granted to a peer for a while.
type refusal struct {
	Piece
	until  time.Duration
	reason string
}

// maxSet limits the claims in a full set. A holder has a second's work per home node, in at most 4096 pieces.
const maxSet = 1 << 17

const (
	refusalLasts = 2 * time.Second
	maxRefusals  = 64 // per peer; the oldest is forgotten
)

func newDownlink(p PeerID) *downlink {
	return &downlink{peer: p, jobs: make(map[JobID][]hold)}
}

func (c *Core) downlinkTo(p PeerID) *downlink {
	d := c.downs[p]
	if d == nil {
		c.forgetLinks()
		d = newDownlink(p)
		d.moment, d.core = c.moment, c
		c.downs[p] = d
	}
	if !d.listed {
		d.listed = true
		c.downList = append(c.downList, d)
	}
	return d
}

// collect appends a piece to a list that is sent at the end of the step.
func (d *downlink) collect(to *[]Piece, p Piece) {
	*to = append(*to, p)
	if d.core != nil && !d.touched {
		d.touched = true
		d.core.touchedDowns = append(d.core.touchedDowns, d)
	}
}

// asleep reports whether the peer holds nothing and cannot be granted anything. Steps skip such a downlink, which is
// kept only to order the peer's Hello messages.
func (d *downlink) asleep() bool { return !d.open && d.empty() && !d.touched }

// send sends a message in the current epoch.
func (d *downlink) send(m Message) {
	d.seq++
	d.emit(Send{To: d.peer, Holder: d.at.inc, Frame: Frame{Inc: d.cfg.Incarnation, Session: d.at.session, Epoch: d.epoch, Seq: d.seq, Msg: m}})
}

// flush sends the collected pieces. It must be called before an Ack is sent.
func (d *downlink) flush() {
	if !d.open || d.cut {
		d.drops, d.gones, d.recordeds, d.recalls = nil, nil, nil, nil
		return
	}
	batch := func(p *[]Piece, m func([]Piece) Message) {
		for len(*p) > 0 {
			n := min(len(*p), maxClaims)
			d.send(m((*p)[:n:n]))
			*p = (*p)[n:]
		}
		*p = nil
	}
	batch(&d.recordeds, func(p []Piece) Message { return Recorded{p} })
	batch(&d.drops, func(p []Piece) Message { return Drop{p} })
	batch(&d.gones, func(p []Piece) Message { return Gone{p} })
	batch(&d.recalls, func(p []Piece) Message { return Recall{p} })
}

// grantorGets handles a frame from a holder.
func (c *Core) grantorGets(from PeerID, f *Frame) {
	at := stamp{f.Inc, f.Session, f.Epoch}
	d := c.downlinkTo(from)
	if m, ok := f.Msg.(Hello); ok {
		if d.known && at.compare(d.at) <= 0 {
			return
		}
		c.greet(d, at, f.Seq, &m)
		return
	}
	if !d.open || at != d.at {
		if !f.Data && (!d.known || at.compare(d.at) >= 0) { // a data frame may overtake the Hello
			c.refuseEpoch(from, f)
		}
		return
	}
	stream := 0
	if f.Data {
		stream = 1
	}
	if f.Seq <= d.seen[stream] {
		return
	}
	if !f.Data && f.Seq != d.seen[0]+1 {
		c.note("%s: frames are missing", from)
		c.refuseEpoch(from, f)
		return
	}
	d.seen[stream] = f.Seq
	if d.awaits { // the Ack for the waiting set will make the peer resend its reports
		return
	}
	switch m := f.Msg.(type) {
	case Beat:
		c.takeBeat(d, &m)
	case Page:
		if len(d.set)+len(m.Claims) > maxSet || d.setKind == nil {
			c.note("%s: a set without an end, or without a beginning", from)
			c.refuseEpoch(from, f)
			d.set, d.setKind = nil, nil
			return
		}
		d.set = append(d.set, m.Claims...)
		if !m.More {
			c.takeSet(d)
		}
	case Report:
		for k := range m.Outcomes {
			c.takeOutcome(d, &m.Outcomes[k])
		}
		for k := range m.Ends {
			c.takeEnd(d, &m.Ends[k])
		}
	case StartAsk:
		c.startAsked(d, m.Piece)
	case Proof:
		d.takeProof(&m)
	case Offer:
		c.offered(d, &m)
	case Withdraw:
		d.offers = slices.DeleteFunc(d.offers, func(s standing) bool { return s.N <= m.N })
	}
}

// refuseEpoch tells the holder to open a new epoch. The frame is exempt from sequence checks.
func (c *moment) refuseEpoch(to PeerID, f *Frame) {
	c.emit(Send{To: to, Holder: f.Inc, Frame: Frame{Inc: c.cfg.Incarnation, Session: f.Session, Epoch: f.Epoch, Seq: lastSeq, Msg: Refused{}}})
}

// lastSeq is greater than any regular sequence number.
const lastSeq = 1 << 62

// greet handles a Hello, which opens an epoch.
func (c *Core) greet(d *downlink, at stamp, seq uint64, m *Hello) {
	if d.known && !d.fresh && (at.inc != d.at.inc || at.session != d.at.session) {
		d.fresh, d.oldExpires = true, d.expires
		c.note("%s is a new incarnation", d.peer)
	}
	d.expires = max(d.expires, c.now+LeaseTTL)
	c.expiry(d.expires)
	d.at, d.epoch, d.known, d.open, d.cut = at, at.epoch, true, true, false
	d.seq, d.granted, d.applied = 0, 0, 0
	d.seen = [2]uint64{seq, 0}
	d.offers, d.refusals, d.proofs = nil, nil, nil
	d.level = c.near.level(d.peer)
	d.drops, d.gones, d.recordeds, d.recalls = nil, nil, nil, nil
	d.set, d.setKind, d.awaits = m.Claims, *m, false
	if !m.More {
		c.takeSet(d)
	}
}

// takeBeat handles a heartbeat, and compares the holder's set or digest with the local records.
func (c *Core) takeBeat(d *downlink, m *Beat) {
	d.applied = m.Applied
	c.families.reported(d.peer, m.Descendants)
	if m.Full {
		d.set, d.setKind = m.Claims, *m
		if !m.More {
			c.takeSet(d)
		}
		return
	}
	c.prolong(d, m.N, d.digest() != m.Digest)
}

// digest returns the checksum of the pieces that the holder must have, given the grants that it has applied.
func (d *downlink) digest() (sum uint64) {
	for _, id := range d.order {
		for k := range d.jobs[id] {
			if h := &d.jobs[id][k]; h.limbo == 0 && !d.inFlight(h, d.applied) {
				sum += digest(Piece{id, h.Span, h.attempt})
			}
		}
	}
	return sum
}

// inFlight reports whether a hold's grant may still be in flight to a holder that has applied grants up to n.
func (d *downlink) inFlight(h *hold, n uint64) bool { return h.epoch == d.epoch && h.n > n }

// prolong renews the holder's lease with an Ack, which follows all other responses to the holder's set.
func (c *Core) prolong(d *downlink, beat uint64, sync bool) {
	d.heard, d.acked, d.spared = c.now, c.now, false
	d.expires = c.now + LeaseTTL
	c.expiry(d.expires)
	c.watchItself() // the Hello may have claimed tasks
	// The cut may come from a late close of an old incarnation's connection. Without an Ack, the holder reconnects.
	if d.cut {
		return
	}
	d.flush()
	d.send(Ack{Beat: beat, Lanes: d.lanesOf(), Sync: sync, Jobs: d.jobServices(), Service: c.serviceAt(d)})
}

// lanesOf returns the remaining time of each lease on which the peer's pieces depend.
func (d *downlink) lanesOf() []LaneLeft {
	lefts := []LaneLeft{{0, HolderTTL}}
	for _, id := range d.order {
		for _, h := range d.jobs[id] {
			if h.lane != nil {
				lefts = d.addLane(lefts, h.lane)
			}
		}
	}
	return lefts
}

func (d *downlink) addLane(lefts []LaneLeft, l *lane) []LaneLeft {
	if l.onto == 0 {
		d.core.lanes++
		l.onto = d.core.lanes
	}
	if slices.ContainsFunc(lefts, func(x LaneLeft) bool { return x.Lane == l.onto }) {
		return lefts
	}
	return append(lefts, LaneLeft{l.onto, d.laneLeft(l)})
}

// takeSet reconciles the records with a holder's full set. A recorded piece that is missing from the set is taken back
// at once, unless its grant may be in flight. A claimed piece that is not wanted is dropped.
func (c *Core) takeSet(d *downlink) {
	waited := d.awaits
	if d.awaits = c.awaitsOwner(d); d.awaits {
		c.alarm(c.began + ownerPatience)
		return
	}
	claims := make(map[JobID][]Claim)
	for _, q := range d.set {
		claims[q.Job] = append(claims[q.Job], q)
	}
	hello, beat := false, uint64(0)
	switch m := d.setKind.(type) {
	case Hello:
		hello = true
	case Beat:
		beat = m.N
	}
	for _, id := range slices.Clone(d.order) {
		for _, h := range slices.Clone(d.jobs[id]) {
			c.reconcile(d, id, h, claims[id], hello)
		}
	}
	d.fresh = false
	for k := range d.set {
		q := &d.set[k]
		if q.Job.Home == c.cfg.ID {
			c.homeClaim(d, q)
		} else {
			c.middleClaim(d, q)
		}
	}
	d.set, d.setKind = nil, nil
	if hello && c.graces {
		c.greeted(d)
	}
	c.prolong(d, beat, waited)
}

// reconcile compares one hold with a full set.
func (c *Core) reconcile(d *downlink, id JobID, h hold, claims []Claim, hello bool) {
	same := func(o *hold) bool { return o.attempt == h.attempt && o.limbo == 0 }
	if h.limbo != 0 {
		return
	}
	if hello && d.fresh {
		parts := d.takeOut(id, h.Span, same)
		for _, part := range parts {
			if h.fences { // its commands may keep running until the old lease expires
				part.limbo = max(d.oldExpires, c.now+1)
				d.add(id, part)
				c.inLimbo(part.limbo)
				continue
			}
			c.holdEnded(d, Piece{id, part.Span, part.attempt}, part, EndLost, "")
		}
		return
	}
	var shown []Span
	for k := range claims {
		both, ok := h.meet(claims[k].Span)
		if !ok || claims[k].Attempt != h.attempt {
			continue
		}
		shown = append(shown, both)
		for _, part := range d.takeOut(id, both, same) {
			if hello {
				part.epoch, part.n = d.epoch, 0
			}
			part.known = part.known || claims[k].State != ClaimUnstarted && both.Len() == 1
			d.add(id, part)
		}
	}
	slices.SortFunc(shown, func(a, b Span) int {
		if a.Lo < b.Lo {
			return -1
		}
		return 1
	})
	if d.inFlight(&h, d.applied) {
		return
	}
	for _, missing := range h.Span.minus(shown) {
		for _, part := range d.takeOut(id, missing, same) {
			p := Piece{id, part.Span, part.attempt}
			c.emit(Took{d.peer, p})
			how := EndReturned
			if part.up {
				how = EndLost
			}
			c.holdEnded(d, p, part, how, "")
		}
	}
}

// holdEnded reports the end of a hold to the piece's origin: the local job, or the sub-granted slot. The caller has
// already removed the hold from d.
func (c *Core) holdEnded(d *downlink, p Piece, h hold, how EndKind, refused string) {
	if p.Job.Home == c.cfg.ID {
		c.homeEnded(d, p, h, how, refused)
	} else {
		c.middleEnded(d, p, how)
	}
}

// takeEnd handles a holder's report that an attempt has ended without an outcome.
func (c *Core) takeEnd(d *downlink, e *End) {
	if e.Kind == EndStarted { // no Recorded: the holder would mistake it for the receipt of an outcome in flight
		c.markStarted(d, e.Piece)
		return
	}
	d.collect(&d.recordeds, e.Piece)
	if e.Refused != "" {
		if e.Refused != reasonNoRoom { // the peer asks again when it has room
			d.refuse(e.Piece, e.Refused)
		}
		if e.Job.Home != c.cfg.ID && d.covers(e.Piece) {
			c.passes(e.Job).refusals.count(d.peer, e.Refused, e.Len(), c.now)
		}
	}
	parts := d.takeOut(e.Job, e.Span, func(h *hold) bool { return h.attempt == e.Attempt && h.limbo == 0 })
	for _, part := range parts {
		c.holdEnded(d, Piece{e.Job, part.Span, part.attempt}, part, e.Kind, e.Refused)
	}
	if e.Kind != EndLost && e.Job.Home == c.cfg.ID && (len(parts) > 0 || c.genuine(e.Piece, &e.Warrant)) {
		c.confirm(e.Piece)
	}
}

func (c *Core) markStarted(d *downlink, p Piece) {
	for _, part := range d.takeOut(p.Job, p.Span, func(h *hold) bool { return h.attempt == p.Attempt }) {
		part.known = true
		d.add(p.Job, part)
	}
	if p.Job.Home != c.cfg.ID { // the upstream grantor that recalled the piece needs the answer too
		c.subs(p, d.peer, func(u *uplink, h *heldJob, q *slot) bool {
			if q.flags&slotRecall != 0 {
				u.end(End{Piece: h.piece(q), Kind: EndStarted, Warrant: q.warrant})
			}
			return true
		})
	}
}

// refuse records that the peer refused a piece.
func (d *downlink) refuse(p Piece, reason string) {
	if len(d.refusals) == maxRefusals {
		d.refusals = slices.Delete(d.refusals, 0, 1)
	}
	d.refusals = append(d.refusals, refusal{p, d.now + d.jitter(refusalLasts), reason})
}

// refused reports whether the peer has recently refused any part of s.
func (d *downlink) refused(now time.Duration, id JobID, s Span) bool {
	d.refusals = slices.DeleteFunc(d.refusals, func(r refusal) bool { return now >= r.until })
	return slices.ContainsFunc(d.refusals, func(r refusal) bool {
		_, ok := r.meet(s)
		return r.Job == id && ok
	})
}

// grant records the parts as held by the peer, and then sends them as one numbered Grant.
func (c *Core) grant(d *downlink, offer uint64, parts []Part, holds []hold, rest time.Duration) {
	d.granted++
	if d.empty() { // an idle channel has infrequent heartbeats, so start a full lease now
		d.heard, d.expires = c.now, max(d.expires, c.now+LeaseTTL)
	}
	var lefts []LaneLeft
	lefts = append(lefts, LaneLeft{0, HolderTTL})
	for k := range parts {
		h := holds[k]
		h.epoch, h.n, h.since = d.epoch, d.granted, c.now
		if h.lane != nil {
			lefts = d.addLane(lefts, h.lane)
			parts[k].Lane = h.lane.onto
		}
		d.add(parts[k].Job, h)
		c.stats.Granted += h.Len()
		c.hand(c.near.level(d.peer), h.Len())
	}
	c.watchItself()
	d.flush()
	d.send(Grant{N: d.granted, Offer: offer, Parts: parts, Lanes: lefts, Rest: rest, Service: c.serviceAt(d), Weight: c.totalWeight()})
}
