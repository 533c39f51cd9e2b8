package main

import (
	"fmt"
	"slices"
	"strings"
)

// A stepKind says whether progress may depend on a step.
type stepKind uint8

const (
	reliable stepKind = iota
	healing           // a peer or a link recovers
	optional          // a fault, or a choice of the user or of a policy
)

// A label describes a step in a counterexample.
type label struct {
	node   nodeID
	action string
	object any // may be nil
}

func (l label) String() string {
	if l.object == nil {
		return fmt.Sprintf("the %v %s", l.node, l.action)
	}
	return fmt.Sprintf("the %v %s %v", l.node, l.action, l.object)
}

// A stepper lists the steps that can follow its world, which it does not change.
type stepper struct {
	world
	next  world
	visit func(label, stepKind, *world)
}

// forEachStep calls visit with the result of each possible step, which is valid only during that call.
func forEachStep(c *config, from *state, visit func(label, stepKind, *world)) {
	s := &stepper{world: world{config: c, state: *from}, visit: visit}
	for id := range linkCount {
		if s.links[id] {
			s.linkSteps(id)
		}
		if s.follows(ruleGiveUp) && s.canAct(id.holder()) && s.mayGiveUp(id) {
			s.try(label{id.holder(), "gives up on the", id.grantor()}, reliable, func(w *world) { w.giveUp(id) })
		}
	}
	if s.canAct(home) && !s.isJobLost {
		s.homeSteps()
	}
	for n := range nodeCount {
		if n != leaf || s.links[lower] || s.links[direct] {
			s.nodeFaults(n)
		}
	}
}

func (s *stepper) try(l label, kind stepKind, step func(*world)) {
	s.next = s.world
	step(&s.next)
	if !s.next.isBlocked {
		s.next.checkTables()
		s.next.canonicalize()
		s.visit(l, kind, &s.next)
	}
}

func (c *config) anyTask(match func(i int) bool) bool { return match(0) || c.tasks > 1 && match(1) }

// taskSets returns the sets of tasks that one grant may contain.
func (c *config) taskSets() [][]int { return allTaskSets[:1<<c.tasks-1] }

var allTaskSets = [][]int{{0}, {1}, {0, 1}}

func (s *stepper) linkSteps(id linkID) {
	if s.canAct(id.grantor()) {
		s.grantorSteps(id)
	}
	if s.canAct(id.holder()) {
		s.holderSteps(id)
	}
	if s.mayPassDeadline(id) {
		s.try(label{id.holder(), "reaches the end of its lease from the", id.grantor()}, reliable, func(w *world) { w.passDeadline(id) })
	}
	if s.link[id].holder.stream != closed {
		s.tryFault("b", label{id.holder(), "loses its stream to the", id.grantor()}, func(w *world) { w.closeStream(id) })
	}
	if s.link[id].isCut {
		s.try(label{id.holder(), "can again reach the", id.grantor()}, healing, func(w *world) { w.link[id].isCut = false })
	} else {
		s.tryFault("c", label{id.holder(), "is cut off from the", id.grantor()}, func(w *world) { w.link[id].isCut = true })
	}
}

func (s *stepper) grantorSteps(id linkID) {
	l, n := &s.link[id], id.grantor()
	for k, m := range l.up.messages() {
		if s.isDeliverable(l, k) {
			s.try(label{n, "receives", m}, reliable, func(w *world) { w.grantorReceives(id, w.link[id].up.take(k)) })
		}
	}
	if s.mayExpire(id) {
		s.try(label{n, "ends the lease of the", id.holder()}, reliable, func(w *world) { w.expire(id) })
	}
	for i := range s.tasks {
		if s.patient && !l.grantor.isOpen && s.mayExpire(id) && s.isGranted(id, i) {
			s.try(label{n, "stops waiting for task", i}, reliable, func(w *world) { w.stopWaiting(id, i) })
		}
	}
	hasRefusals := s.anyTask(func(i int) bool { return *s.refusal(id, i) })
	if hasRefusals && l.up.length == 0 && l.down.length == 0 {
		s.try(label{n, "forgets the refusals of the", id.holder()}, reliable, func(w *world) {
			for i := range w.tasks {
				*w.refusal(id, i) = false
			}
		})
	}
	if !l.grantor.isOpen {
		return
	}
	if id == lower {
		s.subGrantSteps()
	} else if !s.isJobLost && (id == upper || s.grantsDirectly) {
		s.grantSteps(id)
	}
}

// refusal returns the place where a grantor remembers that its holder has handed a task back.
func (w *world) refusal(id linkID, i int) *bool {
	if id == lower {
		return &w.middleSlot(i).wasRefused
	}
	return &w.table[i].refusedBy[id]
}

