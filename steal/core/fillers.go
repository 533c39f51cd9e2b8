package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file makes fillers give up their licences and their room under ceilings; preempt.go does the same for a machine's
// capacity. The node that counts a limit chooses the victims. A home node only asks the holder to preempt a command, which
// a holder may do at any time, so leases are not affected.
//
// Home nodes that share a ceiling exchange a second Use for it while fillers run. Its Held is what their fillers hold, and
// its Next is what their urgent task needs.

// fillerState is the part of a limitLine that concerns fillers.
type fillerState struct {
	held      task.Amount   // what the fillers of this home node hold
	preemptAt time.Duration // when they are stopped; 0 if no urgent task lacks their room

	heldBefore, heldAfter task.Amount   // what fillers hold for the home nodes with lower and with higher IDs
	remoteNeed            task.Amount   // the largest need of an urgent task of another home node
	announceUntil         time.Duration // urgent tasks are announced until this time
}

func (x *ceiling) fillerKey() uint32 { return ^x.gossipKey }

// urgentNeed returns what the first job in line needs if fillers must give way to it, and otherwise 0.
func (l *limitLine) urgentNeed() task.Amount {
	if l.first == nil || l.first.terms.Nice >= fair.NiceMax {
		return 0
	}
	return l.needAtOnce(&l.first.terms)
}

// mustLeaveRoom reports whether a job is a filler that must not start, because another home node has an urgent task.
func (l *limitLine) mustLeaveRoom(j *job) bool { return l.fillers.remoteNeed > 0 && j.terms.isFiller() }

func (c *home) appendFillerUses(all []Use) []Use {
	for _, x := range c.ceilings {
		use := Use{Ceiling: x.fillerKey(), Held: x.fillers.held}
		if c.now < x.fillers.announceUntil {
			use.Next = x.urgentNeed()
		}
		if use.Held+use.Next > 0 && len(all) < MaxUses {
			all = append(all, use)
		}
	}
	return all
}

func (c *home) setRemoteFillerUses(x *ceiling, list []HomeUse) {
	f := &x.fillers
	f.heldBefore, f.heldAfter, f.remoteNeed = 0, 0, 0
	f.announceUntil = min(f.announceUntil, c.now+ceilingWaiterTTL) // the urgent task needs a moment to take the freed room
	for _, u := range list {
		if u.Ceiling != x.fillerKey() || u.Home == c.cfg.ID {
			continue
		}
		f.remoteNeed = max(f.remoteNeed, min(u.Next, MaxUse))
		if held := min(u.Held, MaxUse); held > 0 && u.Home < c.cfg.ID {
			f.heldBefore, f.announceUntil = f.heldBefore+held, never
		} else if held > 0 {
			f.heldAfter, f.announceUntil = f.heldAfter+held, never
		}
	}
}

// preemptFillersUnderLimits stops fillers of this home node when an urgent task has lacked their room for preemptDelay.
// Home nodes give way in the order of their IDs, and only if together they can free enough.
func (c *Core) preemptFillersUnderLimits() {
	for _, l := range c.limitLines {
		f, lacks := &l.fillers, task.Amount(0)
		if need := max(l.urgentNeed(), f.remoteNeed); f.held > 0 && need > 0 {
			lacks = need - l.unused() - f.heldBefore
		}
		if lacks <= 0 || lacks > f.held+f.heldAfter {
			f.preemptAt = 0
			continue
		}
		if f.preemptAt = cmp.Or(f.preemptAt, c.now+preemptDelay); c.now >= f.preemptAt {
			c.preemptYoungestFillers(l, lacks) // a repetition chooses the same commands, if they have not ended yet
			f.preemptAt = c.now + preemptDelay
		}
		c.wakeAt(f.preemptAt)
	}
}

