package main

// This file has the middle's side of the lower link. The middle keeps its tasks in the slots of the upper link.

func (w *world) middleSlot(i int) *slot { return &w.link[upper].slots[i] }

func (w *world) subGrant(tasks []int) {
	g := &w.link[lower].grantor
	g.number++
	m := message{kind: msgGrant, grantMark: g.grantMark}
	for _, i := range tasks {
		s := w.middleSlot(i)
		m.claims[i], m.isSuspect = s.claim, m.isSuspect || s.isSuspect
		w.subGrants[i] = subGrant{s.attempt, g.grantMark}
		*s = newSlot(subGranted, s.attempt)
	}
	w.sendDown(lower, m)
}

func (w *world) middleReceives(m message, hasRestarted bool) {
	i := int(m.task)
	switch m.kind {
	case msgHello, msgHeartbeat:
		for i := range w.tasks {
			w.reconcileSubGrant(i, m, hasRestarted)
			w.middleReceivesClaim(i, m.claims[i])
		}
	case msgOutcome:
		w.middleReceivesOutcome(i, m.attempt, m.isSuccess)
	case msgEnd:
		w.middleReceivesEnd(i, m.attempt, m.end)
		if s := w.middleSlot(i); m.isRefusal && s.claim == (claim{unstarted, m.attempt}) {
			s.wasRefused = true
		}
	case msgAskStart: // this happens only without ruleSuspectLeaf
		w.sendDown(lower, about(msgPermitStart, i, m.attempt))
	}
}

func (w *world) reconcileSubGrant(i int, m message, hasRestarted bool) {
	s := w.middleSlot(i)
	if m.kind == msgHello {
		s.wasRefused = false
	}
	switch {
	case s.phase != subGranted:
	case hasRestarted:
		w.loseSubGrant(i)
	case m.claims[i].isOf(s.attempt):
		if m.kind == msgHello {
			w.subGrants[i].grantMark = grantMark{epoch: m.epoch}
		}
	case !w.isGrantInFlight(w.subGrants[i].grantMark, m):
		w.checkTakeBack(lower, i, s.attempt)
		w.middleReceivesEnd(i, s.attempt, endReturned)
	}
}

func (w *world) middleReceivesClaim(i int, c claim) {
	s := w.middleSlot(i)
	isKnown := s.claim == claim{subGranted, c.attempt}
	switch {
	case c.phase == absent:
	case c.phase.hasOutcome():
		w.middleReceivesOutcome(i, c.attempt, c.phase == done)
	case c.phase == killed:
		w.middleReceivesEnd(i, c.attempt, endKilled)
	case c.phase == goneUp:
		w.sendDown(lower, about(msgRecorded, i, c.attempt))
		if isKnown {
			w.loseSubGrant(i)
		}
	case !isKnown && w.follows(ruleGone):
		w.sendDown(lower, about(msgGone, i, c.attempt))
	case !isKnown || s.isDropping:
		w.sendDown(lower, about(msgDrop, i, c.attempt))
	case s.isRecalled:
		w.sendDown(lower, about(msgRecall, i, c.attempt))
	}
}

// loseSubGrant ends an attempt at the middle too, because the leaf may have started it.
func (w *world) loseSubGrant(i int) {
	w.subGrants[i] = subGrant{}
	if s := w.middleSlot(i); w.follows(ruleLostUp) {
		w.endAttempt(upper, i, claim{lost, s.attempt})
	} else {
		*s = newSlot(unstarted, s.attempt)
	}
}

func (w *world) middleReceivesOutcome(i int, a attempt, isSuccess bool) {
	w.sendDown(lower, about(msgRecorded, i, a))
	switch w.middleSlot(i).claim {
	case claim{}, claim{subGranted, a}, claim{lost, a}:
	default:
		return // the slot has another attempt
	}
	w.subGrants[i] = subGrant{}
	if isSuccess {
		w.endAttempt(upper, i, claim{done, a})
	} else {
		w.endAttempt(upper, i, claim{failed, a})
	}
}

func (w *world) middleReceivesEnd(i int, a attempt, kind endKind) {
	w.sendDown(lower, about(msgRecorded, i, a))
	s := w.middleSlot(i)
	if s.claim != (claim{subGranted, a}) {
		return
	}
	w.subGrants[i] = subGrant{}
	switch {
	case s.isDropping:
		w.release(upper, i, kind)
	case kind == endKilled:
		w.endAttempt(upper, i, claim{killed, a})
	case s.isRecalled || !w.mayUseLease(upper):
		w.release(upper, i, endReturned)
	default:
		*s = newSlot(unstarted, a)
	}
}
