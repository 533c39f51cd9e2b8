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

// An urgency says how soon a frame must be written to its peer.
type urgency uint8

const (
	// sendWithinFlushDelay marks a frame that only lets the receiver release state. It is sent with the next more urgent
	// frame to that peer, or after maxFlushDelay.
	sendWithinFlushDelay urgency = iota
	// sendAfterShortRuns marks a request for more work that is made in advance because a piece has started. If the
	// piece finishes immediately, its report is sent in the same write.
	sendAfterShortRuns
	// sendImmediately marks a frame that is sent at the end of the current batch.
	sendImmediately
)

const (
	// maxFlushDelay is the longest time for which a frame that is not urgent is delayed.
	maxFlushDelay = time.Millisecond
	// maxUnflushedBytes is the most bytes of frames that are delayed on one channel.
	maxUnflushedBytes = 8 << 10
	// shortRunThreshold is the expected run time of a piece below which outgoing frames wait for it to finish, so that
	// they share a write with its report.
	shortRunThreshold = 20 * time.Microsecond
)

func urgencyOf(m core.Message) urgency {
	switch m := m.(type) {
	case core.Recorded:
		return sendWithinFlushDelay
	case core.Offer:
		if m.Cores == 0 && m.Standing {
			return sendAfterShortRuns
		}
	}
	return sendImmediately
}

// supersedesOffer reports whether m makes the immediately preceding offer or withdrawal obsolete. A thief has only one
// offer at a time at each peer, and a withdrawal covers that offer and all earlier offers.
//
// This case is common with short tasks: a thief asks for more work when a task starts and withdraws the offer when the
// task ends, microseconds later.
func supersedesOffer(m core.Message) bool {
	if o, ok := m.(core.Offer); ok {
		return o.Standing
	}
	return isWithdraw(m)
}

func isWithdraw(m core.Message) bool {
	_, ok := m.(core.Withdraw)
	return ok
}

// scheduleFlush schedules a flush of the channel for a frame of urgency h.
func (l *loop) scheduleFlush(c *controlChannel, h urgency) {
	if !c.needsFlush {
		c.needsFlush, c.urgency, c.flushAt = true, h, l.now+maxFlushDelay
		l.unflushedChannels = append(l.unflushedChannels, c)
	}
	c.urgency = max(c.urgency, h)
	if c.urgency > sendWithinFlushDelay || len(c.unflushedFrames) > maxUnflushedBytes {
		c.flushAt = l.now
	}
}

// flushDeadline returns the time at which the channel must be flushed.
func (c *controlChannel) flushDeadline() time.Duration {
	if c.grantsAwaitingBodies > 0 {
		return max(c.flushAt, c.bodiesDeadline)
	}
	return c.flushAt
}

// flushDueChannels flushes the channels that are due.
func (l *loop) flushDueChannels() {
	kept := l.unflushedChannels[:0]
	for _, c := range l.unflushedChannels {
		if c.flushDeadline() > l.now && !c.abandoned {
			kept = append(kept, c)
		} else {
			c.flush(l)
		}
	}
	clear(l.unflushedChannels[len(kept):])
	l.unflushedChannels = kept
}

// nextFlushTime returns when the next flush is due, or before if that is earlier.
func (l *loop) nextFlushTime(before time.Duration) time.Duration {
	for _, c := range l.unflushedChannels {
		before = min(before, c.flushDeadline())
	}
	return before
}

// noteIfShortRun notes that a piece is starting, and sets l.shortRunStarted if it is expected to finish within
// shortRunThreshold.
func (l *loop) noteIfShortRun(r *core.Run) {
	if r.Terms.Kind == task.KindFunc && time.Duration(r.Piece.Len())*l.lastTaskDuration < shortRunThreshold {
		l.shortRunStarted = true
	}
}

// yieldToShortRun yields the processor once if a very short piece has just started and no urgent frame is pending, so
// that its report can join the pending frames. It reports whether it yielded, in which case the caller postpones the
// flush.
//
// If the piece takes longer than expected, the loop continues on another processor: the process has one more processor
// than it has workers.
func (l *loop) yieldToShortRun() bool {
	if !l.shortRunStarted {
		return false
	}
	l.shortRunStarted = false
	for _, c := range l.unflushedChannels {
		if c.urgency == sendImmediately {
			return false
		}
	}
	runtime.Gosched()
	return true
}
