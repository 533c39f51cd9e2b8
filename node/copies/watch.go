package copies

import (
	"context"
	"time"
)

// This file tells the home of a log what it may do with the job, whenever that changes.

// Hooks are called by Log.Watch, one at a time.
type Hooks struct {
	Running bool              // the home runs the job already
	Ready   func()            // once: all records of the log may be told
	Run     func(bool)        // whether the home may run the job from now on, or has to end its commands; first true
	Moved   func(next string) // at the end: the job goes on as another one
	// Lost: the home has lost records, or a take has ended the log without a successor. The home has to take its own job as another node would. It is called until that is done.
	Lost func(context.Context) error
}

// regain has a home that has lost its job, or records of it, try to take it. It returns when to try again. said is the last error.
func (l *Log) regain(lost func(context.Context) error, said *string) time.Duration {
	if err := lost(l.c.ctx); err != nil && err.Error() != *said {
		*said = err.Error()
		l.c.Log.Warn("a job waits for nodes that have what this node has lost of it", "job", l.f.head.Job, "err", err)
	}
	return l.c.Clock() + regainPause
}

// Watch follows what the home may do, until the log is over or the node ends.
func (l *Log) Watch(h Hooks) {
	there, running, retry, said := false, h.Running, time.Duration(0), ""
	for {
		l.mu.Lock()
		next, ended := l.state.Ended()
		ready, may, changed, over := l.ready(), l.may(), l.changed, l.over
		again := l.begins // when the answer may be another one without news
		if may {
			again = l.state.Until() - endEarly
		}
		if l.resting && there {
			may = running
		}
		if ended && retry == 0 && !l.state.Damaged() {
			retry = l.c.Clock() + takerPatience
		}
		lost := (ended || l.state.Damaged()) && l.begins != undecided
		if lost {
			again = retry
		}
		l.mu.Unlock()
		if next = l.successor(next); next != "" {
			if running {
				h.Run(false)
			}
			l.Close()
			h.Moved(next)
			return
		}
		if over {
			return
		}
		if ready && !there {
			there = true
			h.Ready()
		}
		if may != running {
			running = may
			h.Run(may)
		}
		if lost && l.c.Clock() >= retry {
			retry = l.regain(h.Lost, &said)
			continue
		}
		var later <-chan time.Time
		if may || again > l.c.Clock() {
			later = time.After(max(again-l.c.Clock(), time.Millisecond))
		}
		select {
		case <-later:
		case <-changed:
		case <-l.c.ctx.Done():
			return
		}
	}
}

// successor returns the job that goes on with this one, and writes it down when a member has said so.
func (l *Log) successor(said string) string {
	l.f.mu.Lock()
	defer l.f.mu.Unlock()
	if said != "" && !l.f.copy.Decided {
		if err := l.f.set(l.f.copy.Decide(said)); err != nil {
			l.c.Log.Warn("a job goes on elsewhere, which cannot be written down", "job", l.f.head.Job, "as", said, "err", err)
			return said
		}
	}
	if l.f.copy.Decided {
		return l.f.copy.Next
	}
	return ""
}
