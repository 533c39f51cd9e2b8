package main

// This file has the home node's side of the protocol.

func (w *world) homeReceives(id linkID, m message, hasRestarted bool) {
	i := int(m.task)
	switch m.kind {
	case msgHello, msgHeartbeat:
		for i := range w.tasks {
			w.reconcileHolds(id, i, m, hasRestarted)
			w.homeReceivesClaim(id, i, m.claims[i], m.isSuspended)
		}
	case msgOutcome:
		w.homeReceivesOutcome(id, i, m.attempt, m.isSuccess)
	case msgEnd:
		w.homeReceivesEnd(id, m)
	case msgAskStart:
		h := w.table[i].holdOf(m.attempt)
		if w.table[i].status == held && h != nil && h.link == id {
			h.isStartRecorded = true
			w.sendDown(id, about(msgPermitStart, i, m.attempt))
		}
	}
}

// reconcileHolds compares the holds of a task on one link with the holder's claim.
func (w *world) reconcileHolds(id linkID, i int, m message, hasRestarted bool) {
	t, c := &w.table[i], m.claims[i]
	for k := len(t.holds) - 1; k >= 0; k-- {
		switch h := &t.holds[k]; {
		case !h.isOn(id) || h.isInLimbo:
		case hasRestarted && w.commands && w.follows(ruleLimbo):
			h.isInLimbo = true
		case hasRestarted:
			w.loseHold(i, h)
		case c.isOf(h.attempt):
			if m.kind == msgHello {
				h.grantMark = grantMark{epoch: m.epoch}
			}
			h.isKnownStarted = h.isKnownStarted || c.phase != unstarted
		case !w.isGrantInFlight(h.grantMark, m):
			if t.status != committed {
				w.checkTakeBack(id, i, h.attempt)
			}
			*h = hold{}
		}
	}
	t.requeueIfUnheld()
	if m.kind == msgHello {
		t.refusedBy[id] = false
	}
}

// disowns reports whether the home node no longer knows the job of an attempt.
func (w *world) disowns(a attempt) bool {
	return w.isJobLost || !w.follows(ruleOldIncarnation) && a.incarnation() != w.nodes[home].incarnation
}

func (w *world) homeReceivesClaim(id linkID, i int, c claim, isSuspended bool) {
	switch c.phase {
	case absent:
	case done, failed:
		w.homeReceivesOutcome(id, i, c.attempt, c.phase == done)
	case killed:
		w.homeReceivesEnd(id, endOf(i, c.attempt, endKilled))
	case lost:
		w.homeReceivesEnd(id, endOf(i, c.attempt, endLost))
	default:
		mayBeOutdated := isSuspended && w.isInGrace && w.follows(ruleResume)
		if w.disowns(c.attempt) || mayBeOutdated || !w.acceptClaim(id, i, c) {
			w.sendDown(id, about(msgDrop, i, c.attempt))
		}
	}
}

// acceptClaim records the holder of a live attempt, and reports whether that holder may keep the attempt.
func (w *world) acceptClaim(id linkID, i int, c claim) bool {
	t, mark := &w.table[i], grantMark{epoch: w.link[id].grantor.epoch}
	switch h := t.holdOf(c.attempt); {
	case h != nil && h.link == id:
		h.isInLimbo = false
	case h != nil && c.phase == running: // the node that runs an attempt becomes its holder
		w.sendDown(h.link, about(msgDrop, i, c.attempt))
		h.link, h.grantMark, h.isInLimbo, h.isKnownStarted = id, mark, false, true
	case h != nil || t.status == held && !w.mayRace(t, c):
		return false
	default:
		if t.addHold(hold{attempt: c.attempt, link: id, grantMark: mark, isKnownStarted: c.phase != unstarted}) {
			t.unaccounted.remove(c.attempt)
		}
		if t.status != committed {
			t.status = held
		}
	}
	return t.status != committed
}

// mayRace reports whether a returning copy may continue beside the attempt that has replaced it.
func (w *world) mayRace(t *task, c claim) bool {
	hasOneHold := t.holds[0].isUsed() != t.holds[1].isUsed()
	return w.patient && !w.commands && c.phase == running && hasOneHold
}

func (w *world) homeReceivesOutcome(id linkID, i int, a attempt, isSuccess bool) {
	w.sendDown(id, about(msgRecorded, i, a))
	if w.disowns(a) {
		return
	}
	t := &w.table[i]
	t.unaccounted.remove(a)
	h := t.holdOf(a)
	if h != nil {
		*h = hold{}
		t.requeueIfUnheld()
	}
	wasOnlyLiveAttempt := h != nil && !t.hasHolds()
	switch {
	case t.status == committed, t.isHomeOnly && w.follows(ruleDiscard):
	case isSuccess:
		w.commitFromPeer(i, success)
	case !wasOnlyLiveAttempt && w.follows(ruleLiveFailure):
	case t.hasFailed:
		w.commitFromPeer(i, failure)
	default:
		t.hasFailed = true
	}
}

