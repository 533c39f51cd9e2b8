package core

import (
	"fmt"
	"slices"
)

// mustHold asserts the invariants that hold between any two steps. It panics on a violation, because continuing would
// do more harm than crashing.
func (c *Core) mustHold() {
	c.listsHold()
	c.offersHold()
	c.roomHolds()
	c.cohortsHold()
	for _, j := range c.jobOrder {
		c.jobHolds(j)
		c.strayHolds(j)
	}
	for _, u := range c.upOrder {
		for _, h := range u.order {
			c.slotsHold(u, h)
		}
	}
	for _, d := range c.downList {
		for _, id := range d.order {
			for k, h := range d.jobs[id] {
				must(d.tangled || k == 0 || d.jobs[id][k-1].Hi <= h.Lo, "tangled: %s holds %v of %v twice", d.peer, h.Span, id)
			}
			if id.Home != c.cfg.ID {
				for _, h := range d.jobs[id] {
					c.subHolds(d, id, h)
				}
			}
		}
	}
}

// listsHold asserts that links which a step skips need no attention.
func (c *Core) listsHold() {
	for _, d := range c.downs {
		must(len(d.drops)+len(d.gones)+len(d.recordeds)+len(d.recalls) == 0, "flush: something for %s was not sent", d.peer)
		must(d.listed || d.asleep(), "asleep: %s holds something", d.peer)
		must(d.asleep() || c.expireAt <= d.expires, "expiry: the lease of %s ends at %v, and is checked at %v", d.peer, d.expires, c.expireAt)
	}
	for _, u := range c.ups {
		must(len(u.report.Outcomes)+len(u.report.Ends) == 0 || u.touched && u.gathers() && c.due <= u.told+gatherFor, "flush: something for %s was not sent", u.peer)
		must(u.listed || u.asleep(), "asleep: something is held from %s", u.peer)
		for _, l := range u.laneList {
			must(l.until == 0 || u.lapseAt <= l.until, "lapse: a lease from %s ends at %v, and is checked at %v", u.peer, l.until, u.lapseAt)
		}
	}
}

// offersHold asserts that every lifeline has a standing or ordinary offer while the thief believes so. A thief that is
// wrong about this never asks again.
func (c *Core) offersHold() {
	if c.thief.laid == 0 {
		return
	}
	for _, p := range c.thief.lifelines {
		u := c.ups[p]
		must(u != nil && u.offer.n != 0, "offers: the standing offer %d does not lie at %s", c.thief.laid, p)
		must(u.offer.sent || u.state != linkOpen || c.room() == 0, "offers: %d was not sent to %s", u.offer.n, p)
	}
}

func must(ok bool, format string, args ...any) {
	if !ok {
		panic("core: invariant: " + fmt.Sprintf(format, args...))
	}
}

// jobHolds asserts that the task states partition the job, that every held task has a hold and no outcome, and that a
// queued task has neither.
func (c *Core) jobHolds(j *job) {
	must(j.listed || !j.queued() || j.paused, "queue: %v has something in it, and is not among those that have", j.id)
	at := uint64(0)
	for r := range j.state.Runs() {
		must(r.Lo == at, "partition: %v has a hole at %d", j.id, at)
		at = r.Hi
		held := uint64(0)
		for _, h := range j.holds.In(r.Span) {
			held += h.Len()
		}
		must(r.Value != taskHeld || held == r.Len(), "held: %v[%v] is held, and of %d there is no hold", j.id, r.Span, r.Len()-held)
		must(r.Value != taskQueued && r.Value != taskAstray || held == 0, "queued: %v[%v] is queued, and peers hold %d of it", j.id, r.Span, held)
	}
	for r := range j.queue.Runs() {
		for _, s := range j.state.In(r.Span) {
			must(s.Value == taskQueued, "queue: %v[%v] is in the queue, and not queued", j.id, s.Span)
		}
	}
	must(j.queue.Len() == j.state.Count(taskQueued), "queue: %v: %d are queued, %d are in the queue", j.id, j.state.Count(taskQueued), j.queue.Len())
	must(at == j.n, "partition: %v ends at %d of %d", j.id, at, j.n)
	must(j.state.Count(taskCommitted) == j.committed, "committed: %v counts wrong", j.id)
	var count Spans[uint8]
	add := func(d *downlink) {
		for _, h := range d.held(j.id) {
			count.update(h.Span, func(n uint8) uint8 { return n + 1 })
		}
	}
	add(c.local)
	add(c.grace)
	for _, d := range c.downList {
		add(d)
	}
	counted, there := slices.Collect(j.holds.Runs()), slices.Collect(count.Runs())
	must(slices.Equal(counted, there), "holds: %v: %v is counted, %v is there", j.id, counted, there)
}

