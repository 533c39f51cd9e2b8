//go:build !stepper

package deque

import (
	"runtime"
	"sync/atomic"
)

// barrierState coalesces concurrent calls of barrier. failed is set once the kernel has refused membarrier.
var barrierState struct {
	coalescer
	failed atomic.Bool
}

// barrier returns once every thread of the process has executed a full memory fence since the call began. If membarrier
// is unavailable, it stops the world instead, which has that effect too but costs a hundred times as much. The
// goroutines that own deques then see that membarrierUnavailable is true, and lock for every spawn and join (fenced
// mode).
func barrier() {
	barrierState.run(func() {
		if !barrierState.failed.Load() && membarrier() == nil {
			return
		}
		barrierState.failed.Store(true)
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
	})
}

// membarrierUnavailable reports whether membarrier is unavailable, so that the goroutine that owns a Deque must order
// its own accesses.
func membarrierUnavailable() bool { return !useMembarrier || barrierState.failed.Load() }
