//go:build stepper

package park_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/filchsched/filch/exec/stepper"
)

// atRest checks a crew in which no thread can take a step any more: all workers sleep or run long tasks.
func (e *crew) atRest() {
	busy := 0
	for _, w := range e.workers {
		if w.holds != nil {
			busy++
		}
		if w.searching {
			stepper.Failf("searching: %s counts as a searcher, but it does not search", w.name)
		}
	}
	if idle := e.lot.Idle(); idle+busy != len(e.workers) {
		stepper.Failf("asleep: %d workers sleep and %d are busy, of %d", idle, busy, len(e.workers))
	}
	if n := e.lot.Searching(); n != 0 {
		stepper.Failf("searching: %d searchers are counted, but no worker searches", n)
	}
	if n := e.queue.TurnsOut(); n != busy {
		stepper.Failf("turns: %d turns are out, but %d workers are busy", n, busy)
	}
	for _, k := range e.tasks {
		if k.ran == 0 && e.lot.Idle() > 0 {
			stepper.Failf("stranded: %v of %s waits, but %d workers sleep", k, k.job.name, e.lot.Idle())
		}
	}
	if busy == 0 {
		e.allAsleep()
	}
}

// allAsleep checks the state that is left when all workers sleep.
func (e *crew) allAsleep() {
	if !e.queue.Empty() {
		stepper.Failf("listing: all workers sleep, but a job is still listed")
	}
	for _, j := range e.jobs {
		if j.present.Any() {
			stepper.Failf("listing: all workers sleep, but %s still has places marked", j.name)
		}
	}
}

// A scene sets the threads of a program and their operations.
type scene struct {
	// spawners are workers in the middle of a task, each with the task's operations; see stack.play.
	spawners []string
	// workers are the other workers, each by its next operation: a sleeps; n has nothing and looks for a turn;
	// s searches, and looks once more before it sleeps; t has a turn on the job and looks for a task, u has one
	// on the other job; v is a thief of the job that robs the first spawner once and ends.
	workers string
	// submits lists what a goroutine outside the engine submits: + a task, L a long one, l a long one to the other job.
	submits string
	jobs    int // 2 for a second one
	// stale reports whether the spawners' places are marked already, with nothing there, and the job is listed:
	// the state after a spawn and a join.
	stale     bool
	backwards bool // thieves look at the highest place first
	sample    int  // random runs, instead of all
}

func (g scene) String() string {
	return fmt.Sprintf("spawners %q, workers %q, submits %q, jobs %d, stale %v, backwards %v", g.spawners, g.workers, g.submits, max(1, g.jobs), g.stale, g.backwards)
}

// play executes a task's operations, by letter: + spawns a task, L spawns a long one, - takes the newest back
// and runs it, = runs for good itself. R ends the stack and continues with a new one at the same place, J ends
// the turn and continues with one on the other job, S ends the task, clears the stack's own mark and continues with
// another task. It returns the last stack.
func (c *stack) play(calls string) *stack {
	for _, letter := range calls {
		switch letter {
		case '+', 'L':
			c.spawn(c.e.newTask(c.w.job, letter == 'L'))
		case '-':
			c.runOwnChild()
		case '=':
			c.run(c.e.newTask(c.w.job, true))
		case 'R':
			for c.runOwnChild() {
			}
			c = c.replace()
		case 'S':
			for c.runOwnChild() {
			}
			c.seesWork(c.w.job)
		case 'J':
			for c.runOwnChild() {
			}
			c.changeJob()
		}
	}
	return c
}

// replace mirrors Engine.retireStack, and Engine.newStack when it gives the place to another stack.
func (c *stack) replace() *stack {
	e, w := c.e, c.w
	e.byPlace[c.place].Store(nil)
	n := e.newStack(c.name+"'", c.place, w)
	n.attachToJob(w.job)
	return n
}

// changeJob ends a turn and begins the next one, which the queue has given to the other job.
func (c *stack) changeJob() {
	e, w := c.e, c.w
	other := e.jobs[1]
	if w.job == other {
		other = e.jobs[0]
	}
	e.mu.Lock()
	e.settleTurn(w, true)
	e.begin(w, other)
	e.mu.Unlock()
	c.attachToJob(other)
	c.foundWork() // the next operation of c.play is a task from the inbox
}

func (g scene) program(s *stepper.Scene) {
	e := newCrew(1 + len(g.spawners) + len(g.workers))
	e.backwards = g.backwards
	j := e.newJob("job")
	if g.jobs == 2 {
		e.newJob("other")
	}
	for i, calls := range g.spawners {
		name := fmt.Sprint("spawner", i+1)
		c := e.newStack(name, i+1, e.newWorker(name))
		e.begin(c.w, j)
		c.attachToJob(j)
		if g.stale {
			j.present.Mark(c.place)
			j.fair.SetWant(true)
		}
		e.endSearch(c.w) // its task is the result of the search
		s.Daemon(c.name, func() {
			c.play(calls).serve()
		})
	}
	for i, start := range g.workers {
		name := fmt.Sprint("worker", i+1)
		c := e.newStack(name, 1+len(g.spawners)+i, e.newWorker(name))
		s.Daemon(c.name, c.from(start, j))
	}
	if g.submits != "" {
		s.Go("submitter", func() {
			for _, letter := range g.submits {
				to := j
				if letter == 'l' {
					to = e.jobs[1]
				}
				to.submit(e.newTask(to, letter != '+'))
			}
		})
	}
	s.Finally(e.atRest)
}

// begin gives w a turn on j, whichever job is next.
func (e *crew) begin(w *worker, j *job) {
	w.turn, w.job = e.queue.TakeFor(j.fair), j
	if e.lot.Idle() > 0 {
		e.beginSearch(w)
	}
}

