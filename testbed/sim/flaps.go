package sim

import (
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file simulates links that drop again and again, and jobs that wait for silent nodes (theme "flaps").

// firstPatientSeed is the first seed from which the commands of every theme are patient. Lower seeds stay as they are,
// because TestKeptSeeds and the planted faults depend on their worlds.
const firstPatientSeed = 1 << 32

// maxLostAfter limits Terms.LostAfter in simulated jobs. It exceeds giveUpTimeout.
const maxLostAfter = time.Minute

// flap cuts n off from the other nodes up to four times, mostly for longer than a lease.
func (w *world) flap(n *node, others []*node) {
	at := time.Duration(0)
	for range 1 + w.rng.IntN(4) {
		down := w.randDuration(5*time.Second, 25*time.Second)
		w.recordFault(at+down, "%s is cut off in %v, for %v", n.name, at, down)
		w.isolate(n, others, at, down)
		at += down + w.randDuration(100*time.Millisecond, 12*time.Second)
	}
}

// isolate cuts the links between n and the other nodes after a delay, and restores them after down.
func (w *world) isolate(n *node, others []*node, delay, down time.Duration) {
	for _, p := range others {
		if p != n {
			w.after(delay, func() { w.block(n, p); w.block(p, n) })
			w.after(delay+down, func() { w.unblock(n, p); w.unblock(p, n) })
		}
	}
}

// addPatience makes most jobs of commands patient, in the worlds that have such jobs.
func (w *world) addPatience(t *core.Terms) {
	if !w.isPatient || t.Kind != task.KindProc || w.chance(0.1) {
		return
	}
	t.Patient = true
	if w.chance(0.2) {
		t.LostAfter = w.randDuration(core.LeaseTTL, maxLostAfter)
	}
}

// longestPatience returns for how long beyond its lease a grantor may wait for a node that never returns.
func (w *world) longestPatience() time.Duration {
	if !w.isPatient {
		return 0
	}
	return max(maxLostAfter, min(w.lastFaultEnd, core.MaxPatience))
}
