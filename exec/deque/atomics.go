//go:build !stepper

package deque

import (
	"sync"
	"sync/atomic"
)

// The types of the words that goroutines share. Builds for the interleaving checker (build tag stepper) replace all of
// them.
type (
	atomicInt64          = atomic.Int64
	atomicUint64         = atomic.Uint64
	atomicPointer[T any] = atomic.Pointer[T]
	mutex                = sync.Mutex
	frameModel           struct{}
)

// A model is empty except in builds for the interleaving checker (build tag stepper).
//
//lint:ignore U1000 builds for the stepper use it
type model struct{}

// numPositions is the number of positions in a Deque, which are the values of uint8(Next). The last of them always
// stays closed to the fast path, because a join on an empty deque wraps around to it.
const (
	numPositions = 1 << 8
	lastPosition = numPositions - 2
)

// The following accesses are not atomic, and race with those of the deque's owning goroutine (owner) on purpose. On
// systems where thieves use them, the processor preserves the order among stores and among loads, and barrier provides
// the remaining ordering. On other systems fenced is set, and only the owner uses them.

func (d *Deque) visibleEnd() int64 {
	if d.fenced {
		return d.closedBelow
	}
	return int64(d.Next)
}

func (d *Deque) setNext(n uint64)          { d.Next = n }
func (d *Deque) setOpen(p int64, f *Frame) { d.Open[p] = f }
func (d *Deque) raiseAlarm()               { d.Alarm = 1 }
func (d *Deque) clearAlarm()               { d.Alarm = 0 }
func (d *Deque) exhaustFuel()              { d.Fuel = -1 }
func (d *Deque) barrier()                  { barrier() }
