package stepper

import "fmt"

// integer has the methods of the integer types of sync/atomic, and Await.
type integer[T ~int32 | ~int64 | ~uint32 | ~uint64] struct{ variable }

// Integers with the methods of those in sync/atomic. Their zero values are 0.
type (
	// Int32 stands for atomic.Int32.
	Int32 struct{ integer[int32] }
	// Int64 stands for atomic.Int64.
	Int64 struct{ integer[int64] }
	// Uint32 stands for atomic.Uint32.
	Uint32 struct{ integer[uint32] }
	// Uint64 stands for atomic.Uint64.
	Uint64 struct{ integer[uint64] }
)

// Load returns the value.
func (x *integer[T]) Load() T {
	t := x.beginOp(opLoad)
	t.acquire(&x.variable)
	v := T(x.value)
	if t.tracing() {
		t.traceOp(&x.variable, "Load() = %v", v)
	}
	return v
}

// Await blocks until the value satisfies until, and returns it. It stands for a loop that loads the value repeatedly.
func (x *integer[T]) Await(until func(T) bool) T {
	if t := currentThread; t != nil {
		t.step(operation{kind: opAwait, on: &x.variable, until: func(v uint64) bool { return until(T(v)) }})
		t.acquire(&x.variable)
		if t.tracing() {
			t.traceOp(&x.variable, "Await() = %v", T(x.value))
		}
	} else if !until(T(x.value)) {
		panic(fmt.Sprintf("stepper: %s would wait forever outside of a thread", x.name))
	}
	return T(x.value)
}

// Store sets the value.
func (x *integer[T]) Store(v T) {
	t := x.beginOp(opStore)
	x.value = uint64(v)
	t.release(&x.variable)
	if t.tracing() {
		t.traceOp(&x.variable, "Store(%v)", v)
	}
}

// modify replaces the value by the result of f.
func (x *integer[T]) modify(t *thread, f func(T) T) (old, new T) {
	old = T(x.value)
	new = f(old)
	x.value = uint64(new)
	t.acquire(&x.variable)
	t.release(&x.variable)
	return old, new
}

// Swap sets the value and returns the old one.
func (x *integer[T]) Swap(v T) (old T) {
	t := x.beginOp(opUpdate)
	old, _ = x.modify(t, func(T) T { return v })
	if t.tracing() {
		t.traceOp(&x.variable, "Swap(%v) = %v", v, old)
	}
	return old
}

// Add adds delta and returns the new value.
func (x *integer[T]) Add(delta T) (new T) {
	t := x.beginOp(opUpdate)
	_, new = x.modify(t, func(v T) T { return v + delta })
	if t.tracing() {
		t.traceOp(&x.variable, "Add(%v) = %v", delta, new)
	}
	return new
}

// And clears the bits that are not in mask and returns the old value.
func (x *integer[T]) And(mask T) (old T) {
	t := x.beginOp(opUpdate)
	old, _ = x.modify(t, func(v T) T { return v & mask })
	if t.tracing() {
		t.traceOp(&x.variable, "And(%#x) = %#x", mask, old)
	}
	return old
}

// Or sets the bits of mask and returns the old value.
func (x *integer[T]) Or(mask T) (old T) {
	t := x.beginOp(opUpdate)
	old, _ = x.modify(t, func(v T) T { return v | mask })
	if t.tracing() {
		t.traceOp(&x.variable, "Or(%#x) = %#x", mask, old)
	}
	return old
}

// CompareAndSwap sets the value to new if it is old.
func (x *integer[T]) CompareAndSwap(old, new T) (swapped bool) {
	t := x.beginOp(opUpdate)
	t.acquire(&x.variable)
	if swapped = T(x.value) == old; swapped {
		x.value = uint64(new)
		t.release(&x.variable)
	}
	if t.tracing() {
		t.traceOp(&x.variable, "CompareAndSwap(%v, %v) = %v", old, new, swapped)
	}
	return swapped
}

// Pointer stands for atomic.Pointer. Its zero value is nil.
type Pointer[T any] struct {
	variable
	p *T
}

// Load returns the value.
func (x *Pointer[T]) Load() *T {
	t := x.beginOp(opLoad)
	t.acquire(&x.variable)
	if t.tracing() {
		t.traceOp(&x.variable, "Load() = %s", t.x.formatPointer(x.p))
	}
	return x.p
}

// Store sets the value.
func (x *Pointer[T]) Store(p *T) {
	t := x.beginOp(opStore)
	x.p = p
	t.release(&x.variable)
	if t.tracing() {
		t.traceOp(&x.variable, "Store(%s)", t.x.formatPointer(p))
	}
}

// Swap sets the value and returns the old one.
func (x *Pointer[T]) Swap(p *T) (old *T) {
	t := x.beginOp(opUpdate)
	old, x.p = x.p, p
	t.acquire(&x.variable)
	t.release(&x.variable)
	if t.tracing() {
		t.traceOp(&x.variable, "Swap(%s) = %s", t.x.formatPointer(p), t.x.formatPointer(old))
	}
	return old
}

// CompareAndSwap sets the value to new if it is old.
func (x *Pointer[T]) CompareAndSwap(old, new *T) (swapped bool) {
	t := x.beginOp(opUpdate)
	t.acquire(&x.variable)
	if swapped = x.p == old; swapped {
		x.p = new
		t.release(&x.variable)
	}
	if t.tracing() {
		t.traceOp(&x.variable, "CompareAndSwap(%s, %s) = %v", t.x.formatPointer(old), t.x.formatPointer(new), swapped)
	}
	return swapped
}

