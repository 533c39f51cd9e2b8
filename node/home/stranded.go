package home

import (
	"context"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// StrandedAfter is how long a call that requires labels waits for a node that has them, once none is left. A program or
// a machine that restarts is back by then. Calls that name their nodes do not wait.
const StrandedAfter = 30 * time.Second

// FailStranded ends the calls that no node may run any more; those whose nodes were advice go on under their other
// terms. able returns why no node may run a call of these terms, or nil. It is called by one goroutine, now and then,
// and when a member is gone.
func (t *Table) FailStranded(now time.Time, able func(core.Terms) error) {
	t.mu.RLock()
	var calls []*Calls
	var ranges []*Range
	for _, r := range t.entries {
		switch r := r.(type) {
		case *Calls:
			calls = append(calls, r)
		case *Range:
			ranges = append(ranges, r)
		}
	}
	t.mu.RUnlock()
	for _, c := range calls {
		c.mu.Lock()
		waits := c.numPending > 0
		c.mu.Unlock()
		switch why := checkStranded(&c.strandedSince, now, &c.terms, waits, able); {
		case why == nil:
		case c.variant.fallback != nil:
			c.moveToFallback()
		default:
			c.failAll(why)
		}
	}
	for _, r := range ranges {
		if why := checkStranded(&r.strandedSince, now, &r.terms, true, able); why != nil {
			r.failAll(why)
		}
	}
}

// checkStranded returns why calls have waited for too long, or nil.
func checkStranded(since *time.Time, now time.Time, terms *core.Terms, waits bool, able func(core.Terms) error) error {
	w := &terms.Where
	if !waits || len(w.On)+len(w.Require)+len(w.Avoid) == 0 || w.Local {
		*since = time.Time{}
		return nil // this node may run them
	}
	why := able(*terms)
	switch {
	case why == nil:
		*since = time.Time{}
	case len(w.On) > 0:
		return why
	case since.IsZero():
		*since = now
	case now.Sub(*since) >= StrandedAfter:
		return why
	}
	return nil
}

// failAll ends the calls that are there.
func (c *Calls) failAll(why error) {
	all := c.removeAll()
	c.table.counts.add(task.KindFunc, task.Failed, uint64(len(all)))
	c.table.flight.Leave(len(all))
	for _, p := range all {
		p.fail(why)
	}
}

// moveToFallback has the calls that are there go on under the terms that hold otherwise.
func (c *Calls) moveToFallback() {
	next, err := c.table.findOrCreateCalls(context.Background(), *c.variant.fallback, callsVariant{live: c.variant.live})
	if err != nil {
		c.failAll(err)
		return
	}
	for _, p := range c.removeAll() {
		next.adopt(p)
	}
}

// removeAll takes out the calls that are there, and has the driver forget them.
func (c *Calls) removeAll() []pendingCall {
	c.mu.Lock()
	first, end := c.firstPage*callsPerPage, c.nextIndex
	var all []pendingCall
	for i := first; i < end; i++ {
		if p := c.remove(i); p.inUse {
			all = append(all, p)
		}
	}
	c.mu.Unlock()
	c.table.notifyLoad()
	_ = c.table.driver.ExtendBy(c.ID, c.announceFunc) // it cancels only what it was told of
	_ = c.table.driver.Tell(core.CancelTasks{Job: c.ID, Span: core.Span{Lo: first, Hi: end}})
	return all
}

// failAll cancels the calls, which then fail for why, or go on by themselves.
func (r *Range) failAll(why error) {
	r.fallback.mu.Lock()
	if r.fallback.strandedErr == nil {
		r.fallback.strandedErr = why
	}
	r.fallback.mu.Unlock()
	_ = r.table.driver.Tell(core.CancelJob{Job: r.ID})
}
