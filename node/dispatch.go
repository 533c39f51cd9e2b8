package node

import (
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// executorsByKind hands each piece to the executor of its kind. It implements steal.Executor.
type executorsByKind map[task.Kind]steal.Executor

// Wants implements steal.Executor: every kind needs to be told what to run, unless it knows.
func (k executorsByKind) Wants(id core.JobID) bool {
	for _, to := range k {
		if !to.Wants(id) {
			return false
		}
	}
	return true
}

// Start implements steal.Executor.
func (k executorsByKind) Start(r steal.Run, end func(steal.End)) {
	if to := k[r.Terms.Kind]; to != nil {
		to.Start(r, end)
		return
	}
	end(steal.End{Finished: core.Finished{
		Piece: r.Piece, State: task.Failed, Smell: true, Reason: "this node does not run tasks of kind " + clip(string(r.Terms.Kind)),
	}})
}

// Order implements steal.Executor. An executor without the piece does nothing.
func (k executorsByKind) Order(p core.Piece, o steal.Order) {
	for _, to := range k {
		to.Order(p, o)
	}
}

// Leash implements steal.Executor.
func (k executorsByKind) Leash(key uint64, until time.Duration) {
	for _, to := range k {
		to.Leash(key, until)
	}
}
