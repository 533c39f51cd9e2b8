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
	linkClosed   linkState = iota
	linkGreeting           // Hello was sent
	linkOpen               // Hello was acknowledged
)

// An uplink is the holder's end of a channel to a grantor, or to a peer that is being asked for work. It has the
// channel's epoch, its leases and the tasks held over it. The holder opens channels, so it also numbers the epochs.
type uplink struct {
	*moment
	peer    PeerID
	inc     uint64 // the peer's incarnation, or 0 if unknown
	session uint32 // incremented when held tasks are forgotten; the peer then sees a new incarnation
	epoch   uint64
	state   linkState

	seq, dataSeq uint64 // last frame sent on the control and data streams
	seen         uint64 // last frame received
	applied      uint64 // last grant applied
	beats        uint64
	unanswered   []sentBeat
	acked        bool          // an Ack has arrived in this epoch
	ackedAt      time.Duration // when the last acknowledged heartbeat was sent
	rtt          time.Duration // smoothed round-trip time of heartbeats
	heard        time.Duration // when the peer last acknowledged anything
	away         bool          // the peer was abandoned, but started tasks of its durable jobs are kept
	full         bool          // the next heartbeat carries the full set
	repeatAt     time.Duration // do not resend outcomes before then; the home node's disk may be slow or full
	repeatAfter  time.Duration // current backoff between resends; reset to 0 by Recorded

	nextBeat, redialAt, probeAt, backoff, usedAt time.Duration

	lanes    map[uint32]*lane
	laneList []*lane
	lapseAt  time.Duration // no lease expires before then
	jobs     map[JobID]*heldJob
	order    []*heldJob
	report   Report        // collected during this step, or a little longer; see gathers
	prompt   bool          // the report has more than forwarded outcomes, so it must not be delayed
	told     time.Duration // when outcomes were last sent
	offer    ask           // this node's pending offer at the peer
	invited  time.Duration // when the peer last invited this node while no core was free; 0 if not recently
	pace     cost.Pace     // measured transfer rate
	window   uint32        // the most tasks to request (slow start)
	renewed  time.Duration // when the belief in the peer's surplus was last renewed
	proving  []JobID       // jobs with a directory challenge in progress

	services []JobService // service of the held root jobs, from the last Ack
	reclaim  reclaimLink

	core    *Core
	touched bool // it has a report to send, and is in core.touchedUps
	listed  bool // it is in core.upOrder
}

type sentBeat struct {
	n  uint64
	at time.Duration
}

// uplinkTo returns the channel to a grantor, creating it if necessary.
func (c *Core) uplinkTo(p PeerID) *uplink {
	u := c.ups[p]
	if u == nil {
		c.forgetLinks()
		u = &uplink{moment: c.moment, peer: p, session: c.above.session, epoch: c.above.epoch, lanes: make(map[uint32]*lane), jobs: make(map[JobID]*heldJob), heard: c.now, backoff: redialMin, usedAt: c.now, core: c, lapseAt: never}
		c.ups[p] = u
	}
	if !u.listed {
		u.listed = true
		c.upOrder = append(c.upOrder, u)
	}
	return u
}

// dial opens the next epoch and sends the full set. Frames of older epochs are ignored from then on, because the set
// supersedes them.
func (u *uplink) dial() {
	u.epoch++
	u.state = linkGreeting
	u.seq, u.dataSeq, u.seen, u.applied, u.beats = 0, 0, 0, 0, 0
	u.unanswered = append(u.unanswered[:0], sentBeat{0, u.now})
	u.acked, u.full, u.proving = false, false, nil
	u.nextBeat = u.now + BeatEvery
	u.emit(Open{u.peer, u.epoch})
	claims := u.claims()
	first, rest := page(claims)
	u.send(Hello{Claims: first, More: len(rest) > 0})
	u.pages(rest)
	for _, h := range u.order {
		for k := range h.slots {
			h.slots[k].flags &^= slotAsked | slotAllowed
		}
		h.asked = 0
	}
	u.resendOutcomes()
	u.alarm(u.now + ackPatience)
}

