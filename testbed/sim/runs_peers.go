package sim

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file simulates what nodes do for the runs of others: peers ask what rows are before they start them.

// notifyRun passes what a node says of a run's job to the run.
func (n *node) notifyRun(e core.Effect) {
	var id core.JobID
	switch e := e.(type) {
	case core.Commit:
		id = e.Piece.Job
	case core.CancelAccepted:
		id = e.Job
	case core.Stopped:
		id = e.Job
	default:
		return
	}
	b := n.w.specs[id]
	if b == nil || b.runJob == nil {
		return
	}
	if c, ok := e.(core.Commit); ok {
		b.runJob.forwardCommit(c)
		return
	}
	b.runJob.handleEffect(e)
}

// A described row is one that a peer knows.
type rowKey struct {
	job   core.JobID
	index uint64
}

// startRow starts a row of a run: at its node the run does that, and a peer has to know first what the row is. false: it does, and starts the row.
func (e *engine) startRow(r core.Run, p *runJob) bool {
	switch {
	case e.node == p.run.node:
		p.requestStart(r)
	case e.described[rowKey{r.Piece.Job, r.Piece.Lo}]:
		return false
	default:
		e.awaitingDescription = append(e.awaitingDescription, r.Piece)
		e.describeAndStart(r, p, 0)
	}
	return true
}

// describeAndStart asks a run what a row is, by way of the run's node, and starts it then.
func (e *engine) describeAndStart(r core.Run, p *runJob, tries int) {
	n, w, life := e.node, e.node.w, e.node.life
	w.after(w.randDuration(time.Millisecond, 10*time.Millisecond)+time.Duration(tries)*100*time.Millisecond, func() {
		k := slices.Index(e.awaitingDescription, r.Piece)
		if n.life != life || k < 0 {
			return
		}
		if n.frozen {
			e.describeAndStart(r, p, 1)
			return
		}
		known := e.fetchDescription(r.Piece.Job, r.Piece.Lo, p)
		if !known && tries < 5 {
			e.describeAndStart(r, p, tries+1)
			return
		}
		e.awaitingDescription = slices.Delete(e.awaitingDescription, k, k+1)
		switch {
		case !known:
			n.step(core.Finished{Piece: r.Piece, State: task.Failed, Exit: 127, Smell: true, Reason: core.Undescribed})
		case r.Leash != 0 && n.clock() >= e.leaseDeadlines[r.Leash]:
			n.step(core.Finished{Piece: r.Piece, State: task.Cancelled})
		default:
			e.execute(r)
		}
	})
}

// fetchDescription asks for a row once.
func (e *engine) fetchDescription(id core.JobID, i uint64, p *runJob) bool {
	n, home := e.node, p.run.node
	if home.alive && !home.frozen && home.life == p.nodeLife && !n.w.isBlocked(n, home) && !n.w.isBlocked(home, n) && p.describe(i) {
		e.described[rowKey{id, i}] = true
	}
	return e.described[rowKey{id, i}]
}

// prefetchDescriptions asks what some of the rows are that a peer has just been granted.
func (n *node) prefetchDescriptions(m core.Message) {
	g, ok := m.(core.Grant)
	if !ok || len(n.w.runs) == 0 {
		return
	}
	life := n.life
	for _, part := range g.Parts {
		if b := n.w.specs[part.Job]; b.runJob != nil && n.w.chance(0.5) {
			n.w.after(n.w.randDuration(time.Millisecond, 10*time.Millisecond), func() {
				for i := part.Lo; i < part.Hi && n.life == life && !n.frozen; i++ {
					n.engine.fetchDescription(part.Job, i, b.runJob)
				}
			})
		}
	}
}

// finishOwnerPiece ends what a run executes, as the node sees it, once.
func (e *engine) finishOwnerPiece(p core.Piece, ev core.Event) {
	if k := slices.Index(e.ownerPieces, p); k >= 0 {
		e.ownerPieces = slices.Delete(e.ownerPieces, k, k+1)
		e.node.step(ev)
	}
}
