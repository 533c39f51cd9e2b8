package sim

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file carries out what nodes do to running commands for tenants that lack their share: it stops commands for a while, and ends some whose
// tasks start anew.

// isStopped reports whether a command makes no progress, whatever its machine does.
func (x *execution) isStopped() bool { return x.asleep || x.frozen }

// stop stops a command. stops is what it is stopped by; another cause may have stopped it already.
func (x *execution) stop(stops *bool) {
	if !x.isStopped() {
		x.remaining = max(time.Millisecond, x.dueAt-x.n.w.now)
	}
	*stops = true
}

// resume ends one cause of that. The command goes on when there is no other.
func (x *execution) resume(stops *bool) {
	w := x.n.w
	if *stops = false; !x.isStopped() {
		x.dueAt = w.now + x.remaining
		w.after(x.remaining, func() { x.n.engine.finish(x, w.specs[x.Piece.Job]) })
	}
}

// freeze stops the command of a run for another tenant, or has it go on.
func (e *engine) freeze(p core.Piece, on bool) {
	for _, x := range e.running {
		switch {
		case x.Piece != p || x.frozen == on:
		case on:
			e.node.w.logf("%s: %v freezes", e.node.name, p)
			x.stop(&x.frozen)
			e.node.lastFreezeAt = e.node.w.now
			x.frozenFor -= e.node.w.now
		default:
			e.node.w.logf("%s: %v thaws", e.node.name, p)
			x.frozenFor += e.node.w.now
			x.resume(&x.frozen)
		}
	}
}

// takeBack ends a command whose task starts anew. Its supervisor sends TERM a moment later: until then the command may end by itself.
func (e *engine) takeBack(p core.Piece) {
	w, life := e.node.w, e.node.life
	k := slices.IndexFunc(e.running, func(x *execution) bool { return x.Piece == p })
	if k < 0 {
		return
	}
	x := e.running[k]
	x.preempting = true
	for i := p.Lo; i < p.Hi; i++ {
		w.check.job(p.Job).tasks[i].preempted = true
	}
	w.logf("%s: %v is taken back", e.node.name, p)
	w.after(w.extraDuration(0, 50*time.Millisecond), func() {
		x.terminated = !x.ended
		w.after(w.killDelay, func() {
			if e.node.life == life {
				e.kill(x)
			}
		})
	})
}

// coresInUse returns how much of a node's cores its running tasks use, without one of them.
func (n *node) coresInUse(but *execution) (used task.Amount) {
	for _, x := range n.engine.running {
		if x != but && !x.idle && !x.frozen && !x.isSleeping() {
			used += x.Terms.Needs.CoresOrOne()
		}
	}
	for _, p := range n.engine.reservedPieces() {
		used += n.w.check.job(p.Job).terms.Needs.CoresOrOne()
	}
	return used
}
