package retained

import (
	"sync/atomic"
	"time"
)

// A WorkAtRisk is the work that has gone into results of which the caller's node has no copy.
type WorkAtRisk struct {
	Work time.Duration
	// totalWorkBefore is the node's total (see Add) just before the oldest call that is counted in Work. It is
	// meaningless if Work is 0.
	totalWorkBefore time.Duration
}

// Plus returns the work that losing both of two inputs would repeat.
func (s WorkAtRisk) Plus(o WorkAtRisk) WorkAtRisk {
	switch {
	case s.Work == 0:
		return o
	case o.Work == 0:
		return s
	}
	return WorkAtRisk{s.Work + o.Work, min(s.totalWorkBefore, o.totalWorkBefore)}
}

// Add returns the work that losing a call's result would repeat, given s for its inputs, and adds the call's own work
// to the node's total. Inputs often share earlier calls, so their sum can grow exponentially with the depth of a graph.
// It is therefore limited to the work that all calls have done since the oldest call that s counts.
func (s WorkAtRisk) Add(work time.Duration, total *atomic.Int64) WorkAtRisk {
	now := time.Duration(total.Add(int64(work)))
	s = s.Plus(WorkAtRisk{work, now - work})
	s.Work = min(s.Work, now-s.totalWorkBefore)
	return s
}
