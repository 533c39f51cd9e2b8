// Package slack tells the scheduler about cores that it counts as busy although the functions that hold them are
// blocked. The scheduler then finds other work for those cores.
//
// A blocked call holds no core, however many are blocked. But a call that has started cannot move to another node, and
// it needs a core again when it wakes up. How soon another call takes its place therefore depends on why it is blocked:
//
//   - A call that joins a child on another node is replaced at once.
//   - A call that waits for a transfer is replaced only once for each core, because further transfers would just share
//     the same link.
//   - For any other wait, such as node.Blocking, a window limits the replacements. The window grows for as long as a
//     worker is idle, and so stops growing when the calls that wake up keep all cores busy.
//
// Two simpler rules were rejected. Without a window, the first node starts all calls of a job within a millisecond, and
// computes them alone while its peers are idle. If calls start only while a worker is idle, they start in convoys that
// first all wait and then all compute, which leaves a third of the core time unused.
package slack

import "time"

// growthInterval is how long a worker must be idle to let one more call start. It leaves peers the time to steal their
// share of a job.
const growthInterval = 10 * time.Millisecond

// A usage is a snapshot of a node's workers and calls.
type usage struct {
	cores         int
	idleWorkers   int
	functionCores int // the cores that the scheduler has allocated to functions
	transfers     int // the calls that wait for a transfer
	waits         int // the calls, including children, that wait for something else
	waitingTasks  int // the part of waits that the scheduler started and that has no children
	resumingTasks int // the part of waitingTasks that now waits only for a worker
}

// A window is the number of waiting calls that may be replaced by other calls. Its methods are pure.
type window struct {
	size      int
	idleSince time.Time // since when the window has kept a worker idle, or zero
}

// unusedCores returns the number of cores that functions hold without using them. If again is not zero, the caller must
// ask again after that time, because the window will have grown.
func (w *window) unusedCores(now time.Time, u usage) (cores int, again time.Duration) {
	w.size = max(u.cores, min(w.size, u.functionCores+u.cores))
	if u.idleWorkers == 0 {
		w.idleSince = time.Time{}
		// While woken calls queue for a worker, a new call queues with them, so that its wait overlaps their work.
		return min(w.size, u.waitingTasks+min(u.resumingTasks, 2*u.cores)), 0
	}
	busyWorkers := u.cores - u.idleWorkers
	excessTransfers := max(0, u.transfers-u.cores)
	blocked := max(0, u.functionCores-busyWorkers-excessTransfers)
	if u.waits == 0 || blocked <= w.size {
		w.idleSince = time.Time{}
		return blocked, 0
	}
	if w.idleSince.IsZero() {
		w.idleSince = now
	}
	if now.Sub(w.idleSince) >= growthInterval {
		w.size += u.idleWorkers
		w.idleSince = now
	}
	return min(blocked, w.size), growthInterval - now.Sub(w.idleSince)
}
