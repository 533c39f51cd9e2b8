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
	taskNeedsOtherNode // it could not start here, and waits for another node
)

// A job is home's record of a set of tasks.
type job struct {
	*stepContext
	listPosition
	id        JobID
	terms     Terms
	taskCount uint64

	state          Spans[taskState]
	queue          Spans[bool]  // what of state is queued
	needsOtherNode Spans[bool]  // and what is astray
	holdCounts     Spans[uint8] // how many holds are out
	notes          Spans[Note]  // what went wrong so far; no run where nothing did

	attemptCount   uint32 // issued in this incarnation
	committedCount uint64
	outstanding    uint64        // holds that are out, in tasks
	submittedAt    time.Duration // submitted, or restored
	lastGrownAt    time.Duration // its last task came
	arrivals       arrivalTimes
	nextStartAt    time.Duration // when the next task may start by Terms.Every

	cancelled, stopConfirmed, unconfirmedSent, done, paused bool
	inQueueList, needsInviteRound                           bool          // it is in core.queued; and no round of invitations has seen it there
	pauseReason                                             string        // why, if it came back so after a restart
	halted                                                  bool          // and holders have to stop what they show of it
	fetchGraceUntil                                         time.Duration // until then a task may be without a description since the pause
	cancelledAt                                             time.Duration
	cancelInterrupted                                       bool // the home ended while the journal took its cancel, and has only a part: see checkStopped
	lostPieces                                              []lostPiece
	hasUnknownHolders                                       bool     // an earlier incarnation may have granted tasks without a confirmed end
	inGrace                                                 bool     // and holders may still have them
	awaitedHolders                                          []Holder // those, of a durable job
	inherited                                               bool     // it is of an earlier incarnation, and nothing of it is granted or started: see inherit

	grantMark        Granted       // of a durable job: on disk
	pendingGrantMark *Granted      // is being written; nil: nothing is
	markWriteAt      time.Duration // since when
	inputs           *inputFiles   // nil: nothing is known
	awaitingOwner    Spans[bool]   // outcomes that the owner does not have yet, if the terms ask for receipts
	deferredAcks     []deferredAck

	preemptions Spans[preemptionLoss] // of tasks that were taken back
	gang        gangState
	preferences preferenceCache
	failures    startFailures
	log         eventLog
	usage       jobUsage
	reclaim     reclaimState
	tenant      *tenant    // nil: nothing of it was to be started yet
	ceilings    []*ceiling // that it is under
}

// A vanished piece was lost with its holder, which may still be running it.
type lostPiece struct {
	Span
	attempt    Attempt
	lostHolder PeerID
}

func (c *home) addJob(id JobID, t Terms) *job {
	j := &job{stepContext: c.stepContext, id: id, terms: t, submittedAt: c.now, log: eventLog{maxEntries: c.cfg.Story}, ceilings: c.ceilingsFor(&t)}
	c.jobs[id] = j
	c.registerJob(j)
	c.openAccount(j)
	c.trackChildJob(j)
	if j.gang.waitingSince = c.now; t.Gang > 0 {
		c.gangJobs = append(c.gangJobs, j)
	}
	return j
}

func (c *Core) submitJob(ev Submit) {
	c.jobCount++
	j := c.addJob(JobID{c.cfg.ID, c.cfg.Incarnation<<32 | c.jobCount}, ev.Terms)
	j.recordInputFiles(ev.Files)
	c.appendTasks(j, ev.N)
	c.emit(Submitted{Ref: ev.Ref, Job: j.id, N: ev.N})
}

func (c *Core) extendJob(ev Extend) {
	if j := c.jobs[ev.Job]; j != nil && !j.cancelled && !j.inherited && ev.N > 0 {
		j.reopen()
		if ev.Past > 0 {
			j.setState(Span{j.taskCount, j.taskCount + ev.Past}, taskCommitted)
			j.taskCount, j.committedCount = j.taskCount+ev.Past, j.committedCount+ev.Past
		}
		c.appendTasks(j, ev.N)
	}
}

func (c *Core) appendTasks(j *job, n uint64) {
	oldest := j.taskCount
	for r := range j.queue.Runs() {
		oldest = r.Lo
		break
	}
	j.arrivals.add(c.now, j.taskCount, oldest)
	j.setState(Span{j.taskCount, j.taskCount + n}, taskQueued)
	j.taskCount += n
	j.lastGrownAt = c.now
	c.wakeJob(j)
}

