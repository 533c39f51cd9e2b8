package slack

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec"
	"github.com/filchsched/filch/steal/core"
)

// A Reporter counts a node's blocked calls, and reports the cores that they leave unused. Its methods may be called
// concurrently.
type Reporter struct {
	cores, functionCores func() int

	// These counters are the fields of a usage.
	idleWorkers, transfers, waits, waitingTasks, resumingTasks atomic.Int64

	waitingParents atomic.Int64 // as the Sampler has last counted them

	isSpawning atomic.Bool  // calls have recently spawned children
	reported   atomic.Int64 // the number of unused cores last reported; -1 while it is being recomputed
	wakeup     chan struct{}
}

// NewReporter returns a Reporter. cores returns the node's cores, and functionCores returns the cores that the scheduler
// has allocated to Go functions. Neither may block.
func NewReporter(cores, functionCores func() int) *Reporter {
	return &Reporter{cores: cores, functionCores: functionCores, wakeup: make(chan struct{}, 1)}
}

// SetIdle receives the number of sleeping workers from the engine. It does not block. It wakes no goroutine if all
// sleeping workers correspond to free cores or commands, which is the usual case at the start and end of a call.
func (r *Reporter) SetIdle(workers int) {
	r.idleWorkers.Store(int64(workers))
	hasUnusedCores := workers > 0 && r.functionCores() > r.cores()-workers
	if hasUnusedCores || r.reported.Load() != 0 || r.isSpawning.Load() {
		r.wake()
	}
}

// SetSpawning tells the Reporter whether calls are spawning children, which may use more workers than their cores.
func (r *Reporter) SetSpawning(on bool) {
	if r.isSpawning.Swap(on) != on {
		r.wake()
	}
}

// CoresOfWaitingParents returns the cores that are allocated to calls which wait for their children, and that no child uses.
func (r *Reporter) CoresOfWaitingParents() int {
	busyWorkers := r.cores() - int(r.idleWorkers.Load())
	return max(0, min(int(r.waitingParents.Load()), r.functionCores()-busyWorkers))
}

func (r *Reporter) wake() {
	select {
	case r.wakeup <- struct{}{}:
	default:
	}
}

// Transfer runs fn, which sends or receives a call's data, and lends the stack's worker in the meantime.
func (r *Reporter) Transfer(stack *exec.Ctx, fn func()) {
	r.transfers.Add(1)
	defer r.transfers.Add(-1)
	stack.Block(fn)
}

// Wait runs fn, which waits for anything but a transfer, and lends the stack's worker in the meantime.
func (r *Reporter) Wait(stack *exec.Ctx, fn func()) {
	r.waits.Add(1)
	defer r.waits.Add(-1)
	stack.Block(fn)
}

// WaitAsTask is like Wait for a call that the scheduler has started, and that has no children which could use its core.
// Calls of WaitAsTask must not be nested.
func (r *Reporter) WaitAsTask(stack *exec.Ctx, fn func()) {
	r.waitingTasks.Add(1)
	r.wake()
	defer func() {
		r.resumingTasks.Add(-1)
		r.waitingTasks.Add(-1)
		r.wake()
		stack.PreferUnstarted()
	}()
	r.Wait(stack, func() {
		defer r.resumingTasks.Add(1)
		fn()
	})
}

func (r *Reporter) usage() usage {
	return usage{
		cores:         r.cores(),
		functionCores: r.functionCores(),
		idleWorkers:   int(r.idleWorkers.Load()),
		transfers:     int(r.transfers.Load()),
		waits:         int(r.waits.Load()),
		waitingTasks:  int(r.waitingTasks.Load()),
		resumingTasks: int(r.resumingTasks.Load()),
	}
}

// Run passes core.Slack and core.Saturated to tell whenever they may have changed, until ctx is done or tell fails.
// It calls longestRTT, which returns the round trip to the farthest peer, at most once a second.
func (r *Reporter) Run(ctx context.Context, tell func(...core.Event) error, longestRTT func() time.Duration) {
	var limit window
	var rtt time.Duration
	var rttReadAt time.Time
	wasSaturated := false
	growth := time.NewTimer(growthInterval)
	defer growth.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.wakeup:
		case <-growth.C:
		}
		previous := r.reported.Swap(-1) // any change from now on wakes this goroutine again
		if r.waits.Load() > 0 && time.Since(rttReadAt) > time.Second {
			rtt, rttReadAt = longestRTT(), time.Now()
		}
		now := r.usage()
		now.longestRTT = rtt
		unused, again := limit.unusedCores(time.Now(), now)
		r.reported.Store(int64(unused))
		if again > 0 {
			growth.Reset(again)
		}
		// A positive count is always sent again, because tasks that took the reported cores may be waiting too.
		if (previous != 0 || unused != 0) && tell(core.Slack{Cores: unused}) != nil {
			return
		}
		isSaturated := r.isSpawning.Load() && now.idleWorkers == 0
		if isSaturated != wasSaturated && tell(core.Saturated{On: isSaturated}) != nil {
			return
		}
		wasSaturated = isSaturated
	}
}
