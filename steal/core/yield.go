package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
)

// This file preempts the commands of tenants that hold more than their share, in favour of a tenant that has been below
// its share for takeAfter. Package fair decides which tenants give up how much; none falls below its share. A tenant's
// youngest command goes first.
//
// A command is preempted only in the ways that its job allows (Terms.Yield). To free a core, a command is frozen. It
// keeps its memory and devices, counts as using no core, and is thawed on its tenant's next turn, before any other task
// of that tenant. If no command may be frozen, the waiting task oversubscribes the cores (entitled.go). To free memory
// or devices, a command is stopped. Its task is requeued without being charged, and any later result of that run is
// discarded.
//
// A task that has been stopped twice is protected until it has run for as long as it has lost. Otherwise a long task
// might never finish.
//
// The driver resolves races: a command that exits before it can be frozen or stopped keeps its outcome.

const (
	takeAfter = entitledAfter
	takeEvery = entitledEvery
	// safeAfter is how many times a task can be stopped before it is protected.
	safeAfter = 2
)

// yielding is the machine's state for preemption.
type yielding struct {
	runs   int           // number of runs that may be frozen or stopped
	lookAt time.Duration // earliest time of the next check for tenants that lack resources
	calmAt time.Duration // memory counts as short until then (pressure.go)
}

// A loss records how often a task was stopped and requeued, and how much run time it lost.
type loss struct {
	times uint8
	ran   time.Duration
}

// yields reports whether the run may be preempted now to free resource k.
func (r *running) yields(now time.Duration, k int) bool {
	switch {
	case r.function || r.halted || r.taken || r.tenant == nil || r.gate != nil:
		return false
	case k == ofCores:
		return r.yield >= task.YieldFreeze && !r.lent && !r.gang
	}
	return r.yield == task.YieldRequeue && now-r.since >= r.safe
}

// takeBack selects the runs to preempt so that a tenant's next task gets the lacking amount of resource k. It returns
// no runs if they could not free enough.
func (c *machine) takeBack(x *tenant, k int, lacks task.Amount) []Piece {
	var pieces []Piece
	var others []*tenant
	if k == ofCores {
		others = c.waitedFor()
	}
	for p, r := range c.runs {
		waits := func(o *tenant) bool { return c.lacksFrom(o, r) }
		// Compare jobs, not tenants: a job that came from several grantors has several tenants.
		if p.Job != x.id && r.yields(c.now, k) && !slices.ContainsFunc(others, waits) {
			pieces = append(pieces, p)
		}
	}
	slices.SortFunc(pieces, c.younger)
	turns := make([]*fair.Job, len(pieces))
	for i, p := range pieces {
		turns[i] = c.runs[p].tenant.leaf
	}
	var taken []Piece
	first := func(o *fair.Job) bool { return x.own && !o.Owner.(*tenant).own } // at equal shares, local work wins
	for _, i := range x.leaf.TakeBack(k, int64(lacks), turns, first) {
		taken = append(taken, pieces[i])
	}
	return taken
}

// younger orders runs from youngest to oldest: it returns a negative number if a started after b.
func (c *machine) younger(a, b Piece) int {
	return cmp.Or(cmp.Compare(c.runs[b].since, c.runs[a].since), cmp.Compare(b.Job.Home, a.Job.Home), cmp.Compare(b.Job.Seq, a.Job.Seq), cmp.Compare(b.Lo, a.Lo))
}

// freezeFor freezes runs to free cores for a tenant's next task, if any runs may be frozen.
func (c *machine) freezeFor(x *tenant) {
	if c.yielding.runs == 0 || c.short(x.terms, 1, ofCores+1) != enough {
		return
	}
	lacks := c.inUse() + c.coresOf(x.terms) - c.stock[ofCores].has
	for _, p := range c.takeBack(x, ofCores, lacks) {
		r := c.runs[p]
		ran := c.now - r.since - r.slept
		c.tenants.queue.Pause(r.turn, r.cost(ran))
		r.turn, r.paid = fair.Turn{}, ran
		c.lendRun(r, true)
		r.frozen, r.frozenFor = c.now, x
		r.tenant.frozen = append(r.tenant.frozen, p)
		r.tenant.leaf.SetWant(true)
		c.emit(Freeze{p})
	}
}

// thaw resumes the tenant's longest-frozen command if there are cores for it. Unless the cores would otherwise be idle,
// the tenant must be below its share, or the command would be frozen again a second later.
func (c *machine) thaw(x *tenant, idle bool) bool {
	return (idle || x.leaf.Below(ofCores)) && c.goOn(x.frozen[0])
}

// goOn thaws a run if there are cores for it, and reports whether it did.
func (c *machine) goOn(p Piece) bool {
	r := c.runs[p]
	if c.inUse() > 0 && c.inUse()+r.cores > c.most() {
		return false
	}
	x := r.tenant
	x.frozen = slices.DeleteFunc(x.frozen, func(o Piece) bool { return o == p })
	r.slept += c.now - r.frozen
	r.frozen = 0
	r.place = c.placeFor(r.cores)
	c.lendRun(r, false)
	x.started(c)
	r.turn = c.tenants.queue.Resume(x.leaf)
	c.emit(Thaw{p})
	return true
}

