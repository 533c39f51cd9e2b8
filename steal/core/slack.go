package core

import "github.com/filchsched/filch/exec/task"

// This file reuses the cores of blocked runs. A function that waits for children on other nodes leaves its core to the
// engine, which may have no work for it. The driver reports such cores (Slack), and they count as free: local work
// starts on them, and peers are asked for more. Slack is reported after the fact, so a task that starts on it counts as
// busy at once, and more tasks start only if more slack is reported.
//
// Every blocked run keeps a goroutine and its stack, and its replacement may block too. Runs may therefore hold at most
// maxLent extra cores per real core. Children (Terms.Child), the tasks that local runs may be waiting for, are exempt
// from this limit and start before other local jobs. An awaited task can thus always run, and the number of blocked
// runs falls again.

// maxLent limits the extra cores that runs may hold, as a multiple of the machine's cores.
const maxLent = 16

// setSlack records how many of the busy cores are not in use.
func (c *machine) setSlack(cores int) {
	c.slack = task.Count(max(0, cores))
	c.limitSlack()
}

// limitSlack limits the slack to the cores that functions hold. A command never leaves slack: its core would count as
// free twice when the command is frozen or put to sleep.
func (c *machine) limitSlack() { c.slack = min(c.slack, c.functionCores, c.busy()) }

// busy returns how many cores runs hold, including slack.
func (c *machine) busy() task.Amount { return c.stock[ofCores].used }

// inUse returns how many cores runs actually use, excluding slack.
func (c *machine) inUse() task.Amount { return c.busy() - c.slack }

// full reports whether less than a core is free.
func (c *machine) full() bool { return c.inUse() > task.Count(c.cores-1) }

// overlent reports whether so many tasks have started in place of blocked runs that only children may start now.
func (c *machine) overlent() bool { return c.slack > 0 && c.busy() >= task.Count((1+maxLent)*c.cores) }

// free returns how many cores are free for any task, rounded up.
func (c *machine) free() int {
	if c.overlent() {
		return 0
	}
	return max(0, c.stock[ofCores].has-c.inUse()-c.keptOf(ofCores)).Ceil()
}

// startChild starts a child task of a local job, and reports whether it did.
func (c *Core) startChild() bool {
	for _, j := range c.children {
		if j.tenant == nil || !j.queued() {
			continue
		}
		if started, _ := c.startOf(j.tenant); started {
			return true
		}
	}
	return false
}

// startHeldChild starts a child task held for a peer, and reports whether it did.
func (c *Core) startHeldChild() bool {
	for _, u := range c.upOrder {
		for _, h := range u.order {
			if h.terms.Child && h.tenant != nil && h.hasUnstarted() {
				if started, _ := c.startOf(h.tenant); started {
					return true
				}
			}
		}
	}
	return false
}

// childFirst starts a child in place of x if x is other local work, and reports whether it did. Peers' work keeps its
// turn.
func (c *machine) childFirst(x *tenant) bool {
	return x.own && !x.terms.Child && c.board.startChild()
}

// addChildren adds j to c.children if it is a job of child tasks.
func (c *home) addChildren(j *job) {
	if j.terms.Child {
		c.children = append(c.children, j)
	}
}
