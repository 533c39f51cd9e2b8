//go:build stepper

package deque

import "github.com/filchsched/filch/exec/stepper"

type (
	atomicInt64          = stepper.Int64
	atomicUint64         = stepper.Uint64
	atomicPointer[T any] = stepper.Pointer[T]
	mutex                = stepper.Mutex
)

// Name names the words of the span for traces.
func (s *Span[T]) Name(name string) {
	stepper.Name(&s.word, "%s.word", name)
	stepper.Name(&s.body, "%s.body", name)
	stepper.Name(&s.base, "%s.base", name)
}

// The deque is tiny so that a few spawns fill it: it holds three children, and a fourth must run immediately.
const (
	numPositions = 5
	lastPosition = numPositions - 2
)

// Fenced makes deques that are initialised afterwards lock their mutex for every spawn and join (fenced mode).
var Fenced bool

func membarrierUnavailable() bool { return Fenced }

// A model simulates the fields that the owning goroutine and thieves access without a lock. The owner's stores are not
// atomic, so they wait in a store buffer until Drain or a fence moves them to memory.
type model struct {
	next   stepper.Int64 // Deque.Next, as other threads see it
	open   [numPositions]stepper.Pointer[Frame]
	alarm  stepper.Int32
	buffer *storeBuffer // stores that have not reached memory; nil if every store is visible immediately
}

// A storeBuffer simulates a processor's store buffer: stores that have not reached memory yet, in program order.
type storeBuffer struct {
	pending stepper.Int64
	stores  []func()
}

// frameModel holds the child that currently occupies a frame.
type frameModel struct {
	child stepper.Cell[any]
	kind  int
}

// Child returns the child of a frame that was stolen or popped.
func (f *Frame) Child() any { return f.child.Read() }

// New returns an empty Deque. If buffered, a thread has to run Drain.
func New(name string, buffered bool) *Deque {
	d := new(Deque)
	d.Init(new(Frame))
	stepper.Name(&d.mu, "%s.mu", name)
	stepper.Name(&d.head, "%s.head", name)
	stepper.Name(&d.next, "%s.next", name)
	stepper.Name(&d.alarm, "%s.alarm", name)
	for i := range d.open {
		stepper.Name(&d.open[i], "%s.open%d", name, i)
	}
	d.raiseAlarm()
	for i := range d.open {
		d.open[i].Store(d.sentinel)
	}
	if buffered {
		d.buffer = new(storeBuffer)
		stepper.Name(&d.buffer.pending, "%s.buffer", name)
	}
	return d
}

// Drain moves buffered stores to memory, one at a time. It never returns.
func (d *Deque) Drain() {
	for b := d.buffer; ; b.pending.Add(-1) {
		b.pending.Await(func(n int64) bool { return n > 0 })
		store := b.stores[0]
		b.stores = b.stores[1:]
		store()
	}
}

// store simulates a non-atomic store by the goroutine that owns the deque.
func (d *Deque) store(do func()) {
	if d.buffer == nil {
		do()
		return
	}
	d.buffer.stores = append(d.buffer.stores, do)
	d.buffer.pending.Add(1)
}

// barrier simulates a fence forced on the owning goroutine, by waiting for its store buffer to empty. flush is the
// fence that the owner executes itself before each method that locks.
func (d *Deque) barrier() {
	if d.buffer != nil {
		d.buffer.pending.Await(func(n int64) bool { return n == 0 })
	}
}

func (d *Deque) flush() { d.barrier() }

// Spawn mirrors Fn.Spawn and installFrame. kind stands for the function. It reports whether the owning goroutine has to
// call Attend.
func (d *Deque) Spawn(child any, kind int) (alarmed bool) {
	var f *Frame
	for {
		f = d.open[d.Next].Load()
		if f != d.sentinel && f.kind == kind {
			break
		}
		if f = d.Bound(); f == nil || f.kind != kind {
			f = &Frame{frameModel: frameModel{kind: kind}}
			f.Init()
		}
		d.flush()
		d.Place(f)
	}
	d.Next++
	n := int64(d.Next)
	d.store(func() { f.child.Write(child); d.next.Store(n) })
	return d.alarm.Load() != 0
}

// Last returns the frame of the child that was spawned last.
func (d *Deque) Last() *Frame { return d.frames[d.Next-1] }

// Join mirrors Child.Join.
func (d *Deque) Join(f *Frame) int {
	d.Next--
	n := int64(d.Next)
	d.store(func() { d.next.Store(n) })
	if n >= 0 && d.open[n].Load() == f {
		return Mine
	}
	d.flush()
	return d.Claim(f)
}

func (d *Deque) visibleEnd() int64 {
	if d.fenced {
		return d.closedBelow
	}
	return d.next.Load()
}

func (d *Deque) setNext(n uint64) {
	d.Next = n
	d.next.Store(int64(n))
}

func (d *Deque) setOpen(p int64, f *Frame) { d.open[p].Store(f) }
func (d *Deque) raiseAlarm()               { d.alarm.Store(1) }
func (d *Deque) clearAlarm()               { d.alarm.Store(0) }
func (d *Deque) exhaustFuel()              {}
