package core

import (
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// taskState is where home has a task. Every index of a job is in exactly one state.
type taskState uint8

const (
	taskQueued taskState = iota + 1
	taskHeld             // at least one hold is out, or may be after a restart
	taskCommitted
	taskAstray // it could not start here, and waits for another node
)

// A job is home's record of a set of tasks.
type job struct {
	*moment
	listing
	id    JobID
	terms Terms
	n     uint64

	state  Spans[taskState]
	queue  Spans[bool]  // what of state is queued
	astray Spans[bool]  // and what is astray
	holds  Spans[uint8] // how many holds are out
	notes  Spans[Note]  // what went wrong so far; no run where nothing did

	attempts  uint32 // issued in this incarnation
	committed uint64
	out       uint64        // holds that are out, in tasks
	since     time.Duration // submitted, or restored
	grew      time.Duration // its last task came
	arrivals  arrivals
	nextTurn  time.Duration // when the next task may start by Terms.Every

	cancelled, stopped, unconfirmedSent, done, paused bool
	listed, uninvited                                 bool          // it is in core.queued; and no round of invitations has seen it there
	held                                              string        // why, if it came back so after a restart
	halted                                            bool          // and holders have to stop what they show of it
	untold                                            time.Duration // until then a task may be without a description since the pause
	cancelledAt                                       time.Duration
	cutCancel                                         bool // the home ended while the journal took its cancel, and has only a part: see stoppedDue
	unconfirmed                                       []vanished
	unknown                                           bool     // an earlier incarnation may have granted tasks without a confirmed end
	grace                                             bool     // and holders may still have them
	awaited                                           []Holder // those, of a durable job
	past                                              bool     // it is of an earlier incarnation, and nothing of it is granted or started: see inherit

	granted  Granted       // of a durable job: on disk
	marking  *Granted      // is being written; nil: nothing is
	markedAt time.Duration // since when
	inputs   *inputs       // nil: nothing is known
	unkept   Spans[bool]   // outcomes that the owner does not have yet, if the terms ask for receipts
	owed     []owed

	losses   Spans[loss] // of tasks that were taken back
	gangs    gangs
	wishes   wishes
	missing  missing
	story    story
	usage    usage
	reclaim  reclaimState
	tenant   *tenant    // nil: nothing of it was to be started yet
	ceilings []*ceiling // that it is under
}

// A vanished piece was lost with its holder, which may still be running it.
type vanished struct {
	Span
	attempt Attempt
	peer    PeerID
}

func (c *home) addJob(id JobID, t Terms) *job {
	j := &job{moment: c.moment, id: id, terms: t, since: c.now, story: story{most: c.cfg.Story}, ceilings: c.ceilingsFor(&t)}
	c.jobs[id] = j
	c.enlist(j)
	c.openAccount(j)
	c.addChildren(j)
	if j.gangs.since = c.now; t.Gang > 0 {
		c.ganged = append(c.ganged, j)
	}
	return j
}

func (c *Core) submit(ev Submit) {
	c.jobCount++
	j := c.addJob(JobID{c.cfg.ID, c.cfg.Incarnation<<32 | c.jobCount}, ev.Terms)
	j.learnFiles(ev.Files)
	c.grow(j, ev.N)
	c.emit(Submitted{Ref: ev.Ref, Job: j.id, N: ev.N})
}

func (c *Core) extend(ev Extend) {
	if j := c.jobs[ev.Job]; j != nil && !j.cancelled && !j.past && ev.N > 0 {
		j.reopen()
		if ev.Past > 0 {
			j.put(Span{j.n, j.n + ev.Past}, taskCommitted)
			j.n, j.committed = j.n+ev.Past, j.committed+ev.Past
		}
		c.grow(j, ev.N)
	}
}

func (c *Core) grow(j *job, n uint64) {
	oldest := j.n
	for r := range j.queue.Runs() {
		oldest = r.Lo
		break
	}
	j.arrivals.add(c.now, j.n, oldest)
	j.put(Span{j.n, j.n + n}, taskQueued)
	j.n += n
	j.grew = c.now
	c.wakeJob(j)
}

// put moves tasks into a state.
func (j *job) put(s Span, to taskState) {
	j.leaveCohort()
	j.state.Set(s, to)
	if to == taskQueued {
		j.queue.Set(s, true)
	} else {
		j.queue.Clear(s)
	}
	if to == taskAstray {
		j.astray.Set(s, true)
		j.lists.straying.add(j)
	} else if j.astray.Len() > 0 {
		j.astray.Clear(s)
	}
}

// issue makes the next attempt at n tasks of a job.
func (j *job) issue(n uint64) Attempt {
	j.takeTurns(n)
	j.attempts++
	return Attempt{Incarnation: j.cfg.Incarnation, N: j.attempts}
}

// putHold records that a piece is out.
func (c *home) putHold(j *job, d *downlink, h hold) {
	d.add(j.id, h)
	c.countHold(j, h.Span)
}

func (c *home) countHold(j *job, s Span) {
	j.holds.update(s, func(n uint8) uint8 { return n + 1 })
	j.countOut(int64(s.Len()))
	for _, r := range j.state.In(s) {
		if r.Value == taskQueued || r.Value == taskAstray {
			j.put(r.Span, taskHeld)
		}
	}
}

// uncount is the other half: the hold is out of its downlink.
func (c *home) uncount(j *job, s Span) {
	j.holds.update(s, func(n uint8) uint8 { return n - 1 })
	if j.countOut(-int64(s.Len())); j.terms.Where.MaxRunning > 0 || len(j.terms.Needs.Named)+len(j.ceilings) > 0 || j.reclaim.grantedAt > 0 {
		c.serveSoon()
		c.stir()
	}
	for _, r := range j.holds.In(s) {
		if r.Value == 0 {
			j.holds.Clear(r.Span)
		}
	}
}

// settle decides about tasks that have neither a holder nor an outcome: they are queued again.
func (c *Core) settle(j *job, s Span) {
	c.requeue(j, s)
	if j.past {
		c.settlePast(j, s)
	}
}

func (c *Core) requeue(j *job, s Span) {
	for _, r := range j.state.In(s) {
		if r.Value != taskHeld {
			continue
		}
		var out []Span
		for _, h := range j.holds.In(r.Span) {
			out = append(out, h.Span)
		}
		for _, free := range r.Span.minus(out) {
			j.put(free, taskQueued)
			j.stray(free)
			c.wakeJob(j)
		}
	}
}

// commit records the outcome of a span of which nothing is committed, and stops the attempts that are still out.
func (c *Core) commit(j *job, o Commit) {
	c.record(j, o)
	if len(j.holds.In(o.Piece.Span)) > 0 {
		c.dropHolds(j.id, o.Piece.Span)
	}
}

func (c *Core) record(j *job, o Commit) {
	for _, r := range j.state.In(o.Piece.Span) {
		if r.Value == taskCommitted {
			panic("core: " + o.Piece.String() + " is committed twice")
		}
	}
	if n, ok := j.notes.Get(o.Piece.Lo); ok {
		o.Fails = n.Fails + min(n.Losses, math.MaxUint8-n.Fails)
	}
	j.put(o.Piece.Span, taskCommitted)
	j.inputs.forget(o.Piece.Span)
	j.endTried(o.Piece)
	j.committed += o.Piece.Len()
	c.endedAt(j, o.Host, o.Piece.Len())
	if j.terms.Receipts && o.State != task.Cancelled && !o.Owner && (o.Host != c.cfg.ID || j.terms.Origin) { // here, too, files come into a snapshot later
		j.unkept.Set(o.Piece.Span, true)
	}
	c.emit(c.offerRerun(j, o))
	j.tell(entry{Kind: storyCommitted, Span: o.Piece.Span, Attempt: o.Piece.Attempt, Peer: o.Host, Why: o.ended(), Ended: o.State})
	if j.committed == j.n && !j.done {
		j.done = true
		c.emit(JobDone{j.id})
	}
}

// dropHolds has all holders of a span stop and forget their parts.
func (c *Core) dropHolds(id JobID, s Span) {
	for _, h := range c.local.held(id) {
		if _, ok := h.meet(s); ok {
			c.halt(Piece{id, h.Span, h.attempt})
		}
	}
	for _, d := range c.downList {
		for _, h := range d.held(id) {
			if both, ok := h.meet(s); ok && h.limbo == 0 {
				d.collect(&d.drops, Piece{id, both, h.attempt})
			}
		}
	}
}

// startOwn starts the next task of a job of our own on our own cores.
func (c *Core) startOwn(j *job) bool {
	spare := c.spareHere(j)
	if j.committed == j.n || spare == 0 || !c.fits(&j.terms) || c.barredJob(j) != "" {
		return false
	}
	for r := range j.queuedFor("") {
		s := Span{r.Lo, r.Lo + 1}
		n := j.noteAt(r.Lo)
		susp := n.Suspect
		if !susp {
			s.Hi = r.Lo + c.chunkOf(&j.terms, min(spare, j.alike(r.Span).Len()), ownChunk)
		}
		c.gather(j, s.Lo)
		a := j.issue(s.Len())
		c.putHold(j, c.local, hold{Span: s, attempt: a, suspect: susp, recorded: susp, known: true})
		p := Piece{j.id, s, a}
		j.tell(entry{Kind: storyStarted, Span: s, Attempt: a, Peer: c.cfg.ID, Why: "the home node had a free core", Choice: Choice{Task: c.est.of(&j.terms)}})
		c.run(Run{Piece: p, Terms: j.terms, Suspect: susp, Fails: n.Fails, Safe: j.safe(r.Lo)}, j.arrived(r.Lo))
		return true
	}
	return false
}

// ranAtHome is the end of a run on our own cores of our own task.
func (c *Core) ranAtHome(ev Finished, o Outcome, r *running) {
	j := c.jobs[ev.Piece.Job]
	if j == nil {
		return
	}
	if ev.State == task.Cancelled {
		if r.takenFor() != "" {
			j.tookBack(ev.Piece, c.cfg.ID, ev.Ran, r.takenFor())
		}
		c.withoutOutcome(j, ev.Piece)
		return
	}
	c.learnRun(&j.terms, &o)
	c.homeOutcome(c.local, &o)
}

// homeClaim answers "I hold this", when home holds it to be otherwise or not.
func (c *Core) homeClaim(d *downlink, q *Claim) {
	j := c.jobs[q.Job]
	if j == nil { // gone: forgotten, or of an incarnation that had no journal
		switch q.State {
		case ClaimUnstarted, ClaimRunning, ClaimSub:
			d.collect(&d.drops, q.Piece)
		default:
			d.collect(&d.recordeds, q.Piece)
		}
		return
	}
	switch q.State {
	case ClaimEnded: // its outcome follows, and may take long
		if !d.covers(q.Piece) && len(j.holds.In(q.Span)) > 0 {
			c.moveHolds(j, d, q, q.Span)
		}
		return
	case ClaimKilled, ClaimGoneUp:
		c.takeEnd(d, &End{Piece: q.Piece, Kind: EndKilled, Warrant: q.Warrant})
		return
	case ClaimLost:
		c.takeEnd(d, &End{Piece: q.Piece, Kind: EndLost, Warrant: q.Warrant})
		return
	}
	var mine []Span
	for _, h := range d.held(j.id) {
		if both, ok := h.meet(q.Span); ok && h.attempt == q.Attempt {
			mine = append(mine, both)
		}
	}
	for _, s := range mine {
		for _, part := range d.takeOut(j.id, s, func(h *hold) bool { return h.attempt == q.Attempt }) {
			part.limbo = 0
			d.add(j.id, part)
		}
		c.dropCommitted(j, d, Piece{j.id, s, q.Attempt})
	}
	for _, s := range q.Span.minus(mine) {
		c.claimElsewhere(j, d, q, s)
	}
}

// dropCommitted tells a holder to drop what of its piece has an outcome, or all of it if the job is halted.
func (c *Core) dropCommitted(j *job, d *downlink, p Piece) {
	for _, r := range j.state.In(p.Span) {
		if r.Value == taskCommitted || j.halted || j.disbanded(r.Lo) {
			d.collect(&d.drops, Piece{j.id, r.Span, p.Attempt})
		}
	}
}

// claimElsewhere decides about part s of a claim that home has no record of on
// this channel: an orphan, or a holder from before a restart.
func (c *Core) claimElsewhere(j *job, d *downlink, q *Claim, s Span) {
	moved := c.moveHolds(j, d, q, s)
	slices.SortFunc(moved, func(a, b Span) int { return int(a.Lo) - int(b.Lo) })
	for _, rest := range s.minus(moved) {
		c.adopt(j, d, q, rest)
	}
}

// moveHolds has a peer that runs or has run part s of a claim be its holder, in the place of the one that it came from. It returns what other channels
// hold of it.
func (c *Core) moveHolds(j *job, d *downlink, q *Claim, s Span) (moved []Span) {
	for _, o := range c.downList {
		if o == d {
			continue
		}
		for _, h := range slices.Clone(o.held(j.id)) {
			both, ok := h.meet(s)
			if !ok || h.attempt != q.Attempt {
				continue
			}
			moved = append(moved, both)
			if q.State != ClaimRunning && q.State != ClaimEnded {
				d.collect(&d.drops, Piece{j.id, both, q.Attempt})
				continue
			}
			for _, part := range o.takeOut(j.id, both, func(x *hold) bool { return x.attempt == q.Attempt }) {
				o.collect(&o.drops, Piece{j.id, part.Span, q.Attempt})
				part.epoch, part.n, part.limbo, part.known = d.epoch, 0, 0, true
				d.add(j.id, part)
				c.dropCommitted(j, d, Piece{j.id, part.Span, q.Attempt})
			}
		}
	}
	return moved
}

// adopt records the claiming peer as the holder of a piece that is queued, or may be held since before a
// restart. A piece that another peer holds under another
// attempt is dropped: it is not wanted twice.
func (c *Core) adopt(j *job, d *downlink, q *Claim, s Span) {
	forged := !c.genuine(q.Piece, &q.Warrant)
	if forged {
		c.stats.ForgedOutcomes++
	}
	if forged || j.outdated(d) {
		d.collect(&d.drops, Piece{j.id, s, q.Attempt})
		return
	}
	before := c.grace.takeOut(j.id, s, func(*hold) bool { return true })
	for _, g := range before {
		c.uncount(j, g.Span)
		c.requeue(j, g.Span)
	}
	for _, r := range j.state.In(s) {
		p := Piece{j.id, r.Span, q.Attempt}
		if r.Value == taskHeld || j.hasFailed(p) {
			d.collect(&d.drops, p)
			continue
		}
		c.putHold(j, d, hold{Span: r.Span, attempt: q.Attempt, epoch: d.epoch, known: q.State != ClaimUnstarted, fences: j.terms.fences()})
		c.confirm(p)
		j.tell(entry{Kind: storyAdopted, Span: r.Span, Attempt: q.Attempt, Peer: d.peer, Why: "the node reconnected and still had the task"})
		if r.Value == taskCommitted || j.halted || j.terms.Gang > 0 {
			d.collect(&d.drops, p)
		}
	}
	if j.terms.single() { // a holder of an old attempt may hand it back at once, while a newer one runs elsewhere
		for _, g := range before {
			c.putHold(j, c.grace, g)
		}
	}
	c.settle(j, s)
}

// hasFailed tells whether a failure of part of a piece was counted already, of this attempt or a later one: its
// outcome has overtaken, on the data stream, the set that still shows it. No earlier one was live when it counted.
func (j *job) hasFailed(p Piece) bool {
	return slices.ContainsFunc(j.notes.In(p.Span), func(r Stretch[Note]) bool { return !r.Value.Failed.Before(p.Attempt) })
}

// confirm forgets that the end of an attempt was not known.
func (c *Core) confirm(p Piece) {
	j := c.jobs[p.Job]
	if j == nil || len(j.unconfirmed) == 0 {
		return
	}
	var left []vanished
	for _, v := range j.unconfirmed {
		both, ok := v.meet(p.Span)
		if !ok || v.attempt != p.Attempt {
			left = append(left, v)
			continue
		}
		for _, rest := range v.Span.minus([]Span{both}) {
			v.Span = rest
			left = append(left, v)
		}
	}
	j.unconfirmed = left
	c.stoppedDue(j)
}

// startAsked records the start of a suspect and permits it.
func (c *Core) startAsked(d *downlink, p Piece) {
	j := c.jobs[p.Job]
	if j == nil {
		return
	}
	if st, _ := j.state.Get(p.Lo); st != taskHeld || p.Len() != 1 {
		return
	}
	if j.terms.Gang > 0 {
		if d.covers(p) {
			c.memberReady(j, p, d.peer)
		}
		return
	}
	for _, part := range d.takeOut(j.id, p.Span, func(h *hold) bool { return h.attempt == p.Attempt && h.limbo == 0 }) {
		part.recorded = true
		d.add(j.id, part)
		j.tell(entry{Kind: storyStarted, Span: part.Span, Attempt: p.Attempt, Peer: d.peer, Why: "the home node had recorded the start, as it does for a task that may have crashed a node"})
		d.send(StartOK{Piece: p})
	}
}

// forget deletes a job that is done, or never had a task, and has no holder.
func (c *Core) forget(id JobID) {
	j := c.jobs[id]
	if j != nil && j.done && j.past && !j.cancelled {
		c.endGraceOf(j) // nothing of it starts any more
	}
	if j != nil && (j.done || j.n == 0) && !c.stillHeld(id) {
		c.setLater(c.claimOf(j), true, 0)
		delete(c.jobs, id)
		c.delist(j)
		c.closeAccount(j)
		c.children = slices.DeleteFunc(c.children, func(o *job) bool { return o == j })
	}
}
