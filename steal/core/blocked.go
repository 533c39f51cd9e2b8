package core

import "github.com/filchsched/filch/exec/task"

// This file reuses the cores of blocked runs. A function that waits for children on other nodes leaves its core to the
// engine, which may have no work for it. The driver reports such cores (Slack), and they count as free: local work
// starts on them, and peers are asked for more. Slack is reported after the fact, so a task that starts on it counts as
// busy at once, and more tasks start only if more slack is reported.
//
// Every blocked run keeps a goroutine and its stack, and its replacement may block too. Runs may therefore hold at most
// maxBlockedRunsPerCore extra cores per real core. Children (Terms.Child), the tasks that local runs may be waiting
// for, are exempt from this limit and start before other local jobs. An awaited task can thus always run, and the
// number of blocked runs falls again.

// maxBlockedRunsPerCore limits how many tasks may start in place of functions that are blocked. It bounds the extra
// cores that started tasks hold, as a multiple of the machine's cores. It only protects the node's memory; the driver
// decides how fast blocked functions are replaced.
const maxBlockedRunsPerCore = 1024

// setBlockedCores records how many cores are idle because the functions that hold them are blocked.
func (c *machine) setBlockedCores(cores int) {
	c.blockedCores = task.Count(max(0, cores))
	c.clampBlockedCores()
}

// clampBlockedCores limits the count of idle cores of blocked tasks to the cores that functions hold. A command never
// counts as blocked: its core would count as free twice when the command is frozen or suspended.
func (c *machine) clampBlockedCores() {
	c.blockedCores = min(c.blockedCores, c.functionCores, c.allocatedCores())
}

// allocatedCores returns how many cores the started tasks hold, including the idle cores of blocked functions.
func (c *machine) allocatedCores() task.Amount { return c.resources[resCores].used }

// coresInUse returns how many cores the started tasks actually use, excluding the idle cores of blocked functions.
func (c *machine) coresInUse() task.Amount { return c.allocatedCores() - c.blockedCores }

// hasNoFreeCore reports whether less than a core is free.
func (c *machine) hasNoFreeCore() bool { return c.coresInUse() > task.Count(c.cores-1) }

// tooManyBlockedRuns reports whether so many tasks have started in place of blocked functions that only child tasks,
// for which those functions may be waiting, may start now.
func (c *machine) tooManyBlockedRuns() bool {
	return c.blockedCores > 0 && c.allocatedCores() >= task.Count((1+maxBlockedRunsPerCore)*c.cores)
}

// freeCores returns how many cores are free for any task, rounded up.
func (c *machine) freeCores() int {
	if c.tooManyBlockedRuns() {
		return 0
	}
	return max(0, c.resources[resCores].capacity-c.coresInUse()-c.reservedAmount(resCores)).Ceil()
}

// startChild starts a queued task that a function on this node has spawned (a child), and reports whether it did.
func (c *Core) startChild() bool {
	for _, j := range c.childJobs {
		if j.tenant == nil || !j.hasQueuedTasks() {
			continue
		}
		if started, _ := c.startNextTask(j.tenant); started {
			return true
		}
	}
	return false
}

// startHeldChild starts a task that a function on another node has spawned (a child) and that this node holds under a
// lease. It reports whether it did.
func (c *Core) startHeldChild() bool {
	for _, u := range c.activeUplinks {
		for _, h := range u.jobList {
			if h.terms.Child && h.tenant != nil && h.hasUnstarted() {
				if started, _ := c.startNextTask(h.tenant); started {
					return true
				}
			}
		}
	}
	return false
}

// startChildFirst starts a spawned task (a child) in place of x's next task if x is a local job without such tasks, and
// reports whether it did. Peers' work keeps its turn.
func (c *machine) startChildFirst(x *tenant) bool {
	return x.isLocal && !x.terms.Child && c.provider.startChild()
}

// trackChildJob adds j to c.childJobs if it is a job of tasks that running functions have spawned.
func (c *home) trackChildJob(j *job) {
	if j.terms.Child {
		c.childJobs = append(c.childJobs, j)
	}
}