// Mixed is a pointer with both atomic and plain accesses, like a variable that is read with atomic.LoadPointer and
// written by assignment. Plain accesses are not steps, and the run fails if they race.
type Mixed[T any] struct {
	variable
	raceDetector
	p *T
}

// Load returns the value, atomically.
func (x *Mixed[T]) Load() *T {
	t := x.beginOp(opLoad)
	x.atomicRead(t, &x.variable)
	t.acquire(&x.variable)
	if t.tracing() {
		t.traceOp(&x.variable, "Load() = %s", t.x.formatPointer(x.p))
	}
	return x.p
}

// Store sets the value, atomically.
func (x *Mixed[T]) Store(p *T) {
	t := x.beginOp(opStore)
	x.atomicWrite(t, &x.variable)
	x.p = p
	t.release(&x.variable)
	if t.tracing() {
		t.traceOp(&x.variable, "Store(%s)", t.x.formatPointer(p))
	}
}

// Read returns the value by a plain access.
func (x *Mixed[T]) Read() *T {
	if t := currentThread; t != nil {
		x.plainRead(t, &x.variable)
		if t.tracing() {
			t.traceOp(&x.variable, "read %s", t.x.formatPointer(x.p))
		}
	}
	return x.p
}

// Write sets the value by a plain access.
func (x *Mixed[T]) Write(p *T) {
	if t := currentThread; t != nil {
		x.plainWrite(t, &x.variable)
		if t.tracing() {
			t.traceOp(&x.variable, "write %s", t.x.formatPointer(p))
		}
	}
	x.p = p
}

// Cell is plain memory, protected only by the ordering of other operations. Accesses are not steps, and the run fails
// if they race.
type Cell[T any] struct {
	variable
	raceDetector
	v T
}

// Read returns the value.
func (x *Cell[T]) Read() T {
	if t := currentThread; t != nil {
		x.plainRead(t, &x.variable)
		if t.tracing() {
			t.traceOp(&x.variable, "read %v", x.v)
		}
	}
	return x.v
}

// Write sets the value.
func (x *Cell[T]) Write(v T) {
	if t := currentThread; t != nil {
		x.plainWrite(t, &x.variable)
		if t.tracing() {
			t.traceOp(&x.variable, "write %v", v)
		}
	}
	x.v = v
}

// Peek returns the value without counting as an access. It is meant for a test's assertions.
func (x *Cell[T]) Peek() T { return x.v }

// Mutex stands for sync.Mutex.
type Mutex struct{ variable }

// Lock blocks until the mutex is free and takes it.
func (m *Mutex) Lock() {
	t := m.beginOp(opLock)
	if t == nil && m.value != 0 {
		panic("stepper: a locked mutex is locked outside of a thread")
	}
	m.value = 1
	t.acquire(&m.variable)
	if t.tracing() {
		t.traceOp(&m.variable, "Lock()")
	}
}

// Unlock frees the mutex. It is a failure to unlock a free one.
func (m *Mutex) Unlock() {
	t := m.beginOp(opUnlock)
	if m.value == 0 && (t == nil || !t.x.unwinding) {
		Failf("%s is unlocked, but was not locked", m.name)
	}
	m.value = 0
	t.release(&m.variable)
	if t.tracing() {
		t.traceOp(&m.variable, "Unlock()")
	}
}

// Signal stands for a chan struct{} of capacity 1, by which one thread wakes
// another.
type Signal struct{ variable }

// Send sets the signal. It blocks while the signal is set already.
func (s *Signal) Send() {
	t := s.beginOp(opSend)
	if t == nil && s.value != 0 {
		panic("stepper: a signal that is set is set outside of a thread")
	}
	s.value = 1
	t.acquire(&s.variable)
	t.release(&s.variable)
	if t.tracing() {
		t.traceOp(&s.variable, "Send()")
	}
}

// Receive blocks until the signal is set and takes it.
func (s *Signal) Receive() {
	t := s.beginOp(opReceive)
	if t == nil && s.value == 0 {
		panic("stepper: a signal that is not set is received outside of a thread")
	}
	s.value = 0
	t.acquire(&s.variable)
	t.release(&s.variable)
	if t.tracing() {
		t.traceOp(&s.variable, "Receive()")
	}
}

// An Order makes the order of calls matter to the search even where no variable reveals it. A thread calls
// Enter when a call begins and Leave when it ends; runs in which one call ends before another begins then
// differ from runs in which the calls overlap. It adds interleavings. Tests of linearizability need it, because
// a client could observe the order by other means.
type Order struct{ variable }

// Enter records the start of a call, and returns a logical time that increases with each Enter and Leave.
func (o *Order) Enter() (time int) { return o.tick(opEnter, "Enter() at %d") }

// Leave records the end of a call, and returns its time.
func (o *Order) Leave() (time int) { return o.tick(opLeave, "Leave() at %d") }

func (o *Order) tick(k opKind, format string) int {
	t := o.beginOp(k)
	o.value++
	if t.tracing() {
		t.traceOp(&o.variable, format, o.value)
	}
	return int(o.value)
}