// isDeliverable reports whether the grantor can read message k of a link next.
func (s *stepper) isDeliverable(l *link, k int) bool {
	m := l.up.buffer[k]
	isFirst := !slices.ContainsFunc(l.up.buffer[:k], func(earlier message) bool { return earlier.epoch == m.epoch })
	mayOvertake := s.outOfOrder && m.kind == msgOutcome
	if l.isCut || !isFirst && !mayOvertake {
		return false
	}
	if m.kind == msgHello {
		return m.epoch > l.grantor.epoch
	}
	return m.epoch == l.grantor.epoch
}

func (t *task) mayGoTo(id linkID) bool {
	return t.lastAttempt < maxAttempts && !t.refusedBy[id] && !t.isHomeOnly
}

func (s *stepper) grantSteps(id linkID) {
	action := "grants the " + id.holder().String() + " tasks"
	for _, tasks := range s.taskSets() {
		mustStay := func(i int) bool {
			t := &s.table[i]
			return t.status != queued || !t.mayGoTo(id) || t.isSuspect && len(tasks) > 1
		}
		if !slices.ContainsFunc(tasks, mustStay) {
			s.try(label{home, action, tasks}, reliable, func(w *world) { w.grant(id, tasks) })
		}
	}
	for i := range s.tasks {
		if s.remaining.hedges > 0 && s.table[i].mayBeHedgedOn(id) {
			s.try(label{home, "grants a second attempt of task", i}, optional, func(w *world) {
				w.remaining.hedges--
				w.grant(id, []int{i})
			})
		}
	}
}

func (t *task) mayBeHedgedOn(id linkID) bool {
	hasOneLiveHold := t.status == held && t.hasLiveHold() && t.holds[0].isUsed() != t.holds[1].isUsed()
	return hasOneLiveHold && t.holdOn(id) == nil && !t.isSuspect && t.mayGoTo(id)
}

func (s *stepper) subGrantSteps() {
	mustStay := func(i int) bool {
		own := s.middleSlot(i)
		return own.phase != unstarted || own.wasRefused || own.isSuspect && s.follows(ruleSuspectLeaf)
	}
	for _, tasks := range s.taskSets() {
		if s.mayUseLease(upper) && !slices.ContainsFunc(tasks, mustStay) {
			s.try(label{middle, "grants the leaf tasks", tasks}, reliable, func(w *world) { w.subGrant(tasks) })
		}
	}
}

func (s *stepper) holderSteps(id linkID) {
	l, n := &s.link[id], id.holder()
	if !l.isCut && l.down.length > 0 {
		s.try(label{n, "receives", l.down.buffer[0]}, reliable, func(w *world) { w.holderReceives(id, w.link[id].down.take(0)) })
	}
	if s.mayReconnect(id) {
		s.try(label{n, "reconnects to the", id.grantor()}, reliable, func(w *world) { w.reconnect(id) })
	}
	isNeeded := s.needsHeartbeat(id)
	if l.holder.stream == open && !l.holder.awaitsAck && (isNeeded || s.remaining.heartbeats > 0) {
		s.try(label{n, "sends a heartbeat to the", id.grantor()}, reliable, func(w *world) {
			if !isNeeded {
				w.remaining.heartbeats--
			}
			w.sendHeartbeat(id)
		})
	}
	if l.holder.hasMissedDeadline {
		s.try(label{n, "notices the end of its lease from the", id.grantor()}, reliable, func(w *world) { w.lapse(id) })
	}
	for i := range s.tasks {
		s.slotSteps(id, i)
	}
}

func (s *stepper) mayReconnect(id linkID) bool {
	l, grantor := &s.link[id], s.nodes[id.grantor()]
	if !grantor.isAlive || l.isCut {
		return false
	}
	if grantor.isFrozen && l.up.has(func(m message) bool { return m.kind == msgHello }) {
		return false // further hellos would add states without end
	}
	return l.holder.stream == closed || l.holder.peerIncarnation != grantor.incarnation
}

// needsHeartbeat reports whether the answer to a heartbeat would change the holder's lease.
func (s *stepper) needsHeartbeat(id linkID) bool {
	l := &s.link[id]
	if l.holder.isLeaseSpent || !l.grantor.isOpen && s.isAlive(id.grantor()) {
		return true
	}
	canGetLease := id != lower || s.canMiddleLease()
	return canGetLease && !l.holder.hasLease && !l.holder.hasMissedDeadline
}

