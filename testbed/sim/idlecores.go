package sim

import (
	"slices"
	"time"
)

// This file checks that no task waits beside an idle core that may run it, unless there is a true reason. The check
// looks at the engines, and not at the offers or forecasts of the scheduler, which may be out of date. It applies to
// worlds without faults whose tasks need one core and nothing else.

const (
	idleCheckInterval = 250 * time.Millisecond
	// maxUnexplainedWait covers the longest pause of a thief that was refused several times, which is 4 s, and the
	// pause between two of its searches.
	maxUnexplainedWait = 6 * time.Second
)

// An idleCore is a node with an idle core, and a job with a task that could run on it.
type idleCore struct {
	node *node
	job  *jobState
}

// watchIdleCores checks the world from now on. since has the time at which each current wait without a reason began, and
// is nil in the first call.
func (c *checker) watchIdleCores(since map[idleCore]time.Duration) {
	unexplained := make(map[idleCore]time.Duration)
	for _, f := range c.jobList {
		waiting := f.firstWaitingTask()
		for _, n := range c.w.nodes {
			if waiting < 0 || len(n.engine.running) >= n.cores || c.hasReasonToWait(f, n) {
				continue
			}
			began, ok := since[idleCore{n, f}]
			if !ok {
				began = c.w.now
			}
			unexplained[idleCore{n, f}] = began
			if c.w.now-began > maxUnexplainedWait {
				c.failTask(f, uint64(waiting), "idle: task %d of %v has waited for %v beside an idle core of %s", waiting, f.id, c.w.now-began, n.name)
			}
		}
	}
	c.w.after(idleCheckInterval, func() { c.watchIdleCores(unexplained) })
}

// firstWaitingTask returns the index of the first task that is neither running nor finished, or -1.
func (f *jobState) firstWaitingTask() int {
	if f.done {
		return -1
	}
	return slices.IndexFunc(f.tasks, func(t taskState) bool { return len(t.running) == 0 && t.successes == 0 })
}

// hasReasonToWait reports whether a job may leave a core of a node idle. It may if it excludes the node, if it runs as
// many tasks as it allows, or if a faster node that may run its tasks is working on its program.
func (c *checker) hasReasonToWait(f *jobState, idle *node) bool {
	if c.placementViolation(f, idle) != "" || f.isAtItsLimit() {
		return true
	}
	runsProgram := func(x *execution) bool { return x.Terms.Name == f.terms.Name }
	return slices.ContainsFunc(c.w.nodes, func(n *node) bool {
		isFaster := n.slowdown < idle.slowdown || f.home.core.SeemsFaster(f.id, n.id, idle.id)
		return isFaster && c.placementViolation(f, n) == "" && slices.ContainsFunc(n.engine.running, runsProgram)
	})
}

// isAtItsLimit reports whether as many attempts are running as the job's MaxRunning allows.
func (f *jobState) isAtItsLimit() bool {
	running := uint32(0)
	for i := range f.tasks {
		running += uint32(len(f.tasks[i].running))
	}
	return f.terms.Where.MaxRunning > 0 && running >= f.terms.Where.MaxRunning
}
