package node

import (
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// executorsByKind passes each piece to the executor for its kind. It implements steal.Executor.
type executorsByKind map[task.Kind]steal.Executor

// Wants implements steal.Executor. It returns false if any executor already knows what the job runs.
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

// Order implements steal.Executor. Executors that do not have the piece ignore the order.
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