// setState moves tasks into a state.
func (j *job) setState(s Span, to taskState) {
	j.leaveCohort()
	j.state.Set(s, to)
	if to == taskQueued {
		j.queue.Set(s, true)
	} else {
		j.queue.Clear(s)
	}
	if to == taskNeedsOtherNode {
		j.needsOtherNode.Set(s, true)
		j.lists.jobsNeedingOtherNodes.add(j)
	} else if j.needsOtherNode.Len() > 0 {
		j.needsOtherNode.Clear(s)
	}
}

// issueAttempt makes the next attempt at n tasks of a job.
func (j *job) issueAttempt(n uint64) Attempt {
	j.consumeRateTokens(n)
	j.attemptCount++
	return Attempt{Incarnation: j.cfg.Incarnation, N: j.attemptCount}
}

// addHold records that a piece is out.
func (c *home) addHold(j *job, d *downlink, h hold) {
	d.addHold(j.id, h)
	c.countHold(j, h.Span)
}

func (c *home) countHold(j *job, s Span) {
	j.holdCounts.update(s, func(n uint8) uint8 { return n + 1 })
	j.addOutstanding(int64(s.Len()))
	for _, r := range j.state.In(s) {
		if r.Value == taskQueued || r.Value == taskNeedsOtherNode {
			j.setState(r.Span, taskHeld)
		}
	}
}

// uncountHold is the other half: the hold is out of its downlink.
func (c *home) uncountHold(j *job, s Span) {
	j.holdCounts.update(s, func(n uint8) uint8 { return n - 1 })
	if j.addOutstanding(-int64(s.Len())); j.terms.Where.MaxRunning > 0 || len(j.terms.Needs.Named)+len(j.ceilings) > 0 || j.reclaim.grantedAt > 0 {
		c.serveOffersSoon()
		c.recheckEntitlement()
	}
	for _, r := range j.holdCounts.In(s) {
		if r.Value == 0 {
			j.holdCounts.Clear(r.Span)
		}
	}
}

// settleUnheld decides about tasks that have neither a holder nor an outcome: they are queued again.
func (c *Core) settleUnheld(j *job, s Span) {
	c.requeue(j, s)
	if j.inherited {
		c.cancelUnheldTasks(j, s)
	}
}

func (c *Core) requeue(j *job, s Span) {
	for _, r := range j.state.In(s) {
		if r.Value != taskHeld {
			continue
		}
		var out []Span
		for _, h := range j.holdCounts.In(r.Span) {
			out = append(out, h.Span)
		}
		for _, free := range r.Span.subtract(out) {
			j.setState(free, taskQueued)
			j.setAsideForOtherNodes(free)
			c.wakeJob(j)
		}
	}
}

// commit records the outcome of a span of which nothing is committed, and stops the attempts that are still out.
func (c *Core) commit(j *job, o Commit) {
	c.recordOutcome(j, o)
	if len(j.holdCounts.In(o.Piece.Span)) > 0 {
		c.dropHolds(j.id, o.Piece.Span)
	}
}

func (c *Core) recordOutcome(j *job, o Commit) {
	for _, r := range j.state.In(o.Piece.Span) {
		if r.Value == taskCommitted {
			panic("core: " + o.Piece.String() + " is committed twice")
		}
	}
	if n, ok := j.notes.Get(o.Piece.Lo); ok {
		o.Fails = n.Fails + min(n.Losses, math.MaxUint8-n.Fails)
	}
	j.setState(o.Piece.Span, taskCommitted)
	j.inputs.forget(o.Piece.Span)
	j.forgetTried(o.Piece)
	j.committedCount += o.Piece.Len()
	c.countSpreadOutcome(j, o.Host, o.Piece.Len())
	if j.terms.Receipts && o.State != task.Cancelled && !o.Owner && (o.Host != c.cfg.ID || j.terms.Origin) { // here, too, files come into a snapshot later
		j.awaitingOwner.Set(o.Piece.Span, true)
	}
	c.emit(c.offerRerun(j, o))
	j.logEvent(logEntry{Kind: logCommitted, Span: o.Piece.Span, Attempt: o.Piece.Attempt, Peer: o.Host, Why: o.resultText(), Ended: o.State})
	if j.committedCount == j.taskCount && !j.done {
		j.done = true
		c.emit(JobDone{j.id})
	}
}

// dropHolds has all holders of a span stop and forget their parts.
func (c *Core) dropHolds(id JobID, s Span) {
	for _, h := range c.localHolds.holdsOf(id) {
		if _, ok := h.intersect(s); ok {
			c.haltRun(Piece{id, h.Span, h.attempt})
		}
	}
	for _, d := range c.activeDownlinks {
		for _, h := range d.holdsOf(id) {
			if both, ok := h.intersect(s); ok && h.limboUntil == 0 {
				d.queuePiece(&d.pendingDrops, Piece{id, both, h.attempt})
			}
		}
	}
}

