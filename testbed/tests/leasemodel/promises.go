package main

// This file checks the promises. Unlike the protocol, it may read the state of any node.

func (w *world) checkCommit(i int, o outcome) {
	switch t := &w.table[i]; {
	case t.status == committed:
		w.breakPromise("task %d is committed twice", i)
	case w.isCancelled && o != cancelled:
		w.breakPromise("task %d gets another outcome after the cancellation", i)
	case o == failure && t.hasLiveHold():
		w.breakPromise("task %d fails while another attempt is live", i)
	}
}

func (w *world) checkIssue(i int, a attempt) {
	switch {
	case w.issued[i].has(a):
		w.breakPromise("attempt %v of task %d is issued twice", a, i)
	case w.isCancelled:
		w.breakPromise("task %d is granted after the cancellation", i)
	}
	w.issued[i].add(a)
}

func (w *world) checkStart(i int, a attempt, isSuspect bool) {
	if w.started[i].has(a) {
		w.breakPromise("attempt %v of task %d runs twice", a, i)
	}
	w.checkSingleCopy(i, a)
	if h := w.table[i].holdOf(a); isSuspect && h != nil && !h.isStartRecorded {
		w.breakPromise("suspect %d starts without a record", i)
	}
	w.started[i].add(a)
}

// checkSingleCopy is called before an attempt starts or resumes.
func (w *world) checkSingleCopy(i int, a attempt) {
	local := w.table[i].holdOn(homeCores)
	hasOtherCopy := w.runsOnPeer(i) || local != nil && local.attempt != a
	if w.commands && hasOtherCopy {
		w.breakPromise("two copies of command %d run at the same time", i)
	}
}

func (w *world) runsOnPeer(i int) bool {
	for id := range linkCount {
		if w.link[id].slots[i].phase == running {
			return true
		}
	}
	return false
}

// checkTakeBack is called when a grantor concludes from a holder's claims that the holder does not have an attempt.
func (w *world) checkTakeBack(id linkID, i int, a attempt) {
	l := &w.link[id]
	if !w.isAlive(id.holder()) || w.shownIncarnation(id) != l.grantor.peerIncarnation {
		return
	}
	isGrant := func(m message) bool { return m.claims[i].isOf(a) && l.holder.reads(m) }
	isOutcome := func(m message) bool { return m.kind == msgOutcome && int(m.task) == i && m.attempt == a }
	if l.slots[i].isOf(a) || l.down.has(isGrant) || l.up.has(isOutcome) {
		w.breakPromise("the %v takes back task %d, which the %v holds or which is in flight", id.grantor(), i, id.holder())
	}
}

// checkTables checks the promises that hold after every step.
func (w *world) checkTables() {
	for i := range w.tasks {
		var subGrantedAttempt attempt
		if s := w.middleSlot(i); s.phase == subGranted {
			subGrantedAttempt = s.attempt
		}
		switch t := &w.table[i]; {
		case w.isStopped && w.runsOnPeer(i):
			w.breakPromise("task %d runs although the job was reported as stopped", i)
		case t.status != committed && t.hasHolds() != (t.status == held):
			w.breakPromise("the status of task %d contradicts its holds", i)
		case t.hasHolds() && t.holds[0].attempt == t.holds[1].attempt:
			w.breakPromise("an attempt of task %d has two holders", i)
		case w.subGrants[i].attempt != subGrantedAttempt:
			w.breakPromise("the middle's slot of task %d contradicts its sub-grant", i)
		}
	}
}

// isFinished reports whether the job's owner has nothing to wait for.
func (w *world) isFinished() bool {
	return w.isJobLost || w.isAlive(home) && !w.anyTask(func(i int) bool { return w.table[i].status != committed })
}

// isClean reports whether the job is finished, and every node has forgotten its attempts.
func (w *world) isClean() bool {
	for id := range linkCount {
		if w.link[id].slots != [maxTasks]slot{} {
			return false
		}
	}
	return w.isFinished() && !w.isInGrace && !w.anyTask(func(i int) bool { return w.table[i].hasHolds() })
}
