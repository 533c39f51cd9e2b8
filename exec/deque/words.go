//go:build !stepper

package deque

import (
	"sync"
	"sync/atomic"
)

// The types of the words that goroutines share. Builds for the stepper replace all of them.
type (
	index          = atomic.Int64
	word           = atomic.Uint64
	pointer[T any] = atomic.Pointer[T]
	mutex          = sync.Mutex
	frameModel     struct{}
)

// A model is empty except in builds for the stepper.
//
//lint:ignore U1000 builds for the stepper use it
type model struct{}

// positions is the number of values of uint8(Next). The last of them always stays closed, because a join on an empty
// deque wraps around to it.
const (
	positions    = 1 << 8
	lastPosition = positions - 2
)

// The following accesses are not atomic, and race with the owner's on purpose. On systems where thieves use them, the
// processor preserves the order among stores and among loads, and barrier provides the remaining ordering. On other
// systems fenced is set, and only the owner uses them.

func (d *Deque) end() int64 {
	if d.fenced {
		return d.shut
	}
	return int64(d.Next)
}

func (d *Deque) setNext(n uint64)          { d.Next = n }
func (d *Deque) setOpen(p int64, f *Frame) { d.Open[p] = f }
func (d *Deque) raise()                    { d.Alarm = 1 }
func (d *Deque) calm()                     { d.Alarm = 0 }
func (d *Deque) drain()                    { d.Fuel = -1 }
func (d *Deque) barrier()                  { barrier() }
