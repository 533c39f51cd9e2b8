package main

// This file says when a timer may fire. A holder's deadline passes only while no acknowledgement can reach it, and a
// grantor's deadline passes only after its holder's. These are the model's assumptions about clocks, so they may read
// the state of any node.

// isSilent reports whether a link can lose all messages for a whole lease period.
func (w *world) isSilent(id linkID) bool {
	return w.link[id].isCut || !w.canAct(id.grantor()) || !w.canAct(id.holder())
}

func (w *world) hasValidLease(id linkID) bool {
	return w.link[id].holder.hasLease && !w.link[id].holder.hasMissedDeadline
}

// isLeased reports whether the holder has a valid lease, or will get one from an acknowledgement that is in flight.
func (w *world) isLeased(id linkID) bool {
	l := &w.link[id]
	if l.holder.hasMissedDeadline {
		return false
	}
	return l.holder.hasLease || l.down.has(func(m message) bool { return m.extends && l.holder.reads(m) })
}

func (w *world) canMiddleLease() bool {
	return w.hasValidLease(upper) && !w.link[upper].holder.isLeaseSpent
}

// hasNestedLease reports whether the leaf has a lease that must end before the lease of the given link.
func (w *world) hasNestedLease(id linkID) bool {
	return id == upper && w.follows(ruleNest) && w.isLeased(lower)
}

func (w *world) leafKnowsMiddle() bool {
	return w.link[lower].holder.peerIncarnation == w.nodes[middle].incarnation
}

func (w *world) mayPassDeadline(id linkID) bool {
	h := &w.link[id].holder
	switch {
	case w.badClocks:
		return w.isLeased(id)
	case h.hasMissedDeadline || w.hasNestedLease(id):
		return false
	case w.isSilent(id):
		return w.isLeased(id) || h.stream == helloSent
	}
	isStarvedFromAbove := id == lower && w.follows(ruleNest) && w.isSilent(upper)
	return isStarvedFromAbove && w.isLeased(id)
}

func (w *world) passDeadline(id linkID) {
	if id == lower && !w.isSilent(lower) {
		w.link[upper].holder.isLeaseSpent = true
	}
	if !w.nodes[id.holder()].isFrozen {
		w.lapse(id)
		return
	}
	l := &w.link[id]
	l.holder.hasMissedDeadline = true
	for i, s := range l.slots {
		if s.phase == running && w.commands && w.follows(ruleSupervisor) {
			l.slots[i] = newSlot(killed, s.attempt)
			if w.patient {
				l.slots[i].phase = suspended
			}
		}
	}
}

// isGranted reports whether the grantor of a link records its holder as having a task.
func (w *world) isGranted(id linkID, i int) bool {
	return w.table[i].holdOn(id) != nil || id == lower && w.middleSlot(i).phase == subGranted
}

func (w *world) mayExpire(id linkID) bool {
	l := &w.link[id]
	hasGrants := w.anyTask(func(i int) bool { return w.isGranted(id, i) })
	switch {
	case !l.grantor.isOpen && !hasGrants:
		return false
	case w.badClocks:
		return true
	case w.isLeased(id) || w.hasNestedLease(id):
		return false
	}
	isConnected := l.grantor.epoch == l.holder.epoch && l.holder.stream != closed
	return !isConnected || l.holder.hasMissedDeadline || w.isSilent(id)
}

// expire ends a lease at its grantor.
func (w *world) expire(id linkID) {
	w.link[id].grantor.isOpen = false
	if w.patient {
		return // see stopWaiting
	}
	if id != lower {
		w.loseHolds(func(h *hold) bool { return h.link == id })
		return
	}
	for i := range w.tasks {
		if w.middleSlot(i).phase == subGranted {
			w.loseSubGrant(i)
		}
	}
}

// stopWaiting takes one task back from a holder whose lease has expired.
func (w *world) stopWaiting(id linkID, i int) {
	if id == lower {
		w.loseSubGrant(i)
		return
	}
	w.loseHold(i, w.table[i].holdOn(id))
	w.table[i].requeueIfUnheld()
}

// mayEndGrace reports whether every lease from before the home node's restart has expired or has been renewed.
func (w *world) mayEndGrace() bool {
	for _, id := range []linkID{upper, direct} {
		if w.isLeased(id) && !w.link[id].grantor.isOpen {
			return false
		}
	}
	return !w.hasNestedLease(upper) || w.leafKnowsMiddle()
}

// mayEndLimbo reports whether no lease remains that an earlier incarnation of the middle has given.
func (w *world) mayEndLimbo() bool {
	return !w.isLeased(lower) || w.isAlive(middle) && w.leafKnowsMiddle()
}

// mayGiveUp reports whether a holder can have been without its grantor for many lease periods.
func (w *world) mayGiveUp(id linkID) bool {
	l := &w.link[id]
	isReachable := l.grantor.isOpen || w.links[id] && !l.isCut
	if l.holder.hasLease || isReachable && w.canAct(id.grantor()) {
		return false
	}
	if id == lower && w.nodes[middle].isFrozen && w.hasValidLease(upper) {
		return false
	}
	return w.anyTask(func(i int) bool { return w.isForgottenByGivingUp(id, i) })
}
