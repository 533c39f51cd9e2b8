package sim

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file simulates how a node makes room for a tenant that is below its share. It either freezes a running command
// for a while, or ends the command so that its task restarts later.

// isStopped reports whether the command itself is asleep or frozen, regardless of the state of its machine.
func (x *execution) isStopped() bool { return x.asleep || x.frozen }

// stop stops a command and sets *stops, which is x.asleep or x.frozen. The command may already be stopped for the other
// reason.
func (x *execution) stop(stops *bool) {
	if !x.isStopped() {
		x.remaining = max(time.Millisecond, x.dueAt-x.n.w.now)
	}
	*stops = true
}

// resume clears *stops, which is x.asleep or x.frozen. The command continues unless it is stopped for the other reason.
func (x *execution) resume(stops *bool) {
	w := x.n.w
	if *stops = false; !x.isStopped() {
		x.dueAt = w.now + x.remaining
		w.after(x.remaining, func() { x.n.engine.finish(x, w.specs[x.Piece.Job]) })
	}
}

// freeze freezes the command of a piece if on is true, and otherwise lets it continue.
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

// takeBack ends a command so that its task can restart later. The supervisor sends TERM after a short delay, during
// which the command may still finish normally.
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

// heldCores returns the cores that the execution counts for. A task that was wider than its node gets no further cores
// when the node grows.
func (x *execution) heldCores() task.Amount {
	if x.n.cores > x.nodeCores {
		return min(x.Terms.Needs.CoresOrOne(), task.Count(x.nodeCores))
	}
	return x.Terms.Needs.CoresOrOne()
}

// coresInUse returns the cores that the node's tasks are using. It omits the execution but, which may be nil.
func (n *node) coresInUse(but *execution) (used task.Amount) {
	for _, x := range n.engine.running {
		if x != but && !x.idle && !x.frozen && !x.isSleeping() {
			used += x.heldCores()
		}
	}
	for _, p := range n.engine.reservedPieces() {
		used += n.w.check.job(p.Job).terms.Needs.CoresOrOne()
	}
	return used
}