func (s *stepper) slotSteps(id linkID, i int) {
	own, n := s.link[id].slots[i], id.holder()
	switch {
	case own.phase == running:
		s.try(label{n, "finishes task", i}, reliable, func(w *world) { w.endAttempt(id, i, claim{done, own.attempt}) })
		if s.remaining.failures > 0 {
			s.try(label{n, "fails task", i}, reliable, func(w *world) {
				w.remaining.failures--
				w.endAttempt(id, i, claim{failed, own.attempt})
			})
		}
	case own.phase != unstarted:
	case s.mayUseLease(id) && (!own.isSuspect || own.mayStart):
		s.try(label{n, "starts task", i}, reliable, func(w *world) {
			w.checkStart(i, own.attempt, own.isSuspect)
			w.link[id].slots[i] = newSlot(running, own.attempt)
		})
	case own.isSuspect && !own.hasAskedStart && s.link[id].holder.stream != closed:
		s.try(label{n, "asks to start task", i}, reliable, func(w *world) {
			w.link[id].slots[i].hasAskedStart = true
			w.sendUp(id, about(msgAskStart, i, own.attempt))
		})
	}
	if id == lower && !s.link[lower].holder.hasLease && own.phase.isWorthKeeping() {
		s.try(label{n, "turns to the home node with task", i}, reliable, func(w *world) {
			w.orphan(i, w.follows(ruleOrphanMark))
			w.closeStream(lower)
		})
	}
}

func (s *stepper) homeSteps() {
	for i := range s.tasks {
		s.taskSteps(i)
	}
	if s.remaining.cancels > 0 && !s.isCancelled {
		s.try(label{home, "accepts a cancellation", nil}, optional, (*world).cancel)
	}
	if !s.isStopped && s.mayReportStopped() {
		s.try(label{home, "reports the job as stopped", nil}, reliable, func(w *world) { w.isStopped = true })
	}
	if s.isInGrace && s.mayEndGrace() {
		s.try(label{home, "ends its grace period", nil}, reliable, (*world).endGrace)
	}
	isInLimbo := func(h *hold) bool { return h.isInLimbo }
	if s.mayEndLimbo() && s.anyTask(func(i int) bool { return s.table[i].findHold(isInLimbo) != nil }) {
		s.try(label{home, "ends the leases of earlier incarnations", nil}, reliable, func(w *world) { w.loseHolds(isInLimbo) })
	}
}

func (s *stepper) taskSteps(i int) {
	t := &s.table[i]
	if s.homeRuns && t.status == queued && t.lastAttempt < maxAttempts {
		s.try(label{home, "starts task", i}, reliable, func(w *world) { w.checkStart(i, w.issue(i, hold{link: homeCores}), false) })
	}
	if t.mayRerun && s.remaining.reruns > 0 {
		s.try(label{home, "discards the outcome of task", i}, optional, func(w *world) {
			w.remaining.reruns--
			w.rerun(i)
		})
	}
	for _, h := range t.holds {
		switch {
		case !h.isUsed():
		case h.link == homeCores:
			s.try(label{home, "finishes task", i}, reliable, func(w *world) { w.commit(i, success) })
		case t.status == held && s.remaining.recalls > 0 && s.link[h.link].grantor.isOpen:
			s.try(label{home, "recalls task", i}, optional, func(w *world) {
				w.remaining.recalls--
				w.sendDown(h.link, about(msgRecall, i, h.attempt))
			})
		}
	}
}

func (s *stepper) tryFault(kind string, l label, fault func(*world)) {
	if s.remaining.faults > 0 && strings.Contains(s.faultKinds, kind) {
		s.try(l, optional, func(w *world) {
			w.remaining.faults--
			fault(w)
		})
	}
}

func (s *stepper) nodeFaults(n nodeID) {
	recovery := healing
	if n == home {
		if !s.homeFaults {
			return
		}
		recovery = reliable
	}
	switch {
	case !s.isAlive(n):
		s.try(label{n, "restarts", nil}, recovery, func(w *world) { w.restart(n) })
		return
	case s.nodes[n].isFrozen:
		s.try(label{n, "thaws", nil}, recovery, func(w *world) { w.nodes[n].isFrozen = false })
	default:
		s.tryFault("f", label{n, "freezes", nil}, func(w *world) { w.nodes[n].isFrozen = true })
	}
	if n != home || s.nodes[home].incarnation == 1 { // an attempt has room for two incarnations
		s.tryFault("x", label{n, "crashes", nil}, func(w *world) { w.crash(n) })
	}
}

func (w *world) crash(n nodeID) {
	w.nodes[n].isAlive, w.nodes[n].isFrozen = false, false
	for id := range linkCount {
		switch l := &w.link[id]; n {
		case id.holder():
			l.holder = holderEnd{grantMark: grantMark{epoch: l.holder.epoch}, session: l.holder.session}
			l.slots, l.down = [maxTasks]slot{}, channel{}
		case id.grantor():
			l.grantor, l.up = grantorEnd{}, channel{}
		}
	}
	switch n {
	case middle:
		w.subGrants = [maxTasks]subGrant{}
	case home:
		w.forgetTable()
	}
}

func (w *world) restart(n nodeID) {
	w.nodes[n].isAlive = true
	w.nodes[n].incarnation++
	if n == home && !w.follows(ruleGrace) {
		w.endGrace()
	}
}
