package sim

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// newRunsWorld returns a cluster with runs. If gentle is true, all runs use one node, and the only faults are a few
// quick restarts of that node. Otherwise two nodes have runs, a crashed node may never return, and any node may freeze
// or lose contact with its peers.
func newRunsWorld(seed uint64, trace, gentle bool) *world {
	w := &world{seed: seed, rng: rand.New(rand.NewPCG(seed, 0x54)), specs: make(map[core.JobID]*jobSpec), blocked: make(map[[2]string]int), tracing: trace, restartsOnly: gentle, lastRef: 100}
	w.isPatient, w.extraRand = seed >= firstPatientSeed, rand.New(rand.NewPCG(seed, 0x53))
	w.stepCore = newStepper("runs", seed)
	w.check = checker{w: w, jobs: make(map[core.JobID]*jobState), proofs: make(map[proofKey]bool)}
	for k := range 2 + w.rng.IntN(4) {
		id := fmt.Sprintf("n%d", k)
		w.nodes = append(w.nodes, &node{w: w, name: id, id: core.PeerID(id), cores: 1 + w.rng.IntN(3), slowdown: 1, clockRate: 1 + (w.rng.Float64()-0.5)*0.04,
			clockOffset: w.randDuration(0, time.Hour), loose: w.chance(0.5), hasDir: true, disk: &disk{}})
	}
	if !gentle {
		w.killDelay = time.Duration(seed%12) * maxKillDelay / 11
		if w.chance(0.3) {
			w.farDelay = w.randDuration(time.Millisecond, 300*time.Millisecond)
		}
	}
	for _, n := range w.nodes {
		n.boot()
	}
	for _, n := range w.nodes {
		n.step(core.Members{List: w.members(n)})
	}
	for k := range 1 + w.rng.IntN(3) {
		w.after(w.randDuration(0, 10*time.Second), func() { w.addRandomRun(k) })
	}
	if gentle {
		for k := range 1 + w.rng.IntN(3) {
			w.after(time.Duration(1+15*k)*time.Second+w.randDuration(0, 5*time.Second), func() { w.restartHome(w.randDuration(0, time.Second)) })
		}
	} else {
		for range 1 + w.rng.IntN(4) {
			w.after(w.randDuration(time.Second, faultWindow), func() { w.restartHome(w.randDuration(0, 6*time.Second)) })
		}
		for range w.rng.IntN(4) {
			w.after(w.randDuration(time.Second, faultWindow), func() {
				w.injectFault([]string{"freeze", "cut", "half-cut", "isolate", "break", "break", "slow", "restart", "crash"})
			})
		}
	}
	w.after(time.Second, w.sweepPeriodically)
	return w
}

// pickHome returns a random node among those that may have runs.
func (w *world) pickHome() *node {
	if w.restartsOnly {
		return w.nodes[0]
	}
	return w.nodes[w.rng.IntN(2)]
}

// addRandomRun starts a run with random commands on one of the first two nodes.
func (w *world) addRandomRun(k int) {
	n := w.pickHome()
	if !n.alive || n.frozen {
		return
	}
	terms := core.Terms{Name: fmt.Sprintf("run%d", k), Kind: task.KindProc, Receipts: true, Retries: uint8(w.rng.IntN(3)), Here: uint32(1 + w.rng.IntN(3))}
	w.addPatience(&terms)
	mean := math.Exp(w.rng.Float64()*4.4 - 3) // 50 ms to 4 s
	natures := make([]taskBehavior, 1+w.rng.IntN(40))
	for i := range natures {
		natures[i].duration = min(25*time.Second, time.Duration(mean*math.Exp(w.rng.NormFloat64()*0.7)*float64(time.Second)))
		if w.chance(0.1) {
			natures[i].failuresLeft = 1 + w.rng.IntN(3)
		}
	}
	var without []*node
	for _, o := range w.nodes {
		if w.seed%3 == 0 && w.chance(0.4) {
			without = append(without, o)
		}
	}
	r := w.addRun(n, terms.Name, terms, natures, without...)
	if w.chance(0.2) {
		r.maxReadDelay = w.randDuration(0, 3*time.Second/2)
	}
	r.reconnectTimeout, r.maxReconnectDelay = 5*time.Second, 500*time.Millisecond
	if !w.restartsOnly {
		r.reconnectTimeout, r.maxReconnectDelay, r.silenceTimeout = w.randDuration(0, 6*time.Second), w.randDuration(0, 3*time.Second), w.randDuration(0, 8*time.Second)
		if w.chance(0.1) {
			w.after(w.randDuration(0, faultWindow), r.exit)
		}
	}
}

// restartHome crashes a node that may have runs, and restarts it after the delay back. Unless the world has only
// restarts, the node may instead stall, or never return.
func (w *world) restartHome(back time.Duration) {
	n := w.pickHome()
	if !n.alive || n.frozen {
		return
	}
	if !w.restartsOnly && w.chance(0.4) {
		w.stallNode(n, back)
		return
	}
	w.recordFault(back, "%s ends, back after %v", n.name, back)
	n.crash()
	if w.restartsOnly || w.chance(0.8) {
		w.after(back, n.reboot)
	} else {
		w.after(5*time.Second, n.announceMembers)
	}
}

// explain returns the row's history as its home has recorded it, for a failure report.
func (x *row) explain() string {
	if x.job == nil || !x.job.run.node.alive {
		return ""
	}
	return "\n  " + strings.Join(x.job.run.node.core.Explain(x.job.job, x.index), "\n  ")
}

// stallNode freezes a node for up to 20 seconds. The node then either continues, or crashes and restarts after back.
func (w *world) stallNode(n *node, back time.Duration) {
	lasts, life := w.randDuration(0, 20*time.Second), n.life
	w.recordFault(lasts+back, "%s is stopped for %v", n.name, lasts)
	n.frozen = true
	w.after(lasts, func() {
		switch {
		case n.life != life:
		case w.chance(0.3):
			w.logf("%s ends, back after %v", n.name, back)
			n.crash()
			w.after(back, n.reboot)
		default:
			n.thaw()
		}
	})
}

// playRuns advances the world until all runs have exited. It returns the first violation, or "" if there is none.
func (w *world) playRuns() string {
	w.run(faultWindow, func() bool { return false })
	over := func() bool { return !slices.ContainsFunc(w.runs, func(r *run) bool { return !r.exited }) }
	work := time.Duration(0)
	for _, r := range w.runs {
		for _, nat := range r.behaviors {
			work += nat.duration * time.Duration(4)
		}
	}
	w.run(max(w.now, w.lastFaultEnd)+recoveryTime+work, over)
	for _, r := range w.runs {
		for _, x := range r.rows {
			if !r.exited && x.state == 0 {
				w.check.fail("ends: row %d of %s has no outcome %v after the last fault%s", x.index, r.name, w.now-w.lastFaultEnd, x.explain())
			}
		}
	}
	w.awaitNoHolders()
	w.run(w.now+2*core.LeaseTTL, func() bool { return false }) // a restarted node waits a lease period before it reports a job as stopped
	for _, r := range w.runs {
		for _, p := range r.jobs {
			if r.node.alive && r.node.life == p.nodeLife && r.node.core.Knows(p.job) {
				w.check.fail("forget: %s remembers %v of %s, which has ended", r.node.name, p.job, r.name)
			}
		}
	}
	return w.check.violation
}
