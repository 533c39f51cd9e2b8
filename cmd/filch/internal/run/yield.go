package run

import (
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal"
)

// This file stops commands of this run, or ends them, when their home says that another tenant lacks its share (--yield).

// yields returns what may happen to running commands of this run for another tenant. What was printed already cannot be dropped, nor what was read from our own
// standard input be read again, so such commands do not start anew; those that --memsuspend stops have a leash of its own.
func (x *execution) yields() task.Yield {
	switch {
	case x.gates.suspender != nil:
		return task.YieldBeside
	case x.options.print.ungroup || x.options.print.lineBuffer || x.options.stdin != nil:
		return min(x.plan.asks.Yield, task.YieldFreeze)
	}
	return x.plan.asks.Yield
}

// newLeash returns the leash of a command that is about to start; nil: nothing may happen to it.
func (c *client) newLeash() *proc.Leash {
	if c.run.yields() == task.YieldBeside {
		return nil
	}
	return proc.NewLeash(proc.Forever)
}

// Order implements home.Owner. A run that starts nothing more has cancelled its jobs, and its commands come to their end all the same; when
// the run or its home ends, no command is stopped any more.
func (p *post) Order(index uint64, o steal.Order) {
	p.client.mu.Lock()
	defer p.client.mu.Unlock()
	u := p.client.open[index]
	if u == nil || u.post != p {
		return
	}
	lasts := !p.left && !p.client.ended
	switch {
	case o == steal.Halt && u.stop != nil && !p.client.ended:
		u.stop()
	case u.leash == nil || o == steal.Halt:
	case o == steal.Thaw:
		u.leash.Thaw()
	case o == steal.Freeze && lasts:
		u.leash.Freeze()
	case o == steal.TakeBack && lasts && u.runs:
		u.taker = p
		u.leash.TakeBack()
	}
}

// thaw lets all commands go on that the post's home has stopped. The caller has mu.
func (p *post) thaw() {
	for _, u := range p.client.open {
		if u.post == p && u.leash != nil {
			u.leash.Thaw()
		}
	}
}
