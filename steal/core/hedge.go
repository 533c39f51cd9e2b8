package core

import (
	"slices"
	"time"
)

// This file hedges stragglers at the end of a job. A task that takes much longer than is usual for its function may be
// on a machine that is slow or about to fail. When the job has no queued tasks and a peer offers room, the peer gets a
// second attempt, and the first outcome wins. (The tail at scale: Dean and Barroso, CACM 2013.) Only tasks that may run
// twice are hedged: functions, and commands that are declared idempotent.

const (
	hedgeEvery = 500 * time.Millisecond // interval between checks while a peer waits for work
	hedgeMin   = 2 * time.Second        // a task is slow only after this time,
	hedgeP90s  = 3                      // and after this multiple of the 90th percentile
	hedgePart  = 20                     // at most one in this many tasks of a job has two attempts at once
	hedgeKnown = 5                      // samples needed before a task can count as slow
)

// hedgeSoon schedules a check for slow tasks. It is called while peers wait for work.
func (c *Core) hedgeSoon() {
	if c.hedgeAt == never {
		c.hedgeAt = c.now + hedgeEvery
	}
	c.alarm(c.hedgeAt)
}

func (c *Core) hedgeDue() {
	if !c.comes(&c.hedgeAt) {
		return
	}
	may := false
	for _, j := range c.jobOrder {
		if j.mayHedge() {
			may = true
			c.hedgeJob(j)
		}
	}
	if may {
		c.hedgeSoon()
	}
}

// mayHedge reports whether a job is waiting only for tasks that are out, and these may be hedged.
func (j *job) mayHedge() bool {
	return !j.done && !j.paused && j.committed < j.n && !j.queued() && !j.terms.single() && !j.terms.Where.Local && j.est.known(j.terms.Name) >= hedgeKnown
}

// hedgeJob grants second attempts at a job's slow tasks to waiting peers.
func (c *Core) hedgeJob(j *job) {
	slow := max(hedgeP90s*c.est.p90(j.terms.Name), hedgeMin)
	left := int(max(1, j.n/hedgePart)) - j.doubled()
	for _, holder := range c.downList {
		for _, h := range holder.held(j.id) {
			if h.limbo != 0 || c.now-h.since < slow {
				continue
			}
			for i := h.Lo; i < h.Hi && left > 0; i++ {
				if st, _ := j.state.Get(i); st == taskHeld && c.hedgeOne(j, i, holder, h.below) {
					left--
				}
			}
		}
	}
}

// hedgeOne grants a second attempt at task i to the nearest suitable waiting peer, and reports whether it found one.
// holder and the peers in below already have the first attempt.
func (c *Core) hedgeOne(j *job, i uint64, holder *downlink, below []PeerID) bool {
	var best *downlink
	for _, d := range c.offering { // includes every waiting peer
		if d != holder && d.waits() && !slices.Contains(below, d.peer) && (best == nil || d.level < best.level) && c.mayHedgeAt(j, i, d) {
			best = d
		}
	}
	if best == nil || c.grantable(j, best, Span{i, i + 1}).Len() == 0 {
		return false
	}
	offer := best.offers[0].N
	best.offers = nil
	c.grantHedge(j, i, best, offer)
	return true
}

// doubled returns the number of tasks that have more than one attempt out.
func (j *job) doubled() (n int) {
	for _, r := range j.holds.In(Span{0, j.n}) {
		if r.Value > 1 {
			n += int(r.Len())
		}
	}
	return n
}

// hedge grants a second attempt at the driver's request.
func (c *Core) hedge(ev HedgeTask) {
	if j, d := c.jobs[ev.Job], c.downs[ev.Peer]; j != nil && d != nil && d.open && !d.cut && c.mayHedgeAt(j, ev.Index, d) && c.grantable(j, d, Span{ev.Index, ev.Index + 1}).Len() > 0 {
		c.grantHedge(j, ev.Index, d, 0)
	}
}

// mayHedgeAt reports whether task i has exactly one attempt out and a second attempt may be granted to the peer.
func (c *Core) mayHedgeAt(j *job, i uint64, d *downlink) bool {
	one := Span{i, i + 1}
	st, _ := j.state.Get(i)
	out, _ := j.holds.Get(i)
	if st != taskHeld || out != 1 || j.terms.single() || j.paused || j.past || c.spare(j) == 0 || j.noteAt(i).Suspect || len(c.grace.held(j.id)) > 0 || d.refused(c.now, j.id, one) || slices.Contains(j.missing.off, d.peer) {
		return false
	}
	if slices.ContainsFunc(d.held(j.id), func(h hold) bool { _, ok := h.meet(one); return ok }) {
		return false
	}
	return d.last.unable(d.peer, &j.terms) == "" && d.dirOf(j.id, &j.terms) == ""
}

func (c *Core) grantHedge(j *job, i uint64, d *downlink, offer uint64) {
	one := Span{i, i + 1}
	a := j.issue(1)
	p := Part{Piece: Piece{j.id, one, a}, Terms: j.terms.forHolders(), Warrant: c.issueWarrant(j.id, one, a, d.peer), Depth: 1, Fails: j.noteAt(i).Fails}
	c.countHold(j, one)
	j.tell(entry{Kind: storyGranted, Span: one, Attempt: a, Peer: d.peer, Why: "the first attempt was slow, so a second one runs in parallel"})
	c.grant(d, offer, []Part{p}, []hold{{Span: one, attempt: a, fences: j.terms.fences()}}, 0)
}

// runsBelow records that a peer already has a piece through another holder's sub-grant. While that attempt is live, the
// peer is not offered a second attempt.
func (c *grantor) runsBelow(p Piece, peer PeerID) {
	for _, d := range c.downList {
		if d.peer == peer || !slices.ContainsFunc(d.held(p.Job), func(h hold) bool { _, ok := h.meet(p.Span); return ok }) {
			continue
		}
		for _, part := range d.takeOut(p.Job, p.Span, func(*hold) bool { return true }) {
			part.below = append(slices.Clip(part.below), peer)
			d.add(p.Job, part)
		}
	}
}
