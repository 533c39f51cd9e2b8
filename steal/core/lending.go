package core

import (
	"slices"

	"github.com/filchsched/filch/internal/cause"
)

// This file lets the owner of a machine take it back from peers (filch up --lend-while). While the node is not lending,
// it treats peers' tasks as a cordoned node does, and freezes their running commands, whatever their jobs allow
// (Terms.Yield). The node's own jobs continue, and may use the cores of the frozen commands. Functions cannot be
// frozen, and run to their end.
//
// The lease protocol is not involved. The node keeps sending heartbeats for frozen commands, and EvictPeers ends them
// like any preempted command: the home node learns of it only once the command is dead.

// Lending stops or resumes the work for peers. The node is not lending while Refusal is set, which says why.
type Lending struct{ Refusal string }

// EvictPeers is like Evict, but spares the commands of this node's own jobs.
type EvictPeers struct{}

func (Lending) event()    {}
func (EvictPeers) event() {}

// machineOwner is the value of FrozenPiece.For while the node is not lending.
const machineOwner = "the machine's owner"

// notLendingReason returns why this node is not lending its cores, or cause.None if it is.
func (c *machine) notLendingReason() cause.Cause {
	if c.lendingRefusal == "" {
		return cause.None
	}
	return cause.NotLending.With(c.lendingRefusal)
}

// setLending freezes the commands of peers if refusal is set, and otherwise thaws them. They resume at once, even if
// the node's own tasks have taken their cores, because nothing else would thaw a command whose job does not yield.
func (c *machine) setLending(refusal string) {
	c.lendingRefusal = refusal
	for _, p := range c.peersCommands() {
		switch r := c.runs[p]; {
		case refusal == "":
			if r.isFrozenForOwner() {
				c.thawRun(p, true)
			}
		case r.runAwaitingGang != nil:
			c.preemptRun(p, c.notLendingReason())
		case r.frozenAt > 0: // from now on, its tenant's turn must not thaw it
			r.frozenFor = nil
			r.tenant.frozenRuns = slices.DeleteFunc(r.tenant.frozenRuns, func(o Piece) bool { return o == p })
			r.tenant.clearDemandIfNoTasks()
		default:
			c.freezeRun(p, r, nil)
		}
	}
}

// isFrozenForOwner reports whether the command is frozen because the node is not lending.
func (r *activeRun) isFrozenForOwner() bool { return r.frozenAt > 0 && r.frozenFor == nil }

// evictPeersCommands stops the commands of peers, unless the node is lending again.
func (c *machine) evictPeersCommands() {
	if why := c.notLendingReason(); why != cause.None {
		for _, p := range c.peersCommands() {
			c.preemptRun(p, why)
		}
	}
}

// peersCommands returns the commands of other home nodes that run on this node and are not being stopped.
func (c *machine) peersCommands() []Piece {
	return slices.DeleteFunc(c.runningPieces(), func(p Piece) bool {
		r := c.runs[p]
		return p.Job.Home == c.cfg.ID || r.isFunction || r.halted || r.preempted
	})
}