// strayHolds asserts that a task which failed to start somewhere waits only while another node may be able to start it.
// If a state change is not followed by lookElsewhere, such a task waits forever.
func (c *Core) strayHolds(j *job) {
	if len(j.missing.tried) > manyTried || c.waitElsewhere.soon {
		return // they are checked later
	}
	for i, t := range j.missing.tried {
		if t.needsHome() {
			continue // it is in the queue
		}
		not := j.missing.not(t)
		may, until := c.otherNode(j, not, (*downlink).saidNoDir)
		here := !slices.Contains(not, c.cfg.ID) && c.startsHere(&j.terms)
		must(c.live(j, i) > 0 || here || may && until == 0 || c.waitElsewhere.at <= max(until, c.now+busyEvery), "elsewhere: task %d of %v waits for another node, and no look is due when there is none", i, j.id)
	}
}

// slotsHold asserts that slots are sorted and disjoint, that every running slot has a run, and that a sub-granted slot
// is held by exactly the peer that it names.
func (c *Core) slotsHold(u *uplink, h *heldJob) {
	at, unstarted, asked := uint64(0), uint64(0), 0
	defer func() {
		must(asked == h.asked, "asked: of %v from %s homes were asked for %d, and %d are counted", h.id, u.peer, asked, h.asked)
		must(unstarted == h.unstarted, "unstarted: of %v from %s %d wait, and %d are counted", h.id, u.peer, unstarted, h.unstarted)
	}()
	for k := range h.slots {
		q := &h.slots[k]
		if q.state == ClaimUnstarted {
			unstarted += q.Len()
			asked += int(q.flags & slotAsked)
			must(q.Lo >= h.lowest, "unstarted: %v from %s waits below %d", h.piece(q), u.peer, h.lowest)
		}
		must(q.Lo >= at && q.Lo < q.Hi, "slots: %v from %s overlap at %v", h.id, u.peer, q.Span)
		at = q.Hi
		switch q.state {
		case ClaimRunning:
			must(c.has(h.piece(q)), "running: the engine does not have %v", h.piece(q))
		case ClaimSub:
			d := c.downs[q.to]
			must(d != nil, "sub-granted: %v is with %s, whom we do not know", h.piece(q), q.to)
			n := uint64(0)
			for _, x := range d.held(h.id) {
				if both, ok := x.meet(q.Span); ok && x.attempt == q.attempt {
					n += both.Len()
				}
			}
			must(n == q.Len(), "sub-granted: of %v %d are with %s", h.piece(q), n, q.to)
		}
	}
}

// subHolds asserts that a peer's hold on another home node's tasks matches sub-granted slots of this node.
func (c *Core) subHolds(d *downlink, id JobID, h hold) {
	n := uint64(0)
	for _, u := range c.upOrder {
		held := u.held(id)
		if held == nil {
			continue
		}
		for k := range held.slots {
			q := &held.slots[k]
			if both, ok := q.meet(h.Span); ok && q.attempt == h.attempt && q.state == ClaimSub && q.to == d.peer {
				n += both.Len()
			}
		}
	}
	must(h.limbo != 0 || n == h.Len(), "sub-granted: %s holds %v of %v for us, and %d of it are lent to it", d.peer, h.Span, id, n)
}

// roomHolds asserts that resources are reserved only for tasks that could start, and that no core is kept idle for a
// task that waits for another resource.
func (c *machine) roomHolds() {
	for k := range c.stock {
		r := &c.stock[k]
		must(r.used >= 0, "room: %d of %s are in use", r.used, r.name)
		must(r.kept == nil || c.wantsRoom(r.kept), "reserved: %s is kept for what cannot start", r.name)
		if x := c.stock[ofCores].kept; k != ofCores && x != nil && c.keptOf(ofCores) > 0 && !x.terms.Child {
			need := c.need(x.terms, k)
			must(need == 0 || need <= r.has-r.used, "idle: cores are kept for a task that waits for %s", r.name)
		}
	}
}
