package core

import (
	"slices"
	"time"
)

// This file implements the middle, a holder that sub-grants tasks to other peers. It tracks the sub-grants and forwards
// their ends and outcomes upstream.

// subs calls f for every slot within p that is sub-granted to the given peer. f returns false to remove the slot.
func (c *holder) subs(p Piece, to PeerID, f func(u *uplink, h *heldJob, q *slot) bool) {
	for _, u := range c.upOrder {
		h := u.held(p.Job)
		if h == nil {
			continue
		}
		h.each(p.Span, p.Attempt, func(q *slot) bool {
			if q.state != ClaimSub || q.to != to {
				return true
			}
			return f(u, h, q)
		})
	}
}

// middleClaim answers a claim on a piece of another home node, which this node has either sub-granted or does not know.
func (c *Core) middleClaim(d *downlink, q *Claim) {
	switch q.State {
	case ClaimEnded: // its outcome follows in a Report
		return
	case ClaimKilled:
		c.takeEnd(d, &End{Piece: q.Piece, Kind: EndKilled})
		return
	case ClaimLost, ClaimGoneUp:
		c.takeEnd(d, &End{Piece: q.Piece, Kind: EndLost})
		return
	}
	var mine []Span
	c.subs(q.Piece, d.peer, func(_ *uplink, h *heldJob, s *slot) bool {
		mine = append(mine, s.Span)
		switch {
		case s.flags&slotDrop != 0:
			d.collect(&d.drops, h.piece(s))
		case s.flags&slotRecall != 0:
			d.collect(&d.recalls, h.piece(s))
		}
		return true
	})
	for _, rest := range q.Span.minus(mine) {
		d.collect(&d.gones, Piece{q.Job, rest, q.Attempt})
	}
}

// middleEnded handles a sub-granted piece that ended without an outcome. A piece that may have started is never run
// again under the same attempt.
func (c *Core) middleEnded(d *downlink, p Piece, how EndKind) {
	told := false
	c.subs(p, d.peer, func(u *uplink, h *heldJob, q *slot) bool {
		if !told {
			told = true
			c.pass(p, storyEnded, d.peer, how.String(), Choice{})
		}
		end := End{Piece: h.piece(q), Kind: how, Warrant: q.warrant}
		switch {
		case how == EndLost:
			q.state = ClaimLost
			u.end(end)
			return true
		case q.flags&slotDrop != 0:
			u.end(end)
			return false
		case how == EndKilled:
			q.state = ClaimKilled
			u.end(end)
			return true
		case q.flags&slotRecall != 0 || c.draining || !q.lane.mayRun(c.now):
			end.Kind = EndReturned
			u.end(end)
			return false
		}
		q.state, q.to, q.flags = ClaimUnstarted, "", 0
		c.wakeHeld(u, h)
		if len(q.not)+len(h.lacks) > 0 {
			c.lookElsewhere()
		}
		return true
	})
}

// middleOutcome forwards an outcome upstream. If the middle does not know the whole piece, it redirects the holder to
// the root home node.
func (c *Core) middleOutcome(d *downlink, o *Outcome) {
	for _, u := range c.upOrder {
		h := u.held(o.Job)
		if h == nil {
			continue
		}
		var mine []Span
		for k := h.find(o.Lo); k < len(h.slots) && h.slots[k].Lo < o.Hi; k++ {
			if q := &h.slots[k]; q.attempt == o.Attempt && (q.state == ClaimSub && q.to == d.peer || q.state == ClaimLost) {
				if both, ok := q.meet(o.Span); ok {
					mine = append(mine, both)
				}
			}
		}
		if len(mine) == 0 {
			continue
		}
		if len(o.Span.minus(mine)) > 0 {
			break
		}
		c.passOn(d, u, h, o)
		return
	}
	for _, part := range d.takeOut(o.Job, o.Span, func(h *hold) bool { return h.attempt == o.Attempt }) {
		c.middleEnded(d, Piece{o.Job, part.Span, part.attempt}, EndLost)
	}
	d.collect(&d.gones, o.Piece)
}

// sendUp tells a holder to deliver an outcome directly to the root home node, because this node has no room for it. The
// hold stays until the holder no longer claims the piece; otherwise the home node would rerun the task before the
// outcome arrives. The outcome may cover other tasks of the attempt, so all holds of the attempt are marked.
func (d *downlink) sendUp(p Piece) {
	for k := range d.jobs[p.Job] {
		if h := &d.jobs[p.Job][k]; h.attempt == p.Attempt {
			h.up = true
		}
	}
	d.collect(&d.gones, p)
}

func (c *Core) passOn(d *downlink, u *uplink, h *heldJob, o *Outcome) {
	d.takeOut(o.Job, o.Span, func(x *hold) bool { return x.attempt == o.Attempt })
	d.collect(&d.recordeds, o.Piece)
	var lot *lot
	h.each(o.Span, o.Attempt, func(q *slot) bool {
		lot = q.lot
		return false
	})
	c.pass(o.Piece, storyEnded, d.peer, "with its outcome", Choice{})
	up := *o
	up.Warrant = lot.warrant
	h.add(slot{Span: o.Span, lot: lot, state: ClaimEnded, out: &up})
	u.passOn(up)
	c.learnRun(&h.terms, o)
	h.learn(c, o)
}

// passOn adds a peer's outcome to the next report.
func (u *uplink) passOn(o Outcome) {
	u.report.Outcomes = append(u.report.Outcomes, o)
	u.touch()
}

// gathers reports whether the report should be delayed to batch more outcomes. Without batching, a middle that feeds
// many peers would send its grantor one frame per task. Outcomes of local runs are never delayed, nor is the first
// outcome after a pause.
func (u *uplink) gathers() bool {
	at := u.told + gatherFor
	if u.prompt || !u.core.crowded() || u.now >= at || len(u.report.Outcomes) >= gatherMost || u.state != linkOpen {
		return false
	}
	u.alarm(at)
	return true
}

const (
	gatherFor  = 2 * time.Millisecond // negligible next to the run time of tasks that move in a large cluster
	gatherMost = maxReport / 4
)

// chain reports whether p is known to be upstream of a job held from u: it is the grantor or the job's home node.
func (u *uplink) chain(id JobID, p PeerID) bool { return slices.Contains([]PeerID{u.peer, id.Home}, p) }
