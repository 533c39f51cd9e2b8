package main

// This file has the holder's side of every link.

func (w *world) holderReceives(id linkID, m message) {
	i := int(m.task)
	h, s := &w.link[id].holder, &w.link[id].slots[i]
	isMeant := s.phase != absent && (s.attempt == m.attempt || !w.follows(ruleByAttempt))
	switch {
	case m.kind == msgAck:
		h.stream, h.awaitsAck = open, false
		if m.extends && !h.hasMissedDeadline {
			h.hasLease, h.isLeaseSpent = true, false
			w.resume(id)
		}
	case m.kind == msgGrant:
		w.applyGrant(id, m)
	case m.kind == msgEpochClosed:
		w.lapse(id)
		w.closeStream(id)
	case !isMeant:
	case m.kind == msgDrop:
		w.drop(id, i)
	case m.kind == msgGone:
		w.orphan(i, false)
	case m.kind == msgRecorded && s.phase.hasEnded():
		*s = slot{}
	case m.kind == msgPermitStart && s.phase == unstarted:
		s.mayStart = true
	case m.kind == msgRecall && s.phase == unstarted:
		w.release(id, i, endReturned)
	case m.kind == msgRecall && s.phase == subGranted:
		s.isRecalled = true
		w.sendDown(lower, about(msgRecall, i, s.attempt))
	}
}

// resume continues the suspended commands of a link, whose lease has been renewed.
func (w *world) resume(id linkID) {
	for i, s := range w.link[id].slots {
		if s.phase == suspended {
			w.checkSingleCopy(i, s.attempt)
			w.link[id].slots[i].phase = running
		}
	}
}

func (w *world) applyGrant(id linkID, m message) {
	l := &w.link[id]
	l.holder.number = m.number
	for i, c := range m.claims {
		switch {
		case c.phase == absent:
		case l.slots[i].phase == absent:
			l.slots[i] = slot{claim: c, isSuspect: m.isSuspect}
		default: // the holder still has another attempt
			refusal := endOf(i, c.attempt, endReturned)
			refusal.isRefusal = true
			w.sendUp(id, refusal)
		}
	}
}

func (w *world) drop(id linkID, i int) {
	switch s := &w.link[id].slots[i]; s.phase {
	case unstarted:
		w.release(id, i, endDropped)
	case running, suspended:
		w.release(id, i, endKilled)
	case subGranted:
		if !s.isDropping {
			w.sendDown(lower, about(msgDrop, i, s.attempt))
		}
		s.isDropping = true
		if !w.follows(ruleDropSubGrant) {
			w.subGrants[i] = subGrant{}
			w.release(id, i, endDropped)
		}
	default:
		if !w.follows(ruleKeepEnd) {
			*s = slot{}
		}
	}
}

// release forgets an attempt, and tells the grantor once.
func (w *world) release(id linkID, i int, kind endKind) {
	s := &w.link[id].slots[i]
	w.sendUp(id, endOf(i, s.attempt, kind))
	*s = slot{}
}

// endAttempt tells the grantor how an attempt has ended, and keeps the claim until the grantor has recorded it.
func (w *world) endAttempt(id linkID, i int, c claim) {
	w.link[id].slots[i] = slot{claim: c}
	w.report(id, i)
}

func (w *world) report(id linkID, i int) {
	switch s := w.link[id].slots[i]; s.phase {
	case done, failed:
		w.sendUp(id, message{kind: msgOutcome, task: uint8(i), attempt: s.attempt, isSuccess: s.phase == done})
	case killed:
		w.sendUp(id, endOf(i, s.attempt, endKilled))
	case lost:
		w.sendUp(id, endOf(i, s.attempt, endLost))
	}
}

func (w *world) claims(id linkID) (all [maxTasks]claim) {
	for i, s := range w.link[id].slots {
		if !s.phase.hasOutcome() || w.follows(ruleDoneHeld) {
			all[i] = s.claim
		}
		if s.phase == suspended {
			all[i].phase = running
		}
	}
	return all
}

// isSuspended reports whether a holder's commands, and those that it has granted on, may be waiting for a new lease.
func (w *world) isSuspended(id linkID) bool { return w.patient && w.commands && !w.hasValidLease(id) }