// startLocalTask starts the next task of a job of our own on our own cores.
func (c *Core) startLocalTask(j *job) bool {
	spare := c.allowedLocally(j)
	if j.committedCount == j.taskCount || spare == 0 || !c.fits(&j.terms) || c.jobExclusionReason(j) != "" {
		return false
	}
	for r := range j.queuedSpansFor("") {
		s := Span{r.Lo, r.Lo + 1}
		n := j.noteAt(r.Lo)
		susp := n.Suspect
		if !susp {
			s.Hi = r.Lo + c.batchSizeUpTo(&j.terms, min(spare, j.uniformPrefix(r.Span).Len()), maxLocalBatchSize)
		}
		c.beginGathering(j, s.Lo)
		a := j.issueAttempt(s.Len())
		c.addHold(j, c.localHolds, hold{Span: s, attempt: a, suspect: susp, startRecorded: susp, knownStarted: true})
		p := Piece{j.id, s, a}
		j.logEvent(logEntry{Kind: logStarted, Span: s, Attempt: a, Peer: c.cfg.ID, Why: "the home node had a free core", Choice: Choice{Task: c.estimator.meanRunTime(&j.terms)}})
		c.startRun(Run{Piece: p, Terms: j.terms, Suspect: susp, Fails: n.Fails, Safe: j.protectedRunTime(r.Lo)}, j.arrivalTime(r.Lo))
		return true
	}
	return false
}

// finishLocalRun is the end of a run on our own cores of our own task.
func (c *Core) finishLocalRun(ev Finished, o Outcome, r *activeRun) {
	j := c.jobs[ev.Piece.Job]
	if j == nil {
		return
	}
	if ev.State == task.Cancelled {
		if r.preemptionReason() != "" {
			j.recordPreemption(ev.Piece, c.cfg.ID, ev.Ran, r.preemptionReason())
		}
		c.requeueLocalPiece(j, ev.Piece)
		return
	}
	c.learnRunTime(&j.terms, &o)
	c.handleOutcomeAtHome(c.localHolds, &o)
}

// confirmAttemptEnded forgets that the end of an attempt was not known.
func (c *Core) confirmAttemptEnded(p Piece) {
	j := c.jobs[p.Job]
	if j == nil || len(j.lostPieces) == 0 {
		return
	}
	var left []lostPiece
	for _, v := range j.lostPieces {
		both, ok := v.intersect(p.Span)
		if !ok || v.attempt != p.Attempt {
			left = append(left, v)
			continue
		}
		for _, rest := range v.Span.subtract([]Span{both}) {
			v.Span = rest
			left = append(left, v)
		}
	}
	j.lostPieces = left
	c.checkStopped(j)
}

// handleStartAsk records the start of a suspect and permits it.
func (c *Core) handleStartAsk(d *downlink, p Piece) {
	j := c.jobs[p.Job]
	if j == nil {
		return
	}
	if st, _ := j.state.Get(p.Lo); st != taskHeld || p.Len() != 1 {
		return
	}
	if j.terms.Gang > 0 {
		if d.holdsPiece(p) {
			c.handleGangMemberReady(j, p, d.peer)
		}
		return
	}
	for _, part := range d.removeHolds(j.id, p.Span, func(h *hold) bool { return h.attempt == p.Attempt && h.limboUntil == 0 }) {
		part.startRecorded = true
		d.addHold(j.id, part)
		j.logEvent(logEntry{Kind: logStarted, Span: part.Span, Attempt: p.Attempt, Peer: d.peer, Why: "the home node had recorded the start, as it does for a task that may have crashed a node"})
		d.send(StartOK{Piece: p})
	}
}

// forgetJob deletes a job that is done, or never had a task, and has no holder.
func (c *Core) forgetJob(id JobID) {
	j := c.jobs[id]
	if j != nil && j.done && j.inherited && !j.cancelled {
		c.endJobGrace(j) // nothing of it starts any more
	}
	if j != nil && (j.done || j.taskCount == 0) && !c.hasHolders(id) {
		c.setScheduledStart(c.tenantForJob(j), true, 0)
		delete(c.jobs, id)
		c.unregisterJob(j)
		c.closeAccount(j)
		c.childJobs = slices.DeleteFunc(c.childJobs, func(o *job) bool { return o == j })
	}
}
