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
	most  int64
	n     atomic.Int64
	room  chan struct{}   // holds a token when a waiting caller may look again
	ended <-chan struct{} // closed with the table
}

// NewFlight returns a Flight for some of the table's calls. They count for the table, too.
func (t *Table) NewFlight(most int) *Flight {
	return &Flight{most: int64(most), room: make(chan struct{}, 1), ended: t.life.Done()}
}

// Enter counts a call in, and waits for room; or returns ErrFull if it is not to wait.
func (f *Flight) Enter(ctx context.Context, wait bool) error {
	for f.n.Add(1) > f.most {
		f.n.Add(-1)
		if f.n.Load() < f.most {
			continue // a caller left in between, and may not have seen this one
		}
		if !wait {
			return ErrFull
		}
		select {
		case <-f.room:
		case <-f.ended:
			return ErrEnded
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	// One token wakes one; the caller that got in passes it on if there is room for another.
	if f.n.Load() < f.most {
		f.wake()
	}
	return nil
}

// Leave counts n calls out.
func (f *Flight) Leave(n int) {
	if n == 0 {
		return
	}
	f.n.Add(int64(-n))
	f.wake()
}

func (f *Flight) wake() {
	select {
	case f.room <- struct{}{}:
	default:
	}
}
