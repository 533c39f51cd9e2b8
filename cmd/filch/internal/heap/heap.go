// Package heap keeps the Go heap of "filch up" small. By default, the runtime lets a heap grow to twice its live data
// whatever the machine has, and keeps those pages after the work has ended. These settings affect the whole process, so the
// library leaves them to the program that embeds it.
package heap

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/topology"
)

const (
	checkInterval = 20 * time.Second
	// A process that allocates less than maxIdleBytes in a checkInterval is idle. Gossip needs about a tenth of that.
	// After the second release of memory, the limit is idleGarbageBytes instead.
	maxIdleBytes = 4 << 20
	// releaseAgainAfter is the number of idle checks after which memory is released a second time. By then the node has
	// closed the views and connections that it had kept for the next job.
	releaseAgainAfter = 5
	// The runtime collects garbage every two minutes, however little there is. With a live heap of more than
	// maxCheapHeapBytes, that is a large part of an idle node's CPU time, so the node waits for idleGarbageBytes instead.
	// Gossip needs about ten minutes for that.
	maxCheapHeapBytes = 4 << 20
	idleGarbageBytes  = 12 << 20
)

// Limit makes the garbage collector keep the process within half of the Available memory, as far as the live data allows.
// It does nothing if the user has set GOMEMLIMIT.
func Limit() {
	if memory := Available(); memory < math.MaxInt64 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(memory / 2)
	}
}

// Available returns the bytes of memory that the machine, the cgroup and "ulimit" allow this process, or math.MaxInt64 if
// no limit is known.
func Available() int64 {
	memory := proc.MemoryLimit()
	if machine, err := topology.Read(); err == nil && machine.Memory > 0 {
		memory = min(memory, machine.Memory)
	}
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_DATA, &limit) == nil {
		memory = int64(min(limit.Cur, uint64(memory)))
	}
	if syscall.Getrlimit(syscall.RLIMIT_AS, &limit) == nil && limit.Cur < math.MaxInt64 {
		// The runtime reserves about 1.3 GB of addresses, which a program on a 64-bit system cannot use for its heap.
		const reservedBytes = 1300 << 20
		memory = min(memory, max(int64(limit.Cur)-reservedBytes, int64(limit.Cur)/16))
	}
	return memory
}

// ReleaseWhenIdle returns unused memory to the operating system after each period of work, and then collects garbage
// only rarely. It returns when done is closed.
func ReleaseWhenIdle(done <-chan struct{}) {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	var detector idleDetector
	var collector collector
	for {
		select {
		case <-done:
			return
		case <-ticker.C:
		}
		if detector.shouldRelease(readMetric("/gc/heap/allocs:bytes")) {
			runtime.GC() // a sync.Pool keeps its buffers through one collection
			debug.FreeOSMemory()
		}
		if detector.idleChecks >= releaseAgainAfter && readMetric("/gc/heap/live:bytes") > maxCheapHeapBytes {
			collector.postpone()
		}
	}
}

// PostponeCollection lets the process grow by a few megabytes before its next garbage collection. A short process that
// allocates much would otherwise collect several times while its heap is still tiny.
func PostponeCollection() { new(collector).postpone() }

func readMetric(name string) uint64 {
	samples := []metrics.Sample{{Name: name}}
	metrics.Read(samples)
	return samples[0].Value.Uint64()
}

// A collector changes the settings of the garbage collector for one cycle.
type collector struct{ isPostponed atomic.Bool }

// postpone delays the next collection until the process has grown by idleGarbageBytes. That collection restores the usual
// settings, so new work is not held to this limit. The runtime has no timer for collections while GOGC is off.
func (c *collector) postpone() {
	if c.isPostponed.Swap(true) {
		return
	}
	inUse := readMetric("/memory/classes/total:bytes") - readMetric("/memory/classes/heap/released:bytes")
	usualLimit := debug.SetMemoryLimit(-1)
	debug.SetMemoryLimit(min(usualLimit, int64(inUse)+idleGarbageBytes))
	usualPercent := debug.SetGCPercent(-1)
	garbage := new([32]byte) // the runtime would combine a smaller object with others, which could keep it alive
	runtime.AddCleanup(garbage, func(struct{}) {
		debug.SetGCPercent(usualPercent)
		debug.SetMemoryLimit(usualLimit)
		c.isPostponed.Store(false)
	}, struct{}{})
}

type idleDetector struct {
	lastAllocated uint64
	idleChecks    int // the checks since the process was last busy
}

// shouldRelease is called once in each checkInterval, with the bytes that the process has allocated so far.
func (d *idleDetector) shouldRelease(allocated uint64) bool {
	limit := uint64(maxIdleBytes)
	if d.idleChecks >= releaseAgainAfter {
		// A request for metrics can exceed maxIdleBytes on an old node. Two more releases would cost as much as minutes of
		// idling, and would free no more garbage than an idle node keeps anyway.
		limit = idleGarbageBytes
	}
	d.idleChecks++
	if allocated-d.lastAllocated > limit {
		d.idleChecks = 0
	}
	d.lastAllocated = allocated
	return d.idleChecks == 1 || d.idleChecks == releaseAgainAfter
}