// preemptYoungestFillers stops enough commands of local fillers to free an amount under a limit, wherever they run.
func (c *Core) preemptYoungestFillers(l *limitLine, lacks task.Amount) {
	type victim struct {
		job    *job
		holder *downlink
		hold
	}
	var victims []victim
	for _, d := range append([]*downlink{c.localHolds}, c.activeDownlinks...) {
		for _, id := range d.jobIDs {
			j := c.jobs[id]
			if j == nil || !j.terms.isFiller() || !slices.ContainsFunc(j.limitPlaces, func(p limitPlace) bool { return p.line == l }) {
				continue
			}
			for _, h := range d.holdsOf(j.id) {
				if r := c.runOf(Piece{j.id, h.Span, h.attempt}); r != nil {
					h.grantedAt = r.startedAt
				}
				victims = append(victims, victim{j, d, h})
			}
		}
	}
	slices.SortStableFunc(victims, func(a, b victim) int { return cmp.Compare(b.grantedAt, a.grantedAt) })
	for _, v := range victims {
		if v.holder != c.localHolds && (!v.holder.isConnected() || !c.takesBids(v.holder.peer)) {
			continue // the releases without bids do not know the request either
		}
		for i := v.Lo; i < v.Hi && lacks > 0; i++ {
			lacks -= l.need(&v.job.terms)
			if p := (Piece{v.job.id, Span{i, i + 1}, v.attempt}); v.holder == c.localHolds {
				c.preemptFiller(p)
			} else {
				v.holder.queuePiece(&v.holder.pendingPreemptions, p)
			}
		}
	}
}

// handlePreemptRecall hands a held piece back, and stops it first if it is running.
func (c *Core) handlePreemptRecall(u *uplink, p Piece) {
	h := u.findJob(p.Job)
	if h == nil {
		return
	}
	c.handleRecall(u, p)
	h.updateSlots(p.Span, p.Attempt, func(q *slot) bool {
		if q.state == ClaimRunning {
			c.preemptFiller(h.pieceOf(q))
		} else if d := c.downlinks[q.subHolder]; d != nil && q.state == ClaimSub {
			d.queuePiece(&d.pendingPreemptions, h.pieceOf(q))
		}
		return true
	})
}

// preemptFiller stops a piece, unless it is not running or is ending already.
func (c *machine) preemptFiller(p Piece) {
	if r := c.runs[p]; r != nil && r.isPreemptible(never, resMemory) {
		c.preemptRun(p, cause.Preempted)
	}
}

// fillersInTheWay returns the youngest fillers whose end would give a tenant's next task room under a ceiling of this
// machine. It returns none if they could not free enough.
func (c *machine) fillersInTheWay(l *machineLine, x *tenant) (pieces []Piece) {
	lacks := c.resourceNeed(x.terms, l.resource) - c.roomInLine(l)
	for p, r := range c.runs {
		if o := r.tenant; lacks > 0 && o != nil && o.givesWayTo(x) && o.leaf.IsIn(l.ceiling) && c.resourceNeed(o.terms, l.resource) > 0 {
			if r.preempted {
				lacks -= c.resourceNeed(o.terms, l.resource)
			} else if l.resource != resCores || r.frozenAt == 0 {
				pieces = append(pieces, p)
			}
		}
	}
	slices.SortFunc(pieces, c.compareYoungestFirst)
	for k := 0; k < len(pieces) && lacks > 0; k++ {
		if lacks -= c.resourceNeed(c.runs[pieces[k]].tenant.terms, l.resource); lacks <= 0 {
			return pieces[:k+1]
		}
	}
	return nil
}

// preemptFillersUnderCeilings makes room for the tenants that are first in line under this machine's ceilings.
func (c *machine) preemptFillersUnderCeilings() {
	for i := range c.lines {
		if l := &c.lines[i]; l.first != nil && l.first.mayReserve() && l.first.isReadyToStart() {
			for _, p := range c.fillersInTheWay(l, l.first) {
				c.preemptFiller(p)
			}
		}
	}
}
