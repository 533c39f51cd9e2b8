package stepper

import "fmt"

// An opKind is the effect of an operation on its variable.
type opKind uint8

const (
	opLoad    opKind = iota // reads the variable
	opAwait                 // reads the variable once its value satisfies a condition
	opEnter                 // records the start of a call (Order.Enter)
	opLeave                 // records the end of a call (Order.Leave)
	opStore                 // writes the variable without reading it
	opUpdate                // reads the variable, and may write it
	opLock                  // waits until the mutex is free, and takes it
	opUnlock                // frees the mutex
	opSend                  // waits until the signal is not set, and sets it
	opReceive               // waits until the signal is set, and clears it
)

// conflicts reports whether two operations on one variable do not commute.
func conflicts(a, b opKind) bool {
	switch {
	case a <= opAwait && b <= opAwait:
		return false
	case a == opEnter && b == opEnter, a == opLeave && b == opLeave:
		return false
	}
	return true
}

// exclusive reports whether an operation conflicts with every other one on the
// same variable, so that all earlier ones are ordered before all later ones.
func (k opKind) exclusive() bool { return k >= opStore }

// An operation is the next step of a thread.
type operation struct {
	kind  opKind
	on    *variable
	until func(value uint64) bool // the condition that an opAwait waits for
}

// isEnabled reports whether the operation can proceed without waiting if the variable has this value.
func (o *operation) isEnabled(value uint64) bool {
	switch o.kind {
	case opLock, opSend:
		return value == 0
	case opReceive:
		return value != 0
	case opAwait:
		return o.until(value)
	}
	return true
}

// conflictsWith reports whether two operations do not commute.
func (o *operation) conflictsWith(p *operation) bool {
	return o.on == p.on && conflicts(o.kind, p.kind)
}

// variable is the common part of all types that threads synchronise with. It belongs to the run in which it was
// used first.
type variable struct {
	value     uint64 // the current value of an integer, mutex or signal; unused for pointers
	name      string
	runID     uint64      // number of the execution (run) in which the other fields are valid
	lastStep  int         // number of the last operation on the variable, counted from 1; 0 if none
	syncClock vectorClock // the steps that happen before any read of the value
}

// A Variable is any type of this package that threads synchronise with.
type Variable interface{ self() *variable }

func (v *variable) self() *variable { return v }

// Name names a variable for traces.
func Name(v Variable, format string, args ...any) {
	v.self().name = fmt.Sprintf(format, args...)
}

// beginOp is called by each operation before it takes effect. It returns the thread that performs the step, or
// nil while the program is being set up or after the run; then the operation simply happens.
func (v *variable) beginOp(k opKind) *thread {
	t := currentThread
	if t != nil {
		t.step(operation{kind: k, on: v})
	}
	return t
}

// acquire orders t after the thread that wrote the value.
func (t *thread) acquire(v *variable) {
	if t != nil {
		t.syncClock.join(&v.syncClock)
	}
}

// release orders t before the threads that read the value that t has written.
func (t *thread) release(v *variable) {
	if t != nil {
		v.syncClock = t.syncClock
	}
}

// A vectorClock holds, for each thread, the number of its steps that happen before.
type vectorClock [MaxThreads]uint16

func (c *vectorClock) join(d *vectorClock) {
	for i, n := range d {
		c[i] = max(c[i], n)
	}
}

// raceDetector detects data races on a piece of memory. For each thread it records the last access of each kind, as the
// number of the thread's next step at that time, or 0 for never. The access happens before all steps of any thread that
// has synchronised with that step or a later one. Accesses during the program's setup happen before everything.
type raceDetector struct {
	plainReads, plainWrites   vectorClock
	atomicReads, atomicWrites vectorClock
}

func (h *raceDetector) plainRead(t *thread, v *variable) {
	t.mustFollow(&h.plainWrites, "read", "a write", v)
	t.mustFollow(&h.atomicWrites, "read", "an atomic write", v)
	h.plainReads[t.id] = t.syncClock[t.id] + 1
}

func (h *raceDetector) plainWrite(t *thread, v *variable) {
	t.mustFollow(&h.plainReads, "write", "a read", v)
	t.mustFollow(&h.plainWrites, "write", "a write", v)
	t.mustFollow(&h.atomicReads, "write", "an atomic read", v)
	t.mustFollow(&h.atomicWrites, "write", "an atomic write", v)
	h.plainWrites[t.id] = t.syncClock[t.id] + 1
}

// Atomic accesses are steps themselves: they are ordered before the threads that have synchronised with that very step.

func (h *raceDetector) atomicRead(t *thread, v *variable) {
	if t != nil {
		t.mustFollow(&h.plainWrites, "atomic read", "a write", v)
		h.atomicReads[t.id] = t.syncClock[t.id]
	}
}

func (h *raceDetector) atomicWrite(t *thread, v *variable) {
	if t != nil {
		t.mustFollow(&h.plainReads, "atomic write", "a read", v)
		t.mustFollow(&h.plainWrites, "atomic write", "a write", v)
		h.atomicWrites[t.id] = t.syncClock[t.id]
	}
}

// mustFollow fails the run unless t is ordered after the accesses.
func (t *thread) mustFollow(accesses *vectorClock, mine, other string, v *variable) {
	for id, at := range accesses {
		if at > t.syncClock[id] && id != t.id && !t.x.unwinding {
			t.traceOp(v, "%s", mine)
			Failf("data race on %s: the %s by %s is not ordered after %s by %s",
				t.x.nameOf(v), mine, t.name, other, t.x.threads[id].name)
		}
	}
}
