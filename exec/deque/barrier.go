//go:build !stepper

package deque

import (
	"runtime"
	"sync/atomic"
)

// fence coalesces concurrent calls of barrier. failed is set once the kernel has refused membarrier.
var fence struct {
	shared
	failed atomic.Bool
}

// barrier returns once every thread of the process has executed a full memory fence since the call began. If membarrier
// is unavailable, it stops the world instead, which has that effect too but costs a hundred times as much. Owners then
// see that unfenceable is true and switch to fenced mode.
func barrier() {
	fence.run(func() {
		if !fence.failed.Load() && membarrier() == nil {
			return
		}
		fence.failed.Store(true)
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
	})
}

// unfenceable reports whether membarrier is unavailable, so that the owner of a Deque must order its own accesses.
func unfenceable() bool { return !asymmetric || fence.failed.Load() }
