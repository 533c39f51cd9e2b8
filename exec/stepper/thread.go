package stepper

import (
	"fmt"
	"iter"
	"runtime/debug"
)

// MaxThreads bounds the threads of a program. More would need wider clocks; programs with more than eight
// threads are too large to enumerate anyway.
const MaxThreads = 8

// threadSet is a set of threads by number.
type threadSet uint8

func singleton(id int) threadSet    { return 1 << id }
func (s threadSet) has(id int) bool { return s&singleton(id) != 0 }

// currentThread is the thread that runs now. It is nil while a program is set up,
// after its threads have ended, and outside of explorations. Only one exploration
// runs at a time in a process, and in it one thread at a time.
var currentThread *thread

// A thread is one thread of a program in one run.
type thread struct {
	x      *explorer
	id     int
	name   string
	run    func()
	daemon bool
	done   bool

	next      operation   // the operation that the thread performs next
	deps      vectorClock // the thread's last operation (step), and the steps that it depends on
	syncClock vectorClock // the steps that the thread has synchronised with, including its own
	coroutine *coroutine
}

// step stops before an operation until it is the thread's turn. Afterwards the operation must take effect
// before anything else happens.
func (t *thread) step(o operation) {
	x := t.x
	if x.unwinding {
		return // a deferred call in a thread that is being abandoned
	}
	x.enroll(o.on)
	t.next = o
	if x.running {
		x.nextThread = x.choose()
		if x.nextThread == t {
			return
		}
	}
	t.coroutine.yield(struct{}{})
	if x.unwinding {
		panic(abandoned{})
	}
}

// abandoned is the panic value that unwinds a thread after the early end of its run.
type abandoned struct{}

// main runs the thread to its end.
func (t *thread) main() {
	defer func() {
		t.done = true
		switch p := recover().(type) {
		case nil, abandoned:
		case failurePanic:
			t.x.fail(string(p))
		default:
			t.x.fail(fmt.Sprintf("%s panicked: %v\n%s", t.name, p, debug.Stack()))
		}
	}()
	t.run()
}

// failurePanic is the panic value of Failf.
type failurePanic string

// Failf ends the run as failed. It may be called by threads and by Finally.
func Failf(format string, args ...any) { panic(failurePanic(fmt.Sprintf(format, args...))) }

// A coroutine runs threads of many runs, one after the other: creating one costs more than a short run.
type coroutine struct {
	t      *thread
	resume func() (struct{}, bool)
	yield  func(struct{}) bool
	stop   func()
}

func newCoroutine() *coroutine {
	c := new(coroutine)
	c.resume, c.stop = iter.Pull(func(yield func(struct{}) bool) {
		c.yield = yield
		for more := true; more; more = yield(struct{}{}) {
			c.t.main()
		}
	})
	return c
}

// resume runs t until it finishes or pauses because another thread takes the next step.
func (t *thread) resume() {
	currentThread = t
	t.coroutine.resume()
	currentThread = nil
}