// resendOutcomes resends all unacknowledged outcomes. It accompanies every full set, because a claim only announces
// that an outcome is coming.
func (u *uplink) resendOutcomes() {
	for _, h := range u.order {
		for k := range h.slots {
			if q := &h.slots[k]; q.state == ClaimEnded {
				u.outcome(*q.out)
			}
		}
	}
}

func page(claims []Claim) (first, rest []Claim) {
	n := min(len(claims), maxClaims)
	return claims[:n], claims[n:]
}

func (u *uplink) pages(rest []Claim) {
	for len(rest) > 0 {
		var first []Claim
		first, rest = page(rest)
		u.send(Page{Claims: first, More: len(rest) > 0})
	}
}

// closeLink closes the channel. It is redialled after a backoff if it is still needed.
func (c *Core) closeLink(u *uplink) {
	u.report = Report{}
	if u.state == linkClosed {
		return // an offer that waits for the next epoch still does
	}
	u.state, u.offer = linkClosed, ask{}
	c.emit(Close{u.peer, u.epoch})
	u.redialAt = c.now + c.jitter(u.backoff)
	u.backoff = min(2*u.backoff, redialMax)
	c.thief.closed(c, u)
	c.alarm(u.redialAt)
}

// hangUp closes a channel that is no longer needed.
func (u *uplink) hangUp() {
	u.state = linkClosed
	u.emit(Close{u.peer, u.epoch})
}

// asleep reports whether nothing is held from the peer or wanted of it. Such an uplink remembers its epoch, but steps
// skip it until it is needed again.
func (u *uplink) asleep() bool {
	return u.state == linkClosed && u.empty() && u.offer.n == 0 && !u.touched && u.invited == 0 && u.reclaim.until == 0
}

// broken records that a connection has ended. This alone does not end any lease.
func (c *Core) broken(ev Broken) {
	if ev.Up {
		if u := c.ups[ev.Peer]; u != nil && u.epoch == ev.Epoch {
			c.closeLink(u)
		}
		return
	}
	if d := c.downs[ev.Peer]; d != nil && d.epoch == ev.Epoch {
		d.cut = true // no grants until the peer's next Hello
		d.offers = nil
		c.lookElsewhere()
	}
}

// tickWithBeats coalesces the wake-ups of idle channels. When an idle node receives a heartbeat, it also sends its own
// heartbeats that are due soon, as it does when one of them is due. The heartbeats of all idle nodes thus come to
// coincide, and a node wakes up no more often with many standing offers than with one. Every heartbeat and Ack moves
// lease deadlines, so their alarms are recomputed to avoid a wake-up at an outdated deadline.
func (c *Core) tickWithBeats(received Message) {
	if c.busy() > 0 || len(c.jobOrder) > 0 {
		return
	}
	_, beat := received.(Beat)
	if _, answer := received.(Ack); !beat && !answer {
		return
	}
	c.expireAt = c.now
	for _, u := range c.upOrder {
		u.lapseAt = c.now
	}
	c.tick(beat)
}

// beatIsDue reports whether a heartbeat is due on any channel.
func (c *Core) beatIsDue() bool {
	return slices.ContainsFunc(c.upOrder, func(u *uplink) bool { return u.state == linkOpen && c.now >= u.nextBeat })
}

