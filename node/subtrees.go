package node

import (
	"slices"
	"sync"

	"github.com/filchsched/filch/node/internal/slack"
	"github.com/filchsched/filch/steal/core"
)

// This file finds the running calls whose descendants make progress, so that the scheduler does not take a large subtree
// for a call that hangs (steal/core/subtrees.go).

// A subtreeList holds the attempts that the engine has started and whose descendants have recently begun or ended.
type subtreeList struct {
	mu       sync.Mutex
	attempts []*attempt // the attempts for which isListed is set
}

// noteProgress records that the call has spawned a child, or that it is a child which has ended. This usually costs one
// atomic load.
func (a *attempt) noteProgress() {
	if top := a.tree.engineAttempt; !top.isAdvancing.Load() {
		a.node.addSubtree(top)
	}
}

// addSubtree lists an attempt that the engine has started as advancing.
func (n *Node) addSubtree(top *attempt) {
	n.subtrees.add(top)
	n.exporter.startClock()
}

func (l *subtreeList) add(top *attempt) {
	l.mu.Lock()
	defer l.mu.Unlock()
	top.isAdvancing.Store(true)
	if top.isListed {
		return
	}
	top.isListed = true
	top.hasDescendants.Store(true)
	if len(l.attempts) == cap(l.attempts) { // a stream of short calls must not make the list grow
		l.attempts = slices.DeleteFunc(l.attempts, func(a *attempt) bool { return a.returned.Load() })
	}
	l.attempts = append(l.attempts, top)
}

// hasRunning reports whether any listed attempt is still running. It drops the others.
func (l *subtreeList) hasRunning() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attempts = slices.DeleteFunc(l.attempts, func(a *attempt) bool { return a.returned.Load() })
	return len(l.attempts) > 0
}

// takeAdvancing returns the pieces that have made progress since the last call, and the pieces that wait for descendants in
// the job table. The scheduler watches such descendants separately.
func (l *subtreeList) takeAdvancing() (ev core.Advancing) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attempts = slices.DeleteFunc(l.attempts, func(a *attempt) bool {
		if a.returned.Load() {
			return true
		}
		switch {
		case a.isAdvancing.Swap(false):
			ev.Pieces = a.appendPieces(ev.Pieces)
		case a.descendantsAway.Load() > 0:
			ev.Waiting = a.appendPieces(ev.Waiting)
		default:
			a.isListed = false
		}
		return !a.isListed
	})
	return ev
}

// appendPieces appends the pieces of an attempt that the engine has started, and of its ancestors on this node.
func (a *attempt) appendPieces(pieces []core.Piece) []core.Piece {
	for ; a != nil; a = a.ancestor {
		pieces = append(pieces, a.engineTask.Piece)
	}
	return pieces
}

// addDescendantsAway changes the number of the attempt's descendants that are in the job table and not running on this
// node. Each such change is progress. a is an attempt that the engine has started, or nil.
func (a *attempt) addDescendantsAway(n int32) {
	if a != nil {
		a.descendantsAway.Add(n)
		a.noteProgress()
	}
}

// newSampler connects the reports on running subtrees to the node.
func (w *work) newSampler(n *Node) *slack.Sampler {
	return &slack.Sampler{
		Executor: w.callExecutor, Reporter: w.slack, Tally: w.tally,
		Exported: n.exporter.reportedChildren, Advancing: n.subtrees.takeAdvancing, Tell: w.driver.Tell,
		OnReport: func(uses []core.WorkerUse) {
			w.table.NoteRecursions(uses)
			w.load.Stir() // children in the deques are surplus, although no task has started or ended
		},
	}
}