func (w *world) sendHeartbeat(id linkID) {
	h := &w.link[id].holder
	h.awaitsAck = true
	w.sendUp(id, message{kind: msgHeartbeat, grantMark: h.grantMark, claims: w.claims(id), isSuspended: w.isSuspended(id)})
}

// mayUseLease reports whether the holder believes that it may start tasks or grant them.
func (w *world) mayUseLease(id linkID) bool {
	h := &w.link[id].holder
	return h.hasLease && (!h.hasMissedDeadline || !w.follows(ruleGuard))
}

// lapse drops the unstarted tasks and kills or suspends the commands of a lease that has expired.
func (w *world) lapse(id linkID) {
	l := &w.link[id]
	l.holder.hasLease, l.holder.hasMissedDeadline, l.holder.isLeaseSpent = false, false, false
	if w.follows(ruleLapse) {
		w.closeStream(id)
	}
	for i, s := range l.slots {
		isKilled := s.phase == running && w.commands
		if isKilled && w.patient {
			l.slots[i].phase = suspended
		} else if isKilled && w.follows(ruleKilled) {
			l.slots[i] = newSlot(killed, s.attempt)
		} else if isKilled || s.phase == unstarted {
			l.slots[i] = slot{}
		}
	}
}

func (w *world) closeStream(id linkID) {
	l := &w.link[id]
	l.holder.stream, l.holder.awaitsAck = closed, false
	if w.follows(ruleOldEpoch) {
		l.down = channel{}
	}
}

// shownIncarnation returns the incarnation with which a holder greets its grantor.
func (w *world) shownIncarnation(id linkID) uint8 {
	return w.nodes[id.holder()].incarnation + w.link[id].holder.session
}

// reconnect begins the next epoch.
func (w *world) reconnect(id linkID) {
	h, incarnation := &w.link[id].holder, w.nodes[id.grantor()].incarnation
	hasRestarted := h.peerIncarnation != 0 && h.peerIncarnation != incarnation
	if id == lower && hasRestarted && w.follows(ruleFreshIncarnation) { // the middle has forgotten its sub-grants
		w.lapse(id)
		for i := range w.tasks {
			w.orphan(i, false)
		}
	}
	w.closeStream(id)
	h.grantMark, h.stream, h.peerIncarnation = grantMark{epoch: h.epoch + 1}, helloSent, incarnation
	w.sendUp(id, message{kind: msgHello, incarnation: w.shownIncarnation(id), claims: w.claims(id), isSuspended: w.isSuspended(id)})
	for i := range w.tasks {
		s := &w.link[id].slots[i]
		s.hasAskedStart, s.mayStart = false, false
		if !w.follows(ruleDoneHeld) {
			w.report(id, i)
		}
	}
}

// orphan moves a started task of the leaf from the lower link to the direct link, unless that has a newer attempt.
func (w *world) orphan(i int, leavesMark bool) {
	from, to := &w.link[lower].slots[i], &w.link[direct].slots[i]
	c := from.claim
	*from = slot{}
	if leavesMark {
		*from = newSlot(goneUp, c.attempt)
	}
	if c.phase.isWorthKeeping() && to.phase == absent {
		*to = slot{claim: c}
		w.closeStream(direct) // the next hello claims the task
	}
}

// isForgottenByGivingUp reports whether giveUp empties a slot. The leaf can still take its other tasks to the home node.
func (w *world) isForgottenByGivingUp(id linkID, i int) bool {
	p := w.link[id].slots[i].phase
	return p != absent && (id != lower || p.hasEnded() && !p.hasOutcome())
}

// giveUp stops the tasks of a grantor that has been silent for a long time.
func (w *world) giveUp(id linkID) {
	l := &w.link[id]
	for i, s := range l.slots {
		if s.phase == subGranted {
			w.sendDown(lower, about(msgDrop, i, s.attempt))
			w.subGrants[i] = subGrant{}
		}
		if w.isForgottenByGivingUp(id, i) {
			l.slots[i] = slot{}
		}
	}
	w.closeStream(id)
	if w.follows(ruleAmnesia) {
		l.holder.session++
	}
}
