package core

import (
	"maps"
	"slices"
	"time"

	"github.com/filchsched/filch/internal/cause"
)

// This file stops a node from accepting work. Running tasks continue, and unstarted tasks are handed back.
//
// A node with a backlog, that is, too many outputs waiting for delivery to other home nodes, accepts no tasks of any
// kind from peers. Such outputs are never deleted, so more of them would fill the disk.
//
// A cordoned node starts no tasks, not even for its own jobs, so that an operator can take the machine out of service.
// Peers can still steal its queued tasks. Children are the exception, because the functions waiting for them would
// otherwise never finish.

// noWorkReason returns the reason why this node accepts no work from peers, or cause.None if it accepts work.
func (c *machine) noWorkReason() cause.Cause {
	switch {
	case c.draining:
		return cause.Draining
	case c.cordoned:
		return cause.Cordoned
	case c.lendingRefusal != "":
		return c.notLendingReason()
	case c.outputBacklog:
		return cause.OutputBacklog
	case c.isMemoryLow():
		return cause.LowMemory
	}
	return cause.None
}

// returnUnstarted withdraws this node's offers and hands back all held tasks that have not started.
func (c *Core) returnUnstarted(why cause.Cause) {
	c.thief.withdrawLifelineOffers(c)
	for _, u := range c.activeUplinks {
		if u.offer.busyTaskLimit > 0 {
			u.withdrawBusyOffer()
		}
		for _, h := range u.jobList {
			var back []Piece
			for _, q := range h.unstartedSlots() {
				back = append(back, h.pieceOf(q))
			}
			u.handBack(h, back, why)
		}
		u.pruneEmptyJobs()
	}
}

func (c *Core) setOutputBacklog(on bool) {
	if c.outputBacklog == on {
		return
	}
	if c.outputBacklog = on; !on {
		c.thief.nextStealAt = c.now
		return
	}
	c.returnUnstarted(cause.OutputBacklog)
}

func (c *Core) setCordon(on bool) {
	if c.cordoned == on {
		return
	}
	if c.cordoned = on; on {
		c.returnUnstarted(cause.Cordoned)
		return
	}
	c.thief.nextStealAt = c.now
	for _, j := range c.queuedJobs() {
		c.wakeJob(j)
	}
}

// isCordonedFor reports whether the cordon keeps a task from starting on this node.
func (c *machine) isCordonedFor(t *Terms) bool { return c.cordoned && !t.Child }

// evictCommands stops all running commands. Their tasks restart elsewhere without being charged. Functions keep
// running.
func (c *machine) evictCommands() {
	for _, p := range c.runningPieces() {
		if r := c.runs[p]; !r.isFunction && !r.halted && !r.preempted {
			c.preemptRun(p, cause.Evicted)
		}
	}
}

// runningPieces returns the pieces that run on this node, oldest first.
func (c *machine) runningPieces() []Piece {
	return slices.SortedFunc(maps.Keys(c.runs), func(a, b Piece) int { return c.compareYoungestFirst(b, a) })
}

// A Busy describes a piece that is running on this node.
type Busy struct {
	Piece
	Name string        // the function or program
	For  time.Duration // the time since the piece started
}

// Busy returns up to most of the pieces that run on this node, oldest first.
func (c *Core) Busy(most int) (list []Busy) {
	for _, p := range c.runningPieces() {
		if len(list) == most {
			break
		}
		b := Busy{Piece: p, For: c.now - c.startedAt(p)}
		if j := c.jobs[p.Job]; j != nil {
			b.Name = j.terms.Name
		}
		for _, u := range c.activeUplinks {
			if h := u.findJob(p.Job); h != nil {
				b.Name = h.terms.Name
			}
		}
		list = append(list, b)
	}
	return list
}