// thawIdle resumes frozen commands on free cores that no other task can use.
func (c *machine) thawIdle() {
	if c.yielding.runs == 0 {
		return
	}
	for _, x := range append(c.reservers(), c.tenants.aside...) { // a tenant can reserve cores without being set aside
		if len(x.frozen) > 0 && x.asked() == 0 {
			c.release(x) // its frozen commands resume before its next task starts
		}
		for len(x.frozen) > 0 && c.free() > 0 && c.thaw(x, true) {
		}
	}
}

// asleep returns the total time that the run has been frozen.
func (r *running) asleep(now time.Duration) time.Duration {
	if r.frozen > 0 {
		return r.slept + now - r.frozen
	}
	return r.slept
}

// quit removes a frozen run that is ending from its tenant's list of frozen runs.
func (c *machine) quit(p Piece, r *running) {
	if r.frozen > 0 && !r.taken {
		r.tenant.frozen = slices.DeleteFunc(r.tenant.frozen, func(o Piece) bool { return o == p })
		c.tenants.queue.Quit(r.tenant.leaf)
	}
}

// startTaking reclaims memory and devices for tenants that are entitled to them and have lacked them for takeAfter. It
// stops runs, and cancels the reservations of tenants that would exceed their share.
func (c *machine) startTaking() {
	y := &c.yielding
	if y.runs == 0 && !slices.ContainsFunc(c.stock[ofMemory:], func(r resource) bool { return r.kept != nil }) {
		return
	}
	if c.now < y.lookAt {
		c.alarm(y.lookAt)
		return
	}
	y.lookAt = c.now + takeEvery
	waiting := c.board.allWaiting()
	for _, x := range waiting {
		x.leaf.SetWant(true) // the tenant may have been set aside, but must count when shares are computed
	}
	for _, x := range waiting {
		k := c.short(x.terms, 1, ofCores+1)
		if k == enough {
			x.lacks = 0
			continue
		}
		keeper := c.stock[k].kept
		lacks := c.need(x.terms, k) - (c.stock[k].has - c.stock[k].used) - c.returning(k)
		if lacks <= 0 && (keeper == nil || keeper == x) {
			continue // enough is already being freed
		}
		back := c.takeBack(x, k, lacks)
		if lacks > 0 && len(back) == 0 || keeper != nil && keeper != x && !x.leaf.Precedes(k, keeper.leaf) {
			x.lacks = 0
			continue
		}
		c.alarm(y.lookAt)
		if x.lacks = cmp.Or(x.lacks, c.now); c.now-x.lacks < takeAfter {
			continue
		}
		if keeper != nil {
			c.release(keeper)
		}
		c.reserve(x) // the freed resources go to this tenant
		for _, p := range back {
			c.endFor(p, reasonTaken)
		}
	}
}

// returning returns how much of resource k is held by preempted runs that have not ended yet.
func (c *machine) returning(k int) (n task.Amount) {
	for _, r := range c.runs {
		for _, h := range r.holds {
			if r.taken && h.of == k {
				n += h.amount
			}
		}
	}
	return n
}

// endFor stops a run so that its task can be requeued.
func (c *machine) endFor(p Piece, why string) {
	r := c.runs[p]
	c.quit(p, r)
	r.taken, r.why = true, why
	c.endTurn(r, 0) // the tenant is not charged for the lost run time
	c.note("%v ends after %v, and starts anew: %s", p, (c.now - r.since).Round(time.Second), why)
	if r.gate != nil {
		c.shut(p)
		return
	}
	c.emit(TakeBack{p})
}

// tookBack records that a task of a local job was stopped and requeued after running for ran.
func (j *job) tookBack(p Piece, at PeerID, ran time.Duration, why string) {
	j.losses.update(p.Span, func(l loss) loss { return loss{min(l.times+1, safeAfter), l.ran + max(0, ran)} })
	if at == j.cfg.ID {
		j.tell(entry{Kind: storyEnded, Span: p.Span, Attempt: p.Attempt, Peer: at, Why: why})
	}
}

// safe returns how long task i may run before it can be stopped and requeued again.
func (j *job) safe(i uint64) time.Duration {
	l, _ := j.losses.Get(i)
	if l.times < safeAfter {
		return 0
	}
	return l.ran
}

// lostAlike returns the longest prefix of s in which all tasks have the same loss record, or none.
func (j *job) lostAlike(s Span) Span {
	if all := j.losses.In(s); len(all) > 0 && all[0].Lo > s.Lo {
		s.Hi = all[0].Lo
	} else if len(all) > 0 {
		s.Hi = all[0].Hi
	}
	return s
}

// reasonFrozen returns the explanation for a command that is frozen in favour of a tenant or job.
func reasonFrozen(by string) string {
	return "frozen: " + by + " is below its fair share and is using the core until this task's next turn"
}

// allFrozen returns the reason if all outstanding tasks of a local job are frozen, and "" otherwise. j may be nil.
func (c *Core) allFrozen(j *job) string {
	n, by := uint64(0), ""
	for _, f := range c.Frozen() {
		if j != nil && f.Job == j.id {
			n, by = n+f.Len(), f.For
		}
	}
	if n == 0 || n < j.out {
		return ""
	}
	return reasonFrozen(by)
}
