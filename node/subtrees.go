package node

import (
	"slices"
	"sync"

	"github.com/filchsched/filch/steal/core"
)

// This file finds the running calls whose descendants make progress, so that the scheduler does not take a large subtree
// for a call that hangs (steal/core/subtrees.go).

// A subtreeList holds the attempts that the engine has started and whose descendants have recently begun or ended.
type subtreeList struct {
	mu       sync.Mutex
	attempts []*attempt // the attempts for which isAdvancing is set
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
	if top.isAdvancing.Swap(true) {
		return
	}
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

// takeAdvancing returns the pieces that have made progress since the last call, or that have descendants in the job
// table. The scheduler watches such descendants separately.
func (l *subtreeList) takeAdvancing() (pieces []core.Piece) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attempts = slices.DeleteFunc(l.attempts, func(a *attempt) bool {
		if a.returned.Load() {
			return true
		}
		pieces = append(pieces, a.engineTask.Piece)
		if a.descendantsInTable.Load() > 0 {
			return false
		}
		a.isAdvancing.Store(false)
		return true
	})
	return pieces
}

// beginTableCall records that a descendant has entered the job table. It returns the function to call when that
// descendant has ended.
func (a *attempt) beginTableCall() (end func()) {
	top := a.tree.engineAttempt
	top.descendantsInTable.Add(1)
	a.node.addSubtree(top)
	return func() { top.descendantsInTable.Add(-1) }
}
