package node

import (
	"context"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/interop"
	"github.com/filchsched/filch/node/internal/gate"
	"github.com/filchsched/filch/node/internal/salvage"
	"github.com/filchsched/filch/steal/core"
)

// Pure declares that a caller needs only the function's result, and no side effect of the function or of its children.
// The function may draw random numbers.
//
// When a node leaves or is lost, its calls are repeated, normally with all their descendants. A repeated call's pure
// children instead take the results that their predecessors have computed, or are still computing. A result serves only
// the child at the same position below the same outermost call (see [TaskID]), and only if the argument is equal. Errors,
// results of short calls and results whose type can contain a [File] are not saved.
//
// Pure also lets filch avoid waiting for a slow node. It may start a second attempt at a call on a faster node, or discard
// a large result of [Func.After] and compute it again.
//
// Saved results are a cache of at most 1,024 results in 64 MiB on each node. They serve only after a node has left or
// fallen silent, so a call that [Retries] repeats reuses none. Work that is split by [Hungry] or [DefineReduce] is
// usually repeated, because the repeated call splits at other points.
func Pure() DefOption { return func(o *defOptions) { o.isPure = true } }

// salvageMemoryDivisor gives the part of the memory for tasks that the results of pure calls may occupy.
const salvageMemoryDivisor = 32

// newSalvage connects the saved results of pure calls to the node. It returns nil if the node has no use for them.
func (w *work) newSalvage(n *Node) *salvage.Cache {
	if n.network == nil || !definedFuncs.hasPure.Load() {
		return nil
	}
	return salvage.New(salvage.Config{
		Self: n.peerID(), Network: n.network.Streams, MaxBytes: n.memory / salvageMemoryDivisor, IsPending: w.table.IsPending,
		Peers: func() (all []core.PeerID) {
			for _, m := range n.network.Cluster.Members() {
				takesPart := gate.RelationTo(m.Record) == interop.Same && m.Labels[task.MeteredKey] != task.MeteredValue
				if takesPart && !m.Self && m.State.Present() && !n.network.Gate.Restricts(m.ID) {
					all = append(all, core.PeerID(m.ID.String()))
				}
			}
			return all
		},
		SilentHolders: func(ctx context.Context) []core.PeerID {
			var silent []core.PeerID
			if w.driver.Ask(ctx, func(c *core.Core) { silent = c.SilentHoldersOfCalls() }) != nil {
				return nil
			}
			return silent
		},
	})
}

// isSalvaged reports whether the result of an attempt at this function may be saved or found.
func (d *definition) isSalvaged(at *attempt) bool {
	return d.pure != nil && at.depth > 0 && at.depth <= salvage.MaxDepth && at.node.work.salvage != nil
}

// pureCall describes an attempt to package salvage.
func (d *definition) pureCall(at *attempt, a any) salvage.Call {
	c := salvage.Call{Function: d.pure, Position: salvage.PositionOf(at.id(), at.depth), Caller: at.node.peerID(), Arg: a}
	if at.engineTask != nil {
		c.Caller = at.engineTask.Piece.Job.Home
	}
	return c
}

// findOrphan returns the node that has announced an orphan at the attempt's position, or "". A subtree without orphans is
// looked up only once.
func (a *attempt) findOrphan() core.PeerID {
	cache := a.node.work.salvage
	generation := cache.Generation()
	a.noOrphansAsOf = generation
	if generation == 0 || a.caller != nil && a.caller.noOrphansAsOf == generation {
		return ""
	}
	holder, isNear := cache.Find(salvage.PositionOf(a.id(), a.depth))
	if isNear {
		a.noOrphansAsOf = 0
	}
	return holder
}

// takeOrphan returns the result of the orphan that findOrphan has found, and lends the core while it waits.
func (d *definition) takeOrphan(at *attempt, holder core.PeerID, a any) (v any, ok bool) {
	at.stack.Block(func() { v, ok = at.node.work.salvage.Take(at, holder, d.pureCall(at, a)) })
	return v, ok
}

// runPure is like run for a pure function. It allocates nothing for a short call.
func (k *child[A, R]) runPure(a A) (v R, err error) {
	at, d := &k.state.attempt, k.state.def
	if holder := at.findOrphan(); holder != "" {
		if found, ok := d.takeOrphan(at, holder, a); ok {
			v, _ = found.(R)
			return v, nil
		}
	}
	began := at.node.exporter.clock.Load()
	v, err = k.run(a)
	at.noteProgress() // the clock stops during a long leaf
	took := time.Duration(at.node.exporter.clock.Load() - began)
	if err == nil && d.pure.IsWorthSaving(took) && at.Err() == nil {
		at.node.work.salvage.Save(d.pureCall(at, a), v, took)
	}
	return v, err
}

// callSalvaging is like runPure for any call that the engine has started. run calls the function.
func (d *definition) callSalvaging(at *attempt, a any, run func(*attempt) (any, error)) (any, error) {
	if !d.isSalvaged(at) {
		return run(at)
	}
	if holder := at.findOrphan(); holder != "" {
		if v, ok := d.takeOrphan(at, holder, a); ok {
			return v, nil
		}
	}
	cache, call, began := at.node.work.salvage, d.pureCall(at, a), time.Now()
	if at.engineTask.From != "" {
		ctx, end := cache.Begin(at.parentCtx, call)
		defer end()
		if deadline, ok := at.Deadline(); ok {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadlineCause(ctx, deadline, ErrTimedOut)
			defer cancel()
		}
		at = newAttempt(ctx, at.node, at.engineTask, at.exportedTaskID, at.depth)
		defer at.end()
		previous := at.stack.SetTaskContext(ctx)
		defer at.stack.SetTaskContext(previous)
	}
	v, err := run(at)
	if err == nil && at.Err() == nil {
		cache.Save(call, v, time.Since(began))
	}
	return v, err
}

// handOverPureResults lets other nodes find the results of pure calls after this node has drained.
func handOverPureResults(ctx context.Context, n *Node) {
	cache := n.work.salvage
	if cache == nil {
		return
	}
	var report sync.WaitGroup
	defer report.Wait()
	if n.work.tally.FunctionCores() > 0 {
		report.Go(func() { cache.ReportDeparture(ctx, n.peerID()) })
	}
	cache.HandOver(ctx)
}