func (w *world) homeReceivesEnd(id linkID, m message) {
	i := int(m.task)
	w.sendDown(id, about(msgRecorded, i, m.attempt))
	if w.disowns(m.attempt) {
		return
	}
	t := &w.table[i]
	if m.end != endLost {
		t.unaccounted.remove(m.attempt)
	}
	if m.isRefusal {
		t.refusedBy[id] = true
	}
	h := t.holdOf(m.attempt)
	if !w.follows(ruleByAttempt) && t.holdOn(id) != nil {
		h = t.holdOn(id)
	}
	switch {
	case h == nil, h.isInLimbo, h.link != id && w.follows(ruleMoved):
	case m.end == endLost:
		w.loseHold(i, h)
	default:
		*h = hold{}
		t.requeueIfUnheld()
	}
}

// loseHold removes a hold whose holder has vanished. The first loss makes the task a suspect, and the second fails it.
func (w *world) loseHold(i int, entry *hold) {
	t, h := &w.table[i], *entry
	*entry = hold{}
	mayHaveStarted := !h.isSuspect || h.isStartRecorded
	if !w.commands && mayHaveStarted {
		t.unaccounted.add(h.attempt)
	}
	if t.status == committed || t.hasHolds() {
		return
	}
	isCharged := h.isSuspect && h.isStartRecorded || !w.follows(ruleSuspectRecord)
	if !t.isSuspect || !isCharged {
		t.isSuspect = true
		t.requeueIfUnheld()
		return
	}
	if !h.isStartRecorded {
		w.breakPromise("task %d is charged for attempt %v, whose start was not recorded", i, h.attempt)
	}
	w.commit(i, crashLimit)
}

func (w *world) loseHolds(match func(*hold) bool) {
	for i := range w.tasks {
		t := &w.table[i]
		for k := range t.holds {
			if h := &t.holds[k]; h.isUsed() && match(h) {
				w.loseHold(i, h)
			}
		}
		t.requeueIfUnheld()
	}
}

// commit records a task's outcome, and stops its other attempts.
func (w *world) commit(i int, o outcome) {
	w.checkCommit(i, o)
	t := &w.table[i]
	t.status, t.outcome = committed, o
	for k, h := range t.holds {
		if h.isOn(homeCores) {
			t.holds[k] = hold{}
		} else if h.isUsed() {
			w.sendDown(h.link, about(msgDrop, i, h.attempt))
		}
	}
	t.requeueIfUnheld()
}

func (w *world) commitFromPeer(i int, o outcome) {
	if w.table[i].isHomeOnly {
		w.breakPromise("a peer's outcome of task %d is committed after the owner has discarded one", i)
	}
	w.commit(i, o)
	w.table[i].mayRerun = w.homeRuns && w.remaining.reruns > 0
}

// rerun reverses a commit, because the files of its outcome cannot be applied. The task then runs on the home node, once
// its other attempts have ended.
func (w *world) rerun(i int) {
	t := &w.table[i]
	t.status, t.outcome, t.mayRerun, t.isHomeOnly = held, 0, false, true
	t.requeueIfUnheld()
	if t.status == queued && w.isInGrace {
		t.status = inGrace
	}
	if w.isCancelled {
		w.commit(i, cancelled)
	}
}

// issue records a new attempt of a task, with the given hold.
func (w *world) issue(i int, h hold) attempt {
	t := &w.table[i]
	t.lastAttempt++
	h.attempt = newAttempt(1, t.lastAttempt)
	if w.follows(ruleIncarnation) {
		h.attempt = newAttempt(w.nodes[home].incarnation, t.lastAttempt)
	}
	w.checkIssue(i, h.attempt)
	t.addHold(h)
	t.status = held
	return h.attempt
}

func (w *world) grant(id linkID, tasks []int) {
	g := &w.link[id].grantor
	g.number++
	m := message{kind: msgGrant, grantMark: g.grantMark}
	for _, i := range tasks {
		m.isSuspect = w.table[i].isSuspect
		m.claims[i] = claim{unstarted, w.issue(i, hold{link: id, grantMark: g.grantMark, isSuspect: m.isSuspect})}
	}
	w.sendDown(id, m)
}

func (w *world) cancel() {
	for i := range w.tasks {
		if w.table[i].status != committed {
			w.commit(i, cancelled)
		}
	}
	w.isCancelled = true
}

// mayReportStopped reports whether the home node knows that no task of its cancelled job runs.
func (w *world) mayReportStopped() bool {
	mayRun := w.anyTask(func(i int) bool {
		return w.table[i].hasHolds() || w.table[i].unaccounted != 0 && w.follows(ruleUnaccounted)
	})
	return w.isCancelled && !w.isInGrace && !mayRun
}

// forgetTable leaves only the contents of the journal in the table.
func (w *world) forgetTable() {
	before := w.table
	w.table = [maxTasks]task{}
	if !w.durable {
		w.isJobLost = true
		return
	}
	w.isInGrace = true
	for i, old := range before[:w.tasks] {
		t := &w.table[i]
		t.status = inGrace
		if old.status == committed && (old.outcome != cancelled || w.follows(ruleJournal)) {
			t.status, t.outcome = committed, old.outcome
		}
		if !w.commands {
			t.unaccounted.add(unknownAttempt)
		}
	}
}

func (w *world) endGrace() {
	w.isInGrace = false
	for i := range w.tasks {
		if w.table[i].status == inGrace {
			w.table[i].status = queued
		}
	}
}
