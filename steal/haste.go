package steal

import (
	"runtime"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file delays frames that are not urgent. The latency of a call depends more on the number of writes than on their
// size: a datagram, its system call and the wake-up at the receiver cost about ten times as much as a goroutine switch.
// Frames that no peer is waiting for are therefore sent with the next urgent frame, within limits of time and size.

// haste is the urgency of a frame.
type haste uint8

const (
	// whenever marks a frame that only lets the receiver release state. It is sent with the next more urgent frame to
	// that peer, or after lull.
	whenever haste = iota
	// afterRuns marks a request for more work that is made in advance because a run has started. If the run finishes
	// immediately, its report is sent in the same write.
	afterRuns
	// atOnce marks a frame that is sent at the end of the current batch.
	atOnce
)

const (
	// lull is the longest time for which a frame is delayed.
	lull = time.Millisecond
	// lullBytes is the most bytes that are delayed on one channel.
	lullBytes = 8 << 10
	// shortRun is the expected run time below which frames wait for the run to finish.
	shortRun = 20 * time.Microsecond
)

func hasteOf(m core.Message) haste {
	switch m := m.(type) {
	case core.Recorded:
		return whenever
	case core.Offer:
		if m.Cores == 0 && m.Standing {
			return afterRuns
		}
	}
	return atOnce
}

// supersedes reports whether m makes the immediately preceding offer or withdrawal obsolete. A thief has only one offer
// at a time at each peer, and a withdrawal covers that offer and all earlier offers.
//
// This case is common with short runs: a thief asks for more work when a run starts and withdraws the offer when the
// run ends, microseconds later.
func supersedes(m core.Message) bool {
	if o, ok := m.(core.Offer); ok {
		return o.Standing
	}
	return isWithdraw(m)
}

func isWithdraw(m core.Message) bool {
	_, ok := m.(core.Withdraw)
	return ok
}

// mark schedules a flush of the channel for a frame of urgency h.
func (l *loop) mark(c *channel, h haste) {
	if !c.dirty {
		c.dirty, c.haste, c.leaves = true, h, l.now+lull
		l.written = append(l.written, c)
	}
	c.haste = max(c.haste, h)
	if c.haste > whenever || len(c.fresh) > lullBytes {
		c.leaves = l.now
	}
}

// due returns the time at which the channel must be flushed.
func (c *channel) due() time.Duration {
	if c.awaited > 0 {
		return max(c.leaves, c.awaitUntil)
	}
	return c.leaves
}

// flush flushes the channels that are due.
func (l *loop) flush() {
	kept := l.written[:0]
	for _, c := range l.written {
		if c.due() > l.now && !c.over {
			kept = append(kept, c)
		} else {
			c.flush(l)
		}
	}
	clear(l.written[len(kept):])
	l.written = kept
}

// leaving returns when the next flush is due, or before if that is earlier.
func (l *loop) leaving(before time.Duration) time.Duration {
	for _, c := range l.written {
		before = min(before, c.due())
	}
	return before
}

// begun notes that a run is starting, and sets l.quick if it is expected to finish within shortRun.
func (l *loop) begun(r *core.Run) {
	if r.Terms.Kind == task.KindFunc && time.Duration(r.Piece.Len())*l.usual < shortRun {
		l.quick = true
	}
}

// letRun yields the processor once if a short run has just started and no urgent frame is pending, so that the run's
// report can join the pending frames. It reports whether it yielded, in which case the caller postpones the flush.
//
// If the run takes longer than expected, the loop continues on another processor: the process has one more processor
// than it has workers.
func (l *loop) letRun() bool {
	if !l.quick {
		return false
	}
	l.quick = false
	for _, c := range l.written {
		if c.haste == atOnce {
			return false
		}
	}
	runtime.Gosched()
	return true
}
