package run

import (
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal"
)

// This file stops commands of this run, or ends them, when their home says that another tenant lacks its share (--yield).

// yieldPolicy returns what may happen to running commands of this run for another tenant. What was printed already cannot be dropped, nor what was read from our own
// standard input be read again, so such commands do not start anew; those that --memsuspend stops have a leash of its own.
func (x *execution) yieldPolicy() task.Yield {
	switch {
	case x.gates.suspender != nil:
		return task.YieldBeside
	case x.options.print.ungroup || x.options.print.lineBuffer || x.options.stdin != nil:
		return min(x.plan.terms.Yield, task.YieldFreeze)
	}
	return x.plan.terms.Yield
}

// newLeash returns the leash of a command that is about to start; nil: nothing may happen to it.
func (c *client) newLeash() *proc.Leash {
	if c.run.yieldPolicy() == task.YieldBeside {
		return nil
	}
	return proc.NewLeash(proc.Forever)
}

// Order implements home.Owner. A run that starts nothing more has cancelled its jobs, and its commands come to their end all the same; when
// the run or its home ends, no command is stopped any more.
func (h *homeSession) Order(index uint64, o steal.Order) {
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	u := h.client.unfinished[index]
	if u == nil || u.session != h {
		return
	}
	lasts := !h.homeStopped && !h.client.startsStopped
	switch {
	case o == steal.Halt && u.cancel != nil && !h.client.startsStopped:
		u.cancel()
	case u.leash == nil || o == steal.Halt:
	case o == steal.Thaw:
		u.leash.Thaw()
	case o == steal.Freeze && lasts:
		u.leash.Freeze()
	case o == steal.TakeBack && lasts && u.isRunning:
		u.preemptedBy = h
		u.leash.TakeBack()
	}
}

// thawAll lets all commands go on that the post's home has stopped. The caller has mu.
func (h *homeSession) thawAll() {
	for _, u := range h.client.unfinished {
		if u.session == h && u.leash != nil {
			u.leash.Thaw()
		}
	}
}
