package stepper

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
)

// search is the tree of choices: the path from its root to the current run, with the alternatives that are left to try.
type search struct {
	path         []choicePoint
	depth        int // number of choices in path that the current execution has made
	firstNewStep int // index of the first step that differs from the previous run
	rng          *rand.Rand
	schedule     []int // the thread for each step, if Options.Schedule replays one execution
}

// A choicePoint is a node of the search tree: a state of the program, and the step chosen in that state.
type choicePoint struct {
	// These fields describe the choice of a thread.
	enabled   threadSet // threads that could take a step
	asleep    threadSet // threads that need not be tried, because an earlier execution covers them
	backtrack threadSet // threads that must be tried
	tried     threadSet // threads that have been tried before the current one
	chosen    int

	// These fields describe the operation (step) that the chosen thread performs.
	kind        opKind
	on          *variable
	valueBefore uint64      // the variable's value before the operation
	prevStep    int         // number of the previous step on this variable, counted from 1
	deps        vectorClock // this step and the steps that it depends on
}

// initSearch prepares the search.
func (x *explorer) initSearch() (err error) {
	o := &x.options
	if o.Sample > 0 {
		x.rng = rand.New(rand.NewPCG(o.Seed, 0))
	}
	if o.Schedule != "" {
		x.schedule, err = parseSchedule(o.Schedule)
		x.tracing = true
	}
	return err
}

// prepareNextRun prepares the next run and reports whether there is one.
func (x *explorer) prepareNextRun() bool {
	switch {
	case x.schedule != nil:
		return false
	case x.rng != nil:
		x.path = x.path[:0]
		return x.stats.Runs < int64(x.options.Sample)
	}
	for i := len(x.path) - 1; i >= 0; i-- {
		p := &x.path[i]
		p.tried |= singleton(p.chosen)
		if left := p.backtrack &^ p.tried &^ p.asleep; left != 0 {
			p.chosen = bits.TrailingZeros8(uint8(left))
			x.path = x.path[:i+1]
			x.firstNewStep = i
			return true
		}
	}
	return false
}

// choose returns the thread that takes the next step, and records it. It returns nil when the run is over.
func (x *explorer) choose() *thread {
	if x.failure != "" {
		x.completed = true
		return nil
	}
	able := x.enabledThreads()
	switch {
	case able == 0:
		x.atEnd()
		return nil
	case x.depth == x.options.MaxSteps:
		x.completed = true
		x.fail(fmt.Sprintf("livelock: the run has not ended after %d steps", x.depth))
		return nil
	case x.depth == len(x.path):
		if !x.extendPath(able) {
			return nil
		}
	}
	p := &x.path[x.depth]
	if p.enabled != able {
		panic(fmt.Sprintf("stepper: the program is not deterministic: at step %d threads %b could go on, now %b can", x.depth, p.enabled, able))
	}
	t := x.threads[p.chosen]
	x.recordStep(t, p)
	return t
}

// enabledThreads returns the threads that can take a step.
func (x *explorer) enabledThreads() (able threadSet) {
	for _, t := range x.threads {
		if !t.done && t.next.isEnabled(t.next.on.value) {
			able |= singleton(t.id)
		}
	}
	return able
}

// extendPath appends a choicePoint to the path. It returns false if all enabled threads are covered by earlier runs
// (asleep), or if the given schedule does not fit.
func (x *explorer) extendPath(able threadSet) bool {
	p := choicePoint{enabled: able}
	last := -1
	if x.depth > 0 {
		before := &x.path[x.depth-1]
		last = before.chosen
		p.asleep = x.stillAsleep(before)
	}
	awake := able &^ p.asleep
	switch {
	case x.schedule != nil:
		return x.followSchedule(p)
	case x.rng != nil:
		p.chosen = x.randomThread(able)
	case awake == 0:
		return false
	case last >= 0 && awake.has(last):
		p.chosen = last // saves the switch to another coroutine
	default:
		p.chosen = bits.TrailingZeros8(uint8(awake))
	}
	p.backtrack = singleton(p.chosen)
	if x.options.Full {
		p.backtrack = able
	}
	x.path = append(x.path, p)
	return true
}

func (x *explorer) randomThread(s threadSet) int {
	for skip := x.rng.IntN(bits.OnesCount8(uint8(s))); skip > 0; skip-- {
		s &= s - 1
	}
	return bits.TrailingZeros8(uint8(s))
}

// followSchedule adds the choicePoint that the given schedule names.
func (x *explorer) followSchedule(p choicePoint) bool {
	i := len(x.path)
	if i >= len(x.schedule) || x.schedule[i] >= MaxThreads || !p.enabled.has(x.schedule[i]) {
		x.fail(fmt.Sprintf("the schedule does not fit the program from step %d on", i+1))
		x.completed = true
		return false
	}
	p.chosen = x.schedule[i]
	x.path = append(x.path, p)
	return true
}

