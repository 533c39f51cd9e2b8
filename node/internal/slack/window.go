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

// An idle worker lets one more call start in the time that the farthest peer needs to steal one, which is two round trips.
// All nodes thus start calls equally fast. That time counts as at least growthInterval and at most maxGrowthInterval.
const growthInterval, maxGrowthInterval = 10 * time.Millisecond, 100 * time.Millisecond

// A usage is a snapshot of a node's workers and calls.
type usage struct {
	cores         int
	idleWorkers   int
	functionCores int // the cores that the scheduler has allocated to functions
	transfers     int // the calls that wait for a transfer
	waits         int // the calls, including children, that wait for something else
	waitingTasks  int // the part of waits that the scheduler started and that has no children
	resumingTasks int // the part of waitingTasks that now waits only for a worker

	longestRTT time.Duration // the round trip to the farthest peer
}

// A window is the number of waiting calls that may be replaced by other calls. Its methods are pure.
type window struct {
	size    int
	grownAt time.Time
}

// unusedCores returns the number of cores that functions hold without using them. If again is not zero, the caller must
// ask again after that time, because the window will have grown.
func (w *window) unusedCores(now time.Time, u usage) (cores int, again time.Duration) {
	w.size = max(u.cores, min(w.size, u.functionCores+u.cores))
	if u.idleWorkers == 0 {
		// While woken calls queue for a worker, a new call queues with them, so that its wait overlaps their work.
		return min(w.size, u.waitingTasks+min(u.resumingTasks, 2*u.cores)), 0
	}
	busyWorkers := u.cores - u.idleWorkers
	excessTransfers := max(0, u.transfers-u.cores)
	blocked := max(0, u.functionCores-busyWorkers-excessTransfers)
	if u.waits == 0 || blocked <= w.size {
		return blocked, 0
	}
	if w.size == u.cores && now.Sub(w.grownAt) > 2*maxGrowthInterval {
		w.grownAt = now // the first interval begins
	}
	interval := min(max(2*u.longestRTT, growthInterval), maxGrowthInterval)
	if now.Sub(w.grownAt) >= interval {
		w.size += u.idleWorkers
		w.grownAt = now
	}
	return min(blocked, w.size), interval - now.Sub(w.grownAt)
}