// linkDue dials, sends heartbeats and detects silence on a channel. If beats is set, an idle channel sends its
// heartbeat early.
func (c *Core) linkDue(u *uplink, beats bool) {
	wanted := !u.empty() || c.thief.wants(u)
	if u.state == linkClosed {
		if wanted && c.now >= u.redialAt {
			u.dial()
		} else if wanted {
			c.alarm(u.redialAt)
		}
		if u.state == linkClosed {
			return
		}
	}
	if !wanted && u.state == linkOpen && len(u.unanswered) == 0 {
		if end := u.usedAt + LeaseTTL; c.now < end {
			c.alarm(end)
		} else {
			u.hangUp() // the grantor expires an unused channel at about this time, too
		}
		return
	}
	if len(u.unanswered) > 0 && c.now >= u.unanswered[0].at+ackPatience {
		c.thief.silent(c, u)
		c.closeLink(u)
		return
	}
	due := u.nextBeat
	if beats && u.empty() {
		due -= idleBeatEvery / 2
	}
	if u.state == linkOpen && wanted && c.now >= due {
		u.beat()
	}
	if len(u.unanswered) > 0 {
		c.alarm(u.unanswered[0].at + ackPatience)
	}
	if wanted {
		u.usedAt = c.now
		if u.state == linkOpen {
			c.alarm(u.nextBeat)
		}
	}
}

func (u *uplink) beat() {
	u.flush() // report ended pieces before sending a set that omits them
	u.beats++
	every := BeatEvery
	if u.empty() {
		every = idleBeatEvery
	}
	u.nextBeat = u.now + every
	u.unanswered = append(u.unanswered, sentBeat{u.beats, u.now})
	b := Beat{N: u.beats, Applied: u.applied, Digest: u.digest(), Full: u.full, Descendants: u.core.families.reportsFor(u)}
	var rest []Claim
	if u.repeats() || u.full {
		b.Full, u.full = true, false
		b.Claims, rest = page(u.claims())
		b.More = len(rest) > 0
		u.resendOutcomes()
	}
	u.send(b)
	u.pages(rest)
}

// hasten moves the next heartbeat forward when an idle channel begins to hold tasks.
func (u *uplink) hasten() {
	last := u.ackedAt
	if n := len(u.unanswered); n > 0 {
		last = u.unanswered[n-1].at
	}
	u.nextBeat = min(u.nextBeat, last+BeatEvery)
}

// repeats reports whether this heartbeat should resend outcomes and ends. They are first resent after a whole heartbeat
// interval without acknowledgement, and then with exponential backoff.
func (u *uplink) repeats() bool {
	if !u.overdue() || u.now < u.repeatAt {
		return false
	}
	u.repeatAfter = min(max(BeatEvery, 2*u.repeatAfter), repeatMax)
	u.repeatAt = u.now + u.repeatAfter
	return true
}

// overdue reports whether an outcome or end has been unacknowledged since the previous call, and marks all current ones
// for the next call. Streams lose nothing, but peers may.
func (u *uplink) overdue() (late bool) {
	for _, h := range u.order {
		for k := range h.slots {
			if q := &h.slots[k]; !q.live() {
				late = late || q.flags&slotOverdue != 0
				q.flags |= slotOverdue
			}
		}
	}
	return late
}

// take returns when heartbeat n was sent, and removes it and all older heartbeats from the unanswered list.
func (u *uplink) take(n uint64) (sent time.Duration, ok bool) {
	for k, b := range u.unanswered {
		if b.n == n {
			u.unanswered = slices.Delete(u.unanswered, 0, k+1)
			return b.at, true
		}
	}
	return 0, false
}

// claims returns the full set: all held pieces, including pieces with an unacknowledged end.
func (u *uplink) claims() (all []Claim) {
	for _, h := range u.order {
		for k := range h.slots {
			q := &h.slots[k]
			all = append(all, Claim{Piece: h.piece(q), State: q.state, Warrant: q.warrant})
		}
	}
	return all
}

// digest returns a checksum of the held pieces that have no reported end. It does not depend on their order or on how
// spans are split, so both sides compute the same value.
func (u *uplink) digest() (d uint64) {
	for _, h := range u.order {
		for k := range h.slots {
			if q := &h.slots[k]; q.live() {
				d += digest(h.piece(q))
			}
		}
	}
	return d
}

// digest returns the checksum of a piece. The checksums of adjacent pieces add up to the checksum of their union.
func digest(p Piece) uint64 {
	h := mix(p.Job.Seq ^ mix(p.Attempt.Incarnation^mix(uint64(p.Attempt.N))))
	for _, b := range []byte(p.Job.Home) {
		h = mix(h ^ uint64(b))
	}
	return mix(h^p.Hi) - mix(h^p.Lo)
}

