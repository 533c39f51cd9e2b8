package home

import (
	"context"
	"errors"
	"sync/atomic"
)

// ErrFull says that there is no room for a call that does not wait.
var ErrFull = errors.New("too many calls are in flight")

// A Flight counts calls that have not returned, and has more than most of them wait. Make it with Table.NewFlight. Its methods may be called concurrently.
type Flight struct {
	limit     int64
	inFlight  atomic.Int64
	slotFreed chan struct{}   // holds a token when a waiting caller may look again
	tableDone <-chan struct{} // closed with the table
}

// NewFlight returns a Flight for some of the table's calls. They count for the table, too.
func (t *Table) NewFlight(most int) *Flight {
	return &Flight{limit: int64(most), slotFreed: make(chan struct{}, 1), tableDone: t.life.Done()}
}

// Enter counts a call in, and waits for room; or returns ErrFull if it is not to wait.
func (f *Flight) Enter(ctx context.Context, wait bool) error {
	for f.inFlight.Add(1) > f.limit {
		f.inFlight.Add(-1)
		if f.inFlight.Load() < f.limit {
			continue // a caller left in between, and may not have seen this one
		}
		if !wait {
			return ErrFull
		}
		select {
		case <-f.slotFreed:
		case <-f.tableDone:
			return ErrEnded
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	// One token wakes one; the caller that got in passes it on if there is room for another.
	if f.inFlight.Load() < f.limit {
		f.wake()
	}
	return nil
}

// Leave counts n calls out.
func (f *Flight) Leave(n int) {
	if n == 0 {
		return
	}
	f.inFlight.Add(int64(-n))
	f.wake()
}

func (f *Flight) wake() {
	select {
	case f.slotFreed <- struct{}{}:
	default:
	}
}