// from returns the function that a worker runs from its start state on.
func (c *stack) from(start rune, j *job) func() {
	e, w := c.e, c.w
	switch start {
	case 'a':
		e.lot.Sleep(w)
		return func() {
			w.wake.Receive()
			e.mu.Lock()
			e.findTurn(w, false)
			e.mu.Unlock()
			c.serve()
		}
	case 's':
		e.beginSearch(w)
		return func() {
			e.mu.Lock()
			e.findTurn(w, true)
			e.mu.Unlock()
			c.serve()
		}
	case 't':
		e.begin(w, j)
	case 'u':
		e.begin(w, e.jobs[1])
	case 'v':
		w.job = j
		e.workers = slices.DeleteFunc(e.workers, func(x *worker) bool { return x == w })
		return func() {
			if k := c.stealFrom(j, 1); k != nil {
				c.run(k)
			}
		}
	}
	return c.serve
}

// play explores scenes.
func play(t *testing.T, scenes []scene) {
	var sum stepper.Stats
	for _, g := range scenes {
		t.Run(g.String(), func(t *testing.T) {
			stats := stepper.Check(t, stepper.Options{Sample: g.sample, Seed: 1}, g.program)
			t.Log(stats)
			sum.Add(stats)
		})
	}
	t.Logf("%d scenes, %v", len(scenes), sum)
}

// TestNoWakeUpIsLost: in every order of producers and searchers, at the end no task waits while a worker
// sleeps. Most tasks never end, so that a worker that comes by later cannot hide a missing wake-up.
func TestNoWakeUpIsLost(t *testing.T) {
	play(t, []scene{
		// One spawner.
		{spawners: []string{"+"}, workers: "n"},
		{spawners: []string{"+-+"}, workers: "a"},
		{spawners: []string{"L="}, workers: "n"},
		{spawners: []string{"LL="}, workers: "nn"},
		{spawners: []string{"LL="}, workers: "aa"},
		{spawners: []string{"LL="}, workers: "aaa"},
		{spawners: []string{"LL="}, workers: "as"},
		{spawners: []string{"LL="}, workers: "at"},
		{spawners: []string{"LL="}, workers: "tt"},
		{spawners: []string{"+"}, workers: "aa"},
		{spawners: []string{"+="}, workers: "aa"},
		{spawners: []string{"+="}, workers: "tt"},
		{spawners: []string{"L-L="}, workers: "aa"},
		// Its place is marked already, so it wakes no worker.
		{spawners: []string{"L="}, workers: "t", stale: true},
		{spawners: []string{"LL="}, workers: "n", stale: true},
		{spawners: []string{"LL="}, workers: "at", stale: true},
		// It clears its own mark, and spawns again.
		{spawners: []string{"+SL="}, workers: "a"},
		{spawners: []string{"+SL="}, workers: "t"},
		{spawners: []string{"+SL="}, workers: "av", sample: 20_000},
		{spawners: []string{"SL="}, workers: "at", stale: true, sample: 20_000},
		// Two spawners.
		{spawners: []string{"L=", "L="}, workers: "aa"},
		{spawners: []string{"L=", "L="}, workers: "aa", backwards: true},
		{spawners: []string{"L=", "L="}, workers: "at", stale: true},
		{spawners: []string{"+=", "L="}, workers: "n"},
		// A goroutine outside the engine submits.
		{submits: "++", workers: "n"},
		{submits: "LL", workers: "nn"},
		{submits: "++", workers: "aa"},
		{submits: "LL", workers: "tt"},
		{submits: "L", spawners: []string{"L="}, workers: "nn"},
		{submits: "L", spawners: []string{"L="}, workers: "aa"},
		{submits: "Ll", workers: "aa", jobs: 2},
		{submits: "Ll", workers: "nn", jobs: 2},
		{submits: "l", spawners: []string{"L="}, workers: "aa", jobs: 2},
		// The largest.
		{spawners: []string{"L="}, workers: "tt", stale: true},
		// Too large to enumerate.
		{spawners: []string{"LL="}, workers: "tv", stale: true, sample: 50_000},
		{spawners: []string{"LL="}, workers: "tt", stale: true, sample: 50_000},
	})
}

// TestStacksChangeJobsAndPlaces: a deque serves one job after another, and a place one stack after another. No
// thief of one job takes a task of another, and a thread that clears a place after the old stack hides no work
// of the new one.
func TestStacksChangeJobsAndPlaces(t *testing.T) {
	play(t, []scene{
		{spawners: []string{"JL="}, workers: "u", stale: true, jobs: 2},
		{spawners: []string{"JL="}, workers: "at", stale: true, jobs: 2},
		{spawners: []string{"JL="}, workers: "au", stale: true, jobs: 2},
		{spawners: []string{"JL="}, workers: "avv", stale: true, jobs: 2},
		{spawners: []string{"JLL="}, workers: "vv", stale: true, jobs: 2},
		{spawners: []string{"+JL="}, workers: "v", stale: true, jobs: 2},
		{spawners: []string{"+JL="}, workers: "t", jobs: 2},
		{spawners: []string{"+JL="}, workers: "u", jobs: 2},
		{spawners: []string{"JJL="}, workers: "t", stale: true, jobs: 2},
		{spawners: []string{"JJL="}, workers: "u", stale: true, jobs: 2},
		{spawners: []string{"JJL="}, workers: "vv", stale: true, jobs: 2},
		{spawners: []string{"RL="}, workers: "t", stale: true},
		{spawners: []string{"RL="}, workers: "n", stale: true},
		{spawners: []string{"RL="}, workers: "at", stale: true},
	})
}