// mix is the finalizer of splitmix64.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// send sends a message in the current epoch. The message is dropped if the channel is closed.
func (u *uplink) send(m Message) {
	if u.state == linkClosed {
		return
	}
	u.usedAt = u.now
	f := Frame{Inc: u.cfg.Incarnation, Session: u.session, Epoch: u.epoch, Msg: m}
	// Until the Hello is acknowledged, all frames use the control stream so that they cannot overtake it.
	if r, ok := m.(Report); ok && u.cfg.Loose && len(r.Ends) == 0 && u.state == linkOpen {
		u.dataSeq++
		f.Seq, f.Data = u.dataSeq, true
	} else {
		u.seq++
		f.Seq = u.seq
	}
	u.emit(Send{To: u.peer, Up: true, Frame: f})
}

func (u *uplink) outcome(o Outcome) {
	u.prompt = true
	u.report.Outcomes = append(u.report.Outcomes, o)
	u.touch()
}

func (u *uplink) end(e End) {
	u.prompt = true
	u.report.Ends = append(u.report.Ends, e)
	u.touch()
}

// touch schedules the report to be sent at the end of the step.
func (u *uplink) touch() {
	if !u.touched {
		u.touched = true
		u.core.touchedUps = append(u.core.touchedUps, u)
	}
}

// flush sends the collected outcomes and ends.
func (u *uplink) flush() {
	r := u.report
	u.report, u.prompt = Report{}, false
	if len(r.Outcomes) > 0 {
		u.told = u.now
	}
	for len(r.Outcomes) > 0 {
		n := min(len(r.Outcomes), maxReport)
		u.send(Report{Outcomes: r.Outcomes[:n]})
		r.Outcomes = r.Outcomes[n:]
	}
	for len(r.Ends) > 0 {
		n := min(len(r.Ends), maxReport)
		u.send(Report{Ends: r.Ends[:n]})
		r.Ends = r.Ends[n:]
	}
}

// holderGets handles a frame from a grantor.
func (c *Core) holderGets(from PeerID, f *Frame) {
	u := c.ups[from]
	if u == nil || u.state == linkClosed || f.Session != u.session || f.Epoch != u.epoch {
		return // the frame belongs to an older epoch, which a newer set has superseded
	}
	if f.Seq <= u.seen {
		return
	}
	if _, over := f.Msg.(Refused); f.Seq != u.seen+1 && !over {
		c.note("%s: frames are missing", u.peer) // streams lose nothing, but peers may
		c.closeLink(u)
		return
	}
	u.seen, u.usedAt = f.Seq, c.now
	if u.inc != f.Inc {
		c.newGrantor(u, f.Inc)
	}
	switch m := f.Msg.(type) {
	case Ack:
		c.takeAck(u, &m)
	case Grant:
		c.takeGrant(u, &m)
	case Drop:
		for _, p := range m.Pieces {
			c.dropHeld(u, p)
		}
		u.tidy()
	case Gone:
		c.gone(u, m.Pieces)
	case Recorded:
		u.recorded(m.Pieces)
	case StartOK:
		c.openHeld(u, &m)
		u.allowStart(m.Piece)
	case Recall:
		for _, p := range m.Pieces {
			c.recallHeld(u, p)
		}
		u.tidy()
	case Refused:
		for _, l := range u.laneList {
			if l.until != 0 {
				c.lapse(u, l)
			}
		}
		c.closeLink(u)
	case NoWork:
		c.thief.refused(c, u, &m)
	case News:
		c.heardNews(u, &m)
	case Challenge:
		u.challenged(&m)
	}
}

// A stamp orders the Hello messages of one peer.
type stamp struct {
	inc     uint64
	session uint32
	epoch   uint64
}

func (s stamp) compare(o stamp) int {
	return cmp.Or(cmp.Compare(s.inc, o.inc), cmp.Compare(s.session, o.session), cmp.Compare(s.epoch, o.epoch))
}
