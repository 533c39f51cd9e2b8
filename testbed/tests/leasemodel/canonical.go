package main

import "math/bits"

// canonicalize renumbers attempts, epochs and grants, of which only the equality or the order matters. States with the
// same future thus become equal, and their number is finite. The numbers in a counterexample may change between steps.
func (w *world) canonicalize() {
	if w.follows(ruleIncarnation) { // renumbering would hide the reuse of an attempt
		for i := range w.tasks {
			w.renumberAttempts(i)
		}
	}
	for id := range linkCount {
		w.renumberGrants(id)
		w.renumberEpochs(id)
	}
}

func (l *link) forEachMessage(visit func(*message)) {
	for _, c := range [...]*channel{&l.up, &l.down} {
		for k := range c.length {
			visit(&c.buffer[k])
		}
	}
}

// forEachAttempt visits every place that can name an attempt of a task.
func (w *world) forEachAttempt(i int, visit func(*attempt)) {
	for k := range w.table[i].holds {
		visit(&w.table[i].holds[k].attempt)
	}
	for id := range linkCount {
		visit(&w.link[id].slots[i].attempt)
	}
	visit(&w.subGrants[i].attempt)
	for id := range linkCount {
		w.link[id].forEachMessage(func(m *message) {
			visit(&m.claims[i].attempt)
			if int(m.task) == i {
				visit(&m.attempt)
			}
		})
	}
}

func (w *world) renumberAttempts(i int) {
	var names [unknownAttempt + 1]attempt
	var countByIncarnation [3]uint8
	w.forEachAttempt(i, func(a *attempt) {
		if *a != 0 && names[*a] == 0 {
			countByIncarnation[a.incarnation()]++
			names[*a] = newAttempt(a.incarnation(), countByIncarnation[a.incarnation()])
		}
		*a = names[*a]
	})
	t := &w.table[i]
	started, unaccounted := w.started[i], t.unaccounted
	w.issued[i], w.started[i], t.unaccounted = 0, 0, 0
	for old, name := range names {
		if name == 0 {
			name = unknownAttempt
		} else {
			w.issued[i].add(name)
		}
		if started.has(attempt(old)) && name != unknownAttempt {
			w.started[i].add(name)
		}
		if unaccounted.has(attempt(old)) {
			t.unaccounted.add(name)
		}
	}
	if !w.isJobLost {
		t.lastAttempt = countByIncarnation[w.nodes[home].incarnation]
	}
}

// forEachGrant visits the marks of the grants that a grantor remembers.
func (w *world) forEachGrant(id linkID, visit func(*grantMark)) {
	for i := range w.tasks {
		if id == lower {
			visit(&w.subGrants[i].grantMark)
		}
		for k := range w.table[i].holds {
			if h := &w.table[i].holds[k]; h.isOn(id) {
				visit(&h.grantMark)
			}
		}
	}
}

func (w *world) forEachMark(id linkID, visit func(*grantMark)) {
	l := &w.link[id]
	visit(&l.grantor.grantMark)
	visit(&l.holder.grantMark)
	l.forEachMessage(func(m *message) { visit(&m.grantMark) })
	w.forEachGrant(id, visit)
}

// renumberGrants counts the grants of the grantor's epoch from the oldest that a heartbeat can still name.
func (w *world) renumberGrants(id linkID) {
	l := &w.link[id]
	epoch, oldest := l.grantor.epoch, l.grantor.number
	if l.holder.epoch == epoch {
		oldest = l.holder.number
	}
	for _, m := range l.up.messages() {
		if m.kind == msgHeartbeat && m.epoch == epoch {
			oldest = min(oldest, m.number)
		}
	}
	w.forEachGrant(id, func(mark *grantMark) {
		if mark.epoch != epoch {
			*mark = grantMark{}
		}
	})
	w.forEachMark(id, func(mark *grantMark) {
		if mark.epoch == epoch {
			mark.number -= min(mark.number, oldest)
		}
	})
}

// renumberEpochs replaces each epoch by its rank. Epoch 0 means none, and keeps its number.
func (w *world) renumberEpochs(id linkID) {
	used := uint(1)
	w.forEachMark(id, func(mark *grantMark) { used |= 1 << mark.epoch })
	w.forEachMark(id, func(mark *grantMark) { mark.epoch = uint8(bits.OnesCount(used & (1<<mark.epoch - 1))) })
}
