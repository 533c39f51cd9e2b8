//go:build stepper

package park_test

import (
	"fmt"
	"testing"

	"github.com/filchsched/filch/exec/stepper"
)

// An account mirrors the fields by which a Job detects its end: inbox.queued, inbox.closed, inbox.jobFinished and
// Job.runningUnits.
type account struct {
	mu     stepper.Mutex // inbox.mu
	units  stepper.Int64
	queued int
	closed bool
	over   bool
	ended  int // how often the job was declared to be over
	tasks  []*task
}

func newAccount() *account {
	a := new(account)
	stepper.Name(&a.mu, "inbox.mu")
	stepper.Name(&a.units, "units")
	return a
}

// unitDone mirrors Job.unitDone.
func (a *account) unitDone() {
	if a.units.Add(-1) == 0 {
		a.checkDone()
	}
}

// checkDone mirrors Job.checkDone.
func (a *account) checkDone() {
	a.mu.Lock()
	over := a.closed && a.queued == 0 && a.units.Load() == 0 && !a.over
	if over {
		a.over = true
	}
	a.mu.Unlock()
	if !over {
		return
	}
	if a.ended++; a.ended > 1 {
		stepper.Failf("over: the job was declared to be over twice")
	}
	for _, k := range a.tasks {
		if k.ran == 0 {
			stepper.Failf("over: the job was declared to be over, but %v has not run", k)
		}
	}
}

func (a *account) run(k *task) {
	if k.ran++; k.ran > 1 {
		stepper.Failf("once: %v was run twice", k)
	}
	if a.over {
		stepper.Failf("over: %v was run after the job was declared to be over", k)
	}
}

// take mirrors Job.takeFromInbox.
func (a *account) take() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.queued == 0 {
		return false
	}
	a.queued--
	a.units.Add(1)
	return true
}

// close mirrors Job.Close.
func (a *account) close() {
	a.mu.Lock()
	a.closed = true
	a.mu.Unlock()
	a.checkDone()
}

// TestAJobEndsOnceAndNotTooEarly: a worker takes a task from the inbox that spawns children, thieves steal
// them, and another goroutine closes the job.
func TestAJobEndsOnceAndNotTooEarly(t *testing.T) {
	var sum stepper.Stats
	for _, g := range []struct{ workers, children, thieves, tries int }{
		{1, 1, 1, 2}, {1, 2, 1, 2}, {1, 1, 2, 1}, {2, 0, 0, 0}, {2, 1, 1, 1}, {1, 3, 1, 1},
	} {
		t.Run(fmt.Sprintf("%+v", g), func(t *testing.T) {
			sum.Add(stepper.Check(t, stepper.Options{}, func(s *stepper.Scene) {
				a := newAccount()
				a.queued = g.workers
				stacks := make([]*shelf, g.workers)
				for i := range stacks {
					name := fmt.Sprint("worker", i+1)
					d := new(shelf)
					stepper.Name(&d.state, "%s.deque", name)
					stacks[i] = d
					s.Go(name, func() { a.unit(d, g.children) })
				}
				for i := range g.thieves {
					s.Go(fmt.Sprint("thief", i+1), func() {
						for range g.tries {
							a.stealFrom(stacks[0])
						}
					})
				}
				s.Go("closer", a.close)
				s.Finally(func() {
					if a.ended != 1 || a.units.Load() != 0 {
						stepper.Failf("over: the job was declared to be over %d times, %d units are left", a.ended, a.units.Load())
					}
				})
			}))
		})
	}
	t.Log(sum)
}

// unit mirrors Ctx.runNextItem, Ctx.runUnit and Ctx.endUnit, for a task that spawns
// children and joins none.
func (a *account) unit(d *shelf, children int) {
	if !a.take() {
		return
	}
	for range children {
		k := &task{name: fmt.Sprint("child", len(a.tasks)+1)}
		a.tasks = append(a.tasks, k)
		d.push(k)
	}
	for k := d.take(true); k != nil; k = d.take(true) {
		a.run(k)
	}
	a.unitDone()
}

// stealFrom mirrors Ctx.stealFrom and Ctx.steal.
func (a *account) stealFrom(d *shelf) {
	a.units.Add(1)
	if k := d.take(false); k != nil {
		a.run(k)
	}
	a.unitDone()
}

// States of a record, as in package exec.
const (
	pending int32 = iota
	awaited
	done
)

// A joint mirrors a record that was stolen, with the operations of its owner and of its runner.
type joint struct {
	state  stepper.Int32
	result stepper.Cell[int]
	worker stepper.Cell[int] // Ctx.w of the owner: 0 is none
	wake   stepper.Signal    // Ctx.wake
}

// join mirrors Child.Join and Ctx.awaitChild.
func (r *joint) join() {
	if r.state.Load() != done {
		w := r.worker.Read()
		r.worker.Write(0) // the finishing thread may resume the stack from here on
		if r.state.CompareAndSwap(pending, awaited) {
			r.wake.Receive()
		} else {
			r.worker.Write(w)
		}
	}
	if r.worker.Read() == 0 {
		stepper.Failf("worker: a stack goes on without one")
	}
	if got := r.result.Read(); got != 7 {
		stepper.Failf("result: Join returned %d", got)
	}
	r.state.Store(pending) // Child.joinSlow: the frame is used again
}

// finishChild mirrors Ctx.finishChild, Ctx.makeReady and Ctx.resume.
func (r *joint) finishChild(worker int) {
	r.result.Write(7)
	if r.state.Swap(done) == awaited {
		r.worker.Write(worker)
		r.wake.Send()
	}
}

// TestAJoinGetsItsResultAndAWorker: the owner of a stolen child joins while the child runs elsewhere, or after its end.
func TestAJoinGetsItsResultAndAWorker(t *testing.T) {
	t.Log(stepper.Check(t, stepper.Options{}, func(s *stepper.Scene) {
		r := new(joint)
		stepper.Name(&r.state, "state")
		stepper.Name(&r.result, "result")
		stepper.Name(&r.worker, "worker")
		stepper.Name(&r.wake, "wake")
		r.worker.Write(1)
		s.Go("owner", func() { r.join() })
		s.Go("runner", func() { r.finishChild(2) })
	}))
}
