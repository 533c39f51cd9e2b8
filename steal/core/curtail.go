package core

import (
	"cmp"
	"slices"
	"strings"
)

// This file splits batches of function calls that were expected to be short but turn out to be long. Calls that have
// not begun are taken out of the batch, so that other cores and peers can run them. If a thousand calls take a minute
// each, the last of them must not wait most of a day in one batch.

// curtailAfter is how long a batch that was expected to take chunkTime may run before it is split.
const curtailAfter = 10 * chunkTime

// watchRun schedules a check after curtailAfter if the run is a batch of several tasks.
func (c *machine) watchRun(p Piece, r *running) {
	if p.Len() > 1 {
		r.curtailAt = c.now + curtailAfter
		c.curtailAt = min(c.curtailAt, r.curtailAt)
		c.alarm(c.curtailAt)
	}
}

// curtailDue asks the engine to give up the unstarted tasks of overdue batches. It repeats the request with exponential
// backoff.
func (c *machine) curtailDue() {
	if !c.comes(&c.curtailAt) {
		return
	}
	var late []Piece
	for p, r := range c.runs {
		if r.curtailAt == 0 || p.Len() == 1 || r.halted {
			continue
		}
		if c.now >= r.curtailAt {
			late = append(late, p)
			r.curtailAt = c.now + c.now - r.since
		}
		c.curtailAt = min(c.curtailAt, r.curtailAt)
	}
	c.alarm(c.curtailAt)
	slices.SortFunc(late, func(a, b Piece) int { // map order is random, but a step must be deterministic
		return cmp.Or(strings.Compare(string(a.Job.Home), string(b.Job.Home)), cmp.Compare(a.Job.Seq, b.Job.Seq), cmp.Compare(a.Lo, b.Lo))
	})
	for _, p := range late {
		c.emit(Curtail{p})
	}
}

// curtailed requeues the last tasks of a batch, which the engine has given up before they began.
func (c *Core) curtailed(ev Curtailed) {
	if !c.has(ev.Piece) || ev.Left == 0 || ev.Left >= ev.Piece.Len() {
		return
	}
	ran, rest := ev.Piece, ev.Piece.Span
	ran.Hi -= ev.Left
	rest.Lo = ran.Hi
	since := c.cutRun(ev.Piece, ran)
	c.serveSoon()
	if j := c.jobs[ran.Job]; ran.Job.Home == c.cfg.ID {
		if j == nil {
			return
		}
		c.est.raise(j.terms.Name, c.now-since, ran.Len())
		j.tell(entry{Kind: storyEnded, Span: rest, Attempt: ran.Attempt, Peer: c.cfg.ID, Why: "it was requeued before it began, because other tasks in its batch took longer than expected"})
		c.withoutOutcome(j, Piece{j.id, rest, ran.Attempt})
		return
	}
	for _, u := range c.upOrder {
		if h := u.held(ran.Job); h != nil && c.curtailHeld(u, h, ran, rest) {
			c.est.raise(h.terms.Name, c.now-since, ran.Len())
			return
		}
	}
}

// curtailHeld marks the tasks in rest as unstarted again, and applies any pending recall or drop to them. It returns
// false if the run does not belong to h.
func (c *Core) curtailHeld(u *uplink, h *heldJob, ran Piece, rest Span) bool {
	k := h.find(ran.Lo)
	if k == len(h.slots) || h.slots[k].state != ClaimRunning || h.slots[k].attempt != ran.Attempt || h.slots[k].Span != (Span{ran.Lo, rest.Hi}) {
		return false
	}
	waits := h.slots[k]
	h.slots[k].Hi = ran.Hi
	waits.Span, waits.state, waits.flags = rest, ClaimUnstarted, 0
	h.add(waits)
	switch flags := h.slots[k].flags; {
	case flags&slotDrop != 0: // the run is being stopped
		c.dropHeld(u, Piece{ran.Job, rest, ran.Attempt})
	case c.draining || flags&slotRecall != 0:
		c.recallHeld(u, Piece{ran.Job, rest, ran.Attempt})
	}
	for _, r := range h.unwanted.In(rest) {
		c.dropHeld(u, Piece{ran.Job, r.Span, ran.Attempt})
	}
	if dropped := h.unwanted.In(ran.Span); len(dropped) > 0 {
		c.dropRuns(h, Piece{ran.Job, dropped[0].Span, ran.Attempt})
	}
	c.wakeHeld(u, h)
	u.tidy()
	return true
}
