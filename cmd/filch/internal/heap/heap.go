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
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/topology"
)

const (
	checkInterval = 20 * time.Second
	// A process that allocates less than maxIdleBytes in a checkInterval is idle. Gossip needs about a tenth of that.
	maxIdleBytes = 4 << 20
	// releaseAgainAfter is the number of idle checks after which memory is released a second time. By then the node has
	// closed the views and connections that it had kept for the next job.
	releaseAgainAfter = 5
)

// Limit makes the garbage collector keep the process within half of the memory of its machine or cgroup, as far as the
// live data allows. It does nothing if the user has set GOMEMLIMIT.
func Limit() {
	memory := proc.MemoryLimit()
	if machine, err := topology.Read(); err == nil && machine.Memory > 0 {
		memory = min(memory, machine.Memory)
	}
	if memory < math.MaxInt64 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(memory / 2)
	}
}

// ReleaseWhenIdle returns unused memory to the operating system after each period of work, until done is closed.
func ReleaseWhenIdle(done <-chan struct{}) {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	allocated := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	var detector idleDetector
	for {
		select {
		case <-done:
			return
		case <-ticker.C:
		}
		metrics.Read(allocated)
		if detector.shouldRelease(allocated[0].Value.Uint64()) {
			runtime.GC() // a sync.Pool keeps its buffers through one collection
			debug.FreeOSMemory()
		}
	}
}

type idleDetector struct {
	lastAllocated uint64
	idleChecks    int // the checks since the process was last busy
}

// shouldRelease is called once in each checkInterval, with the bytes that the process has allocated so far.
func (d *idleDetector) shouldRelease(allocated uint64) bool {
	d.idleChecks++
	if allocated-d.lastAllocated > maxIdleBytes {
		d.idleChecks = 0
	}
	d.lastAllocated = allocated
	return d.idleChecks == 1 || d.idleChecks == releaseAgainAfter
}