// stillAsleep returns the threads that need not be tried after the step of p (the sleep set): those that were in that
// set or already tried at p, and do not conflict with that step.
func (x *explorer) stillAsleep(p *choicePoint) (asleep threadSet) {
	if x.options.Full || x.rng != nil {
		return 0
	}
	step := operation{kind: p.kind, on: p.on}
	for s := p.asleep | p.tried; s != 0; s &= s - 1 {
		id := bits.TrailingZeros8(uint8(s))
		if !x.threads[id].next.conflictsWith(&step) {
			asleep |= singleton(id)
		}
	}
	return asleep
}

// recordStep records that t takes its next step at p.
func (x *explorer) recordStep(t *thread, p *choicePoint) {
	o := &t.next
	if x.depth >= x.firstNewStep {
		x.findRaces(t)
	}
	p.kind, p.on, p.valueBefore, p.prevStep = o.kind, o.on, o.on.value, o.on.lastStep
	x.depth++
	o.on.lastStep = x.depth
	x.computeDependencies(t, p)
	t.syncClock[t.id]++
}

// atEnd is called when no thread can take a step.
func (x *explorer) atEnd() {
	x.completed = true
	var stuck []string
	for _, t := range x.threads {
		if t.done {
			continue
		}
		x.findRaces(t)
		if !t.daemon {
			stuck = append(stuck, fmt.Sprintf("%s waits to %s", t.name, x.describe(&t.next)))
		}
	}
	if stuck != nil {
		x.fail(deadlockMessage(stuck))
	}
}

// computeDependencies computes the steps that the step of t at p, the last one of the path, depends on.
func (x *explorer) computeDependencies(t *thread, p *choicePoint) {
	p.deps = t.deps
	for i := p.prevStep; i > 0; i = x.path[i-1].prevStep {
		e := &x.path[i-1]
		if conflicts(e.kind, p.kind) {
			p.deps.join(&e.deps)
			if e.kind.exclusive() {
				break // earlier steps are included through this one
			}
		}
	}
	p.deps[t.id]++
	t.deps = p.deps
}

// findRaces finds earlier steps that could have come after the step that t is about to take or is waiting for, and
// schedules that order to be tried.
func (x *explorer) findRaces(t *thread) {
	if x.options.Full || x.rng != nil || x.schedule != nil {
		return
	}
	o := &t.next
	for i := o.on.lastStep; i > 0; i = x.path[i-1].prevStep {
		e := &x.path[i-1]
		if !conflicts(e.kind, o.kind) {
			continue
		}
		// If t already depends on the step e, their order is fixed, and so is that of all steps before e. If t could
		// not have gone before e, because e enables it, an older state may have enabled it.
		reversible := false
		if t.deps[e.chosen] < e.deps[e.chosen] {
			if reversible = o.isEnabled(e.valueBefore); reversible {
				x.scheduleReversal(i-1, t)
			}
		} else {
			reversible = true
		}
		if reversible && e.kind.exclusive() {
			return
		}
	}
}

// scheduleReversal schedules an alternative to step i that lets the next step of t come before it. Consider the later
// steps that do not depend on step i, followed by the step of t. Any thread that can go first in that sequence will do.
func (x *explorer) scheduleReversal(i int, t *thread) {
	e := &x.path[i]
	var first [MaxThreads]uint16 // each thread's first later step that does not depend on step i, or 0
	var initial threadSet
	independent := func(seen *vectorClock) bool {
		for id, n := range first {
			if n != 0 && seen[id] >= n {
				return false
			}
		}
		return true
	}
	for k := i + 1; k < x.depth; k++ {
		s := &x.path[k]
		if s.deps[e.chosen] >= e.deps[e.chosen] {
			continue // this step depends on step i
		}
		if first[s.chosen] == 0 {
			if independent(&s.deps) {
				initial |= singleton(s.chosen)
			}
			first[s.chosen] = s.deps[s.chosen]
		}
	}
	if x.mayComeFirst(i, t, &first) && independent(&t.deps) {
		initial |= singleton(t.id)
	}
	switch {
	case initial&(e.backtrack|e.asleep) != 0:
	case initial&e.enabled == 0:
		e.backtrack |= e.enabled // should not happen; trying all threads is safe
	case (initial & e.enabled).has(t.id):
		e.backtrack |= singleton(t.id)
	default:
		e.backtrack |= singleton(bits.TrailingZeros8(uint8(initial & e.enabled)))
	}
}

// mayComeFirst reports whether none of the steps that follow the one at i and
// do not depend on it conflicts with the next step of t.
func (x *explorer) mayComeFirst(i int, t *thread, first *[MaxThreads]uint16) bool {
	if first[t.id] != 0 {
		return false
	}
	e := &x.path[i]
	for k := t.next.on.lastStep; k > i+1; k = x.path[k-1].prevStep {
		s := &x.path[k-1]
		if s.deps[e.chosen] < e.deps[e.chosen] && conflicts(s.kind, t.next.kind) {
			return false
		}
	}
	return true
}
