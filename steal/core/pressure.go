package core

import (
	"cmp"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file frees memory when the driver reports a shortage (Scarce), before the kernel's OOM killer acts. It stops one
// command at a time, and only commands that may be requeued (Terms.Yield). Commands that requested no memory go first,
// then commands that may use more than they requested, then the rest. This is the order in which the kernel would kill
// them (exec/proc). Ties are broken as when resources are reclaimed for a tenant below its share (yield.go).
//
// Until the shortage has been over for calmAfter, no such command starts on this node, and the node accepts no work
// from peers.
//
// A command that has been stopped twice is then protected for as much run time as it has lost. A command that always
// needs more memory than the machine has is thus eventually killed by the kernel, instead of restarting forever.

const (
	// calmAfter is how long after the last report of a shortage requeueable commands may start again.
	calmAfter = 10 * time.Second

	reasonScarce = "memory is short on that machine"
)

// scarce reports whether memory has been short within the last calmAfter.
func (c *machine) scarce() bool { return c.now < c.yielding.calmAt }

// memoryShort handles the Scarce event.
func (c *Core) memoryShort() {
	if c.becomesScarce() {
		c.returnUnstarted(reasonScarce)
	}
	c.setScarce()
}

// becomesScarce records the beginning of a memory shortage. It returns false if a shortage is already in progress.
func (c *machine) becomesScarce() bool {
	if c.scarce() {
		return false
	}
	c.note("memory is short: no work of others is taken")
	c.yielding.calmAt = c.now + calmAfter
	return true
}

// setScarce extends the memory shortage and stops one command to free memory.
func (c *machine) setScarce() {
	c.yielding.calmAt = c.now + calmAfter
	c.alarm(c.yielding.calmAt)
	first, found := Piece{}, false
	for p, r := range c.runs {
		if r.taken {
			return // a run is already being stopped
		}
		if r.yields(c.now, ofMemory) && (!found || c.before(p, first)) {
			first, found = p, true
		}
	}
	if found {
		c.endFor(first, reasonScarce)
	}
}

// before reports whether run a should be stopped before run b when memory is short.
func (c *machine) before(a, b Piece) bool {
	x, y := c.runs[a], c.runs[b]
	return cmp.Or(cmp.Compare(x.class, y.class), cmp.Compare(y.excess(), x.excess()), c.younger(a, b)) < 0
}

// excess returns how far the run's tenant is above its share of memory, or above its share of cores if the run
// requested no memory.
func (r *running) excess() float64 {
	if r.class == promisedNone {
		return r.tenant.leaf.Excess(ofCores)
	}
	return r.tenant.leaf.Excess(ofMemory)
}

// A class describes how firmly memory was promised to a run.
type class uint8

const (
	promisedNone class = iota // it requested no memory
	promisedSome              // it may use more than it requested
	promisedAll
)

func classOf(n *task.Resources) class {
	switch {
	case n.Memory <= 0:
		return promisedNone
	case n.MemoryLimit > n.Memory:
		return promisedSome
	}
	return promisedAll
}

// waitsForMemory reports whether a task must wait for the end of a memory shortage, because it would be the first to be
// stopped.
func (c *machine) waitsForMemory(t *Terms) bool { return t.Yield == task.YieldRequeue && c.scarce() }
