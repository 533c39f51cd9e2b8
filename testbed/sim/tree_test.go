package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// A callEngine models the engine of a node with two workers, on which a flat job meets an endless tree of calls. A call
// of the tree always has children waiting, and the engine gives each of the two jobs one worker.
type callEngine struct {
	lab      *lab
	node     *labNode
	root     *core.JobID // the job of the tree
	children core.JobID  // the job for the children that this node exports
	hasTree  bool
	queued   []core.Piece // the flat calls that wait for a worker
	busy     int          // the workers that run flat calls
}

const engineWorkers, flatCallTime = 2, 100 * time.Millisecond

func (e *callEngine) apply(effect core.Effect) (handled bool) {
	switch effect := effect.(type) {
	case core.Submitted:
		if effect.Ref == 1 {
			*e.root = effect.Job
		} else if effect.Ref == 2 {
			e.children = effect.Job
		}
	case core.Run:
		if effect.Terms.Name == "tree" {
			e.hasTree = true
		} else {
			e.queued = append(e.queued, effect.Piece)
			e.runFlatCalls()
		}
	case core.Wanted:
		e.lab.after(time.Millisecond/2, e.exportChildren)
	case core.Send, core.Close:
		return false
	}
	return true
}

func (e *callEngine) runFlatCalls() {
	for len(e.queued) > 0 && (e.busy == 0 || e.busy < engineWorkers && !e.hasTree) {
		piece := e.queued[0]
		e.queued = e.queued[1:]
		e.busy++
		e.lab.after(flatCallTime+time.Duration(e.lab.rng.IntN(1000)), func() {
			e.busy--
			e.runFlatCalls()
			e.lab.step(e.node, core.Finished{Piece: piece, State: task.Done, Ran: flatCallTime})
		})
	}
}

func (e *callEngine) exportChildren() {
	if !e.hasTree {
		e.lab.after(flatCallTime/4, e.exportChildren)
		return
	}
	n, _ := e.node.core.AppetiteFor(20)
	if n <= 0 {
		return
	}
	if e.children == (core.JobID{}) {
		e.lab.step(e.node, core.Submit{Ref: 2, Terms: core.Terms{Name: "tree", Kind: task.KindFunc, Child: true, Root: *e.root}})
	}
	e.lab.step(e.node, core.Extend{Job: e.children, N: uint64(min(n, engineWorkers))})
	e.lab.after(time.Millisecond/2, e.exportChildren)
}

func (e *callEngine) treeWorkers() int {
	if !e.hasTree {
		return 0
	}
	return engineWorkers - e.busy
}

func (e *callEngine) reportWorkers() {
	e.lab.after(250*time.Millisecond, e.reportWorkers)
	if e.hasTree {
		e.lab.step(e.node, core.Spawning{Jobs: []core.WorkerUse{
			{Root: *e.root, Cores: task.Count(e.treeWorkers()), Spawns: true, Waiting: true},
			{Root: core.JobID{Home: "n0", Seq: 1<<32 | 1}, Cores: task.Count(e.busy)},
		}})
	}
}

// TestATreeOfCallsGetsItsShare is the seeded form of TestFunctionsShareTheCluster in package node. A tree of calls that
// arrives after another home node's flat job must have four fifths of its share five seconds later.
func TestATreeOfCallsGetsItsShare(t *testing.T) {
	for seed := *flagFrom; seed < *flagFrom+uint64(*flagSeeds+4)/5; seed++ {
		l := newLab(seed, slices.Repeat([]core.Config{{Cores: engineWorkers, Kinds: []task.Kind{task.KindFunc}}}, 4)...)
		l.latency = []time.Duration{100, 100 * time.Microsecond, time.Millisecond}[seed%3]
		root, engines := new(core.JobID), []*callEngine{}
		for _, n := range l.nodes {
			e := &callEngine{lab: l, node: n, root: root}
			n.engine, engines = e.apply, append(engines, e)
			l.after(time.Duration(l.rng.Int64N(int64(time.Second))), e.reportWorkers)
		}
		l.pass(time.Duration(l.rng.Int64N(int64(time.Second))))
		l.step(l.nodes[0], core.Submit{Terms: core.Terms{Name: "flat", Kind: task.KindFunc}, N: 10_000})
		l.pass(4*time.Second + time.Duration(l.rng.Int64N(int64(flatCallTime))))
		l.step(l.nodes[1], core.Submit{Ref: 1, Terms: core.Terms{Name: "tree", Kind: task.KindFunc}, N: 1})
		// The flat job's home node may miss the first children. The tree then reaches it only if the flat job is
		// charged correctly while it shares the other nodes' workers.
		l.step(l.nodes[0], core.Backlog{On: true})
		l.after(time.Duration(l.rng.Int64N(int64(3*time.Second))), func() { l.step(l.nodes[0], core.Backlog{}) })
		l.pass(5 * time.Second)
		const samples = 16
		byNode, total := make([]float64, len(engines)), 0.0
		for range samples {
			l.pass(time.Second / 4)
			for k, e := range engines {
				byNode[k] += float64(e.treeWorkers()) / samples
				total += float64(e.treeWorkers()) / samples
			}
		}
		if total < 3.2 || total > 4.8 || l.violation != "" {
			t.Errorf("seed %d: the tree has %.1f of 8 workers; by node: %.1f; the flat job is charged %+v %s", seed, total, byNode, l.nodes[0].core.JobShares(), l.violation)
		}
	}
}
