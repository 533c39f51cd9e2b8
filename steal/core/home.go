package core

import (
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// A taskState is the state of a task at its home node. Every task of a job is in exactly one state.
type taskState uint8

const (
	taskQueued taskState = iota + 1
	taskHeld             // a node holds the task, or may still hold it from before a restart
	taskCommitted
	taskNeedsOtherNode // the task failed to start on this node, and waits for another node
)

// A job is the home node's record of a set of tasks that were submitted together.
type job struct {
	*stepContext
	listPosition
	id        JobID
	terms     Terms
	taskCount uint64

	state          Spans[taskState]
	queue          Spans[bool]  // the tasks in state taskQueued
	needsOtherNode Spans[bool]  // the tasks in state taskNeedsOtherNode
	holdCounts     Spans[uint8] // the number of nodes that hold each task
	notes          Spans[Note]  // the failure counts of each task; tasks without failures have no entry

	attemptCount     uint32 // the number of attempts issued since this process started
	committedCount   uint64
	outstanding      uint64        // the number of started or granted tasks that have not ended, counted once per attempt
	submittedAt      time.Duration // when the job was submitted or restored
	tasksLastAddedAt time.Duration // when tasks were last added
	arrivals         arrivalTimes
	nextStartAt      time.Duration // when Terms.Every allows the next task to start

	cancelled, stopConfirmed, unconfirmedEmitted, done, paused bool
	// inQueueList is set while the job is in jobLists.waitingJobs, and needsInviteRound until a round of invitations
	// has seen it there.
	inQueueList, needsInviteRound bool
	pauseReason                   string // why the job is paused, for explanations
	halted                        bool   // the job is paused, and holders must stop its tasks
	// fetchGraceUntil is the time until which a failure to fetch a task's description is blamed on a pause.
	fetchGraceUntil   time.Duration
	cancelledAt       time.Duration
	cancelInterrupted bool // a crash interrupted the job's cancellation; see reportCancelProgress
	lostPieces        []lostPiece
	hasUnknownHolders bool     // tasks may still be running on unidentified nodes
	inGrace           bool     // holders from before a restart may still have tasks
	awaitedHolders    []Holder // the holders of a durable job that have yet to reconnect after a restart
	// inherited is set if the job was taken over from before a restart, and none of its tasks may start; see
	// takeOverPreRestartJob.
	inherited bool

	// grantMark is the journaled bound on which tasks of a durable job were granted, and to which peers.
	grantMark        Granted
	pendingGrantMark *Granted      // the next value of grantMark while it is being written, or nil
	markWriteAt      time.Duration // when the write of pendingGrantMark began
	inputs           *inputFiles   // the tasks' input files; nil if none are known
	// The tasks with an outcome that the owner does not have yet; used with Terms.Receipts.
	awaitingOwner Spans[bool]
	deferredAcks  []deferredAck

	preemptions Spans[preemptionLoss] // run time lost by tasks that were stopped and requeued
	speeds      *jobSpeeds            // the speeds that the tasks have shown; nil before the first has finished
	restarted   Spans[bool]           // the tasks that were stopped once to move them to a faster node

	stoppedForFiles Spans[time.Duration] // until when tasks that were stopped for lack of files avoid cold peers (coldpeers.go)
	failedInRace    Spans[bool]          // tasks that have failed while a second attempt was running; see mayHedgeTask
	warmPeers       map[PeerID]bool      // the nodes that have finished a carried command of the job

	// homePassedOverUntil is the time until which the queued tasks count as waiting for faster cores than this node's.
	homePassedOverUntil time.Duration
	holdBack            holdBack      // since when the queued tasks have waited for faster cores in vain
	inputSizes          *Spans[int64] // the bytes that unfinished tasks read; nil if no task has had a large input

	gang        gangState
	preferences preferenceCache
	failures    startFailures
	contention  contention
	log         eventLog
	usage       jobUsage
	reclaim     reclaimState
	tenant      *tenant    // the job's place in the fair-share tree; nil until it first has a task to start
	ceilings    []*ceiling // the tenant's cluster-wide resource limits that apply to the job
	limitPlaces []limitPlace

	noBidsUntil map[PeerID]time.Duration // the peers whose last turn the job could not use
	minCores    task.Amount              // machines with fewer cores get no tasks of the job (feasible.go)
	notice      string                   // tells the submitter that tasks have got fewer cores than they asked for
	refusal     cause.Cause              // why the job's tasks can never start
	newUntil    time.Duration            // when the job stops being new for hopelessReason; 0 until a task is ready

	children    map[uint64]childRecord // the exported children by index, at least until they have ended; nil for other jobs
	hasSubtrees bool                   // a task has been reported as advancing (subtrees.go)
}

// A lostPiece is a piece that was lost together with its holder, which may still be running it.
type lostPiece struct {
	Span
	attempt    Attempt
	lostHolder PeerID
}

// addJob creates a local job without tasks.
func (c *home) addJob(id JobID, t Terms) *job {
	j := &job{stepContext: c.stepContext, id: id, terms: t, submittedAt: c.now, log: eventLog{maxEntries: c.cfg.Story}, ceilings: c.ceilingsFor(&t)}
	c.jobs[id] = j
	c.registerJob(j)
	c.attachToAccount(j)
	c.joinLimitLines(j)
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

// appendTasks adds n queued tasks to the end of a job.
func (c *Core) appendTasks(j *job, n uint64) {
	c.endPassOvers(j)
	oldest := j.taskCount
	for r := range j.queue.Runs() {
		oldest = r.Lo
		break
	}
	j.arrivals.add(c.now, j.taskCount, oldest)
	j.setState(Span{j.taskCount, j.taskCount + n}, taskQueued)
	j.taskCount += n
	j.tasksLastAddedAt = c.now
	c.wakeJob(j)
}

// setState moves the tasks in s into a state, and updates the job's queues to match.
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

// issueAttempt returns a new attempt for n tasks of the job, and charges them to the job's rate limit.
func (j *job) issueAttempt(n uint64) Attempt {
	j.consumeRateTokens(n)
	j.attemptCount++
	return Attempt{Incarnation: j.cfg.Incarnation, N: j.attemptCount}
}

// addHold records that d holds a piece of a local job.
func (c *home) addHold(j *job, d *downlink, h hold) {
	d.addHold(j.id, h)
	c.countHold(j, h.Span)
}

// countHold counts one more holder for the tasks in s, and takes them out of the queue.
func (c *home) countHold(j *job, s Span) {
	j.holdCounts.update(s, func(n uint8) uint8 { return n + 1 })
	j.addOutstandingTasks(int64(s.Len()))
	if j.terms.needsBids() {
		c.bidSoon()
	}
	for _, r := range j.state.In(s) {
		if r.Value == taskQueued || r.Value == taskNeedsOtherNode {
			j.setState(r.Span, taskHeld)
		}
	}
}

// uncountHold reverses the counting of countHold, after the piece has been removed from its downlink. It does not
// requeue the tasks; see requeueOrCancelUnheld.
func (c *home) uncountHold(j *job, s Span) {
	j.holdCounts.update(s, func(n uint8) uint8 { return n - 1 })
	if j.addOutstandingTasks(-int64(s.Len())); j.maxRunning() > 0 || len(j.terms.Needs.Named)+len(j.ceilings) > 0 || j.reclaim.grantedAt > 0 {
		c.serveOffersSoon()
		c.recheckEntitlement()
		c.bidSoonIfWaiting()
	}
	for _, r := range j.holdCounts.In(s) {
		if r.Value == 0 {
			j.holdCounts.Clear(r.Span)
		}
	}
}

// requeueOrCancelUnheld requeues the tasks in s that have neither a holder nor an outcome. In a job that was taken over from
// before a restart, it cancels them instead.
func (c *Core) requeueOrCancelUnheld(j *job, s Span) {
	c.requeue(j, s)
	if j.inherited {
		c.cancelUnheldTasks(j, s)
	}
}

// requeue returns the held tasks in s to the queue if no node holds them any more.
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

// commit records the outcome of a span, and stops the attempts at it that are still in progress. No task of the span
// may have an outcome yet.
func (c *Core) commit(j *job, o Commit) {
	c.recordOutcome(j, o)
	if len(j.holdCounts.In(o.Piece.Span)) > 0 {
		if o.State == task.Done {
			c.learnFromLosers(j, o.Piece.Span)
		}
		c.dropHolds(j.id, o.Piece.Span)
	}
	j.forgetInputSizes(o.Piece.Span)
	if j.done {
		c.finishLearning(j)
	}
	c.watchStragglers(j)
}

// recordOutcome marks the tasks of o as committed and emits the Commit. It panics if a task already has an outcome.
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
	j.forgetNotes(o.Piece.Span)
	j.committedCount += o.Piece.Len()
	c.countSpreadOutcome(j, o.Host, o.Piece.Len())
	// The owner must confirm outcomes from peers. With Terms.Origin it must confirm local outcomes too, because their
	// files reach the snapshot later.
	if j.terms.Receipts && o.State != task.Cancelled && !o.Owner && (o.Host != c.cfg.ID || j.terms.Origin) {
		j.awaitingOwner.Set(o.Piece.Span, true)
	}
	c.emit(c.markIfRerunnable(j, o))
	j.logEvent(logEntry{Kind: logCommitted, Span: o.Piece.Span, Attempt: o.Piece.Attempt, Peer: o.Host, Why: o.resultText(), Ended: o.State})
	if j.committedCount == j.taskCount && !j.done {
		j.done = true
		c.emit(JobDone{j.id})
	}
}

// dropHolds tells all holders of a span, including this node, to stop and forget their parts of it.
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

// startLocalTask starts the next task or batch of a local job on this node's cores, and reports whether it did.
func (c *Core) startLocalTask(j *job) bool {
	if c.keepsForThieves(j) {
		return false
	}
	spare := c.allowedLocally(j)
	if j.committedCount == j.taskCount || spare == 0 || !c.fits(&j.terms) || c.jobExclusionReason(j) != cause.None {
		return false
	}
	for r := range j.queuedSpansFor("") {
		s := Span{r.Lo, r.Lo + 1}
		n := j.noteAt(r.Lo)
		susp := n.Suspect
		if !susp {
			s.Hi = r.Lo + c.batchSizeUpTo(&j.terms, min(spare, j.singlePiecePrefix(r.Span).Len()), maxLocalBatchSize)
		}
		s.Hi = s.Lo + c.tasksToStartAtHome(j, s)
		if s.Len() == 0 {
			return false
		}
		c.beginGathering(j, s.Lo)
		a := j.issueAttempt(s.Len())
		c.addHold(j, c.localHolds, hold{Span: s, attempt: a, suspect: susp, startRecorded: susp, knownStarted: true})
		c.noteReduction(j, c.cfg.ID)
		p := Piece{j.id, s, a}
		j.logEvent(logEntry{Kind: logStarted, Span: s, Attempt: a, Peer: c.cfg.ID, Why: "the home node had a free core", Choice: Choice{Task: c.estimator.meanRunTime(&j.terms)}})
		c.startRun(Run{Piece: p, Terms: j.terms, Suspect: susp, Fails: n.Fails, Safe: j.minRunBeforePreempt(r.Lo)}, j.arrivalTime(r.Lo))
		return true
	}
	return false
}

// finishLocalRun records that a piece of a local job has stopped running on this node's cores.
func (c *Core) finishLocalRun(ev Finished, o Outcome, r *activeRun) {
	j := c.jobs[ev.Piece.Job]
	if j == nil {
		return
	}
	if ev.State == task.Cancelled {
		if r.preemptionReason() != cause.None {
			j.recordPreemption(ev.Piece, c.cfg.ID, ev.Ran, r.preemptionReason())
		}
		c.requeueLocalPiece(j, ev.Piece)
		return
	}
	c.learnRunTime(&j.terms, &o)
	c.handleOutcomeAtHome(c.localHolds, &o)
}

// forgetLostPiece removes p from the job's lost pieces, because its fate is now known.
func (c *Core) forgetLostPiece(p Piece) {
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
	c.reportCancelProgress(j)
}

// handleStartAsk handles a holder's request to start a task that may have crashed a node (a suspect), or a gang member.
// For a suspect, it records the start and then permits it.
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

// forgetJob deletes a job if it is done or empty, and no node holds any of its tasks.
func (c *Core) forgetJob(id JobID) {
	j := c.jobs[id]
	if j != nil && j.done && j.inherited && !j.cancelled {
		c.endJobGrace(j) // no task of a job from before a restart starts, so there is no need to wait for its holders
	}
	if j != nil && (j.done || j.taskCount == 0) && !c.hasHolders(id) {
		c.setScheduledStart(c.tenantForJob(j), true, 0)
		delete(c.jobs, id)
		c.unregisterJob(j)
		c.detachFromAccount(j)
		c.childJobs = slices.DeleteFunc(c.childJobs, func(o *job) bool { return o == j })
	}
}
