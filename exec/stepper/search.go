package stepper

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
)

// search is the tree of choices: the path from its root to the current run, with the alternatives that are left to try.
type search struct {
	path  []place
	now   int // length of the part of path that the current run has taken
	fresh int // index of the first step that differs from the previous run
	rng   *rand.Rand
	fixed []int // the schedule, if one is given
}

// A place is a node of the search tree: a state of the program, and the step chosen in that state.
type place struct {
	// The choice.
	able   threads // threads that could take a step
	asleep threads // threads that need not be tried: an earlier run covers them
	wanted threads // threads that must be tried
	tried  threads // threads that have been tried before the current one
	chosen int

	// The step.
	kind   kind
	on     *variable
	before uint64 // the value before the step
	prior  int    // number of the previous step on this variable, counted from 1
	seen   clock  // this step and the steps that it depends on
}

// plan prepares the search.
func (x *explorer) plan() (err error) {
	o := &x.options
	if o.Sample > 0 {
		x.rng = rand.New(rand.NewPCG(o.Seed, 0))
	}
	if o.Schedule != "" {
		x.fixed, err = parseSchedule(o.Schedule)
		x.tracing = true
	}
	return err
}

// again prepares the next run and reports whether there is one.
func (x *explorer) again() bool {
	switch {
	case x.fixed != nil:
		return false
	case x.rng != nil:
		x.path = x.path[:0]
		return x.stats.Runs < int64(x.options.Sample)
	}
	for i := len(x.path) - 1; i >= 0; i-- {
		p := &x.path[i]
		p.tried |= only(p.chosen)
		if left := p.wanted &^ p.tried &^ p.asleep; left != 0 {
			p.chosen = bits.TrailingZeros8(uint8(left))
			x.path = x.path[:i+1]
			x.fresh = i
			return true
		}
	}
	return false
}

// choose returns the thread that takes the next step, and records it. It returns nil when the run is over.
func (x *explorer) choose() *thread {
	if x.failure != "" {
		x.finished = true
		return nil
	}
	able := x.able()
	switch {
	case able == 0:
		x.atEnd()
		return nil
	case x.now == x.options.MaxSteps:
		x.finished = true
		x.fail(fmt.Sprintf("livelock: the run has not ended after %d steps", x.now))
		return nil
	case x.now == len(x.path):
		if !x.extend(able) {
			return nil
		}
	}
	p := &x.path[x.now]
	if p.able != able {
		panic(fmt.Sprintf("stepper: the program is not deterministic: at step %d threads %b could go on, now %b can", x.now, p.able, able))
	}
	t := x.threads[p.chosen]
	x.take(t, p)
	return t
}

// able returns the threads that can take a step.
func (x *explorer) able() (able threads) {
	for _, t := range x.threads {
		if !t.over && t.next.possible(t.next.on.value) {
			able |= only(t.id)
		}
	}
	return able
}

// extend appends a place to the path. It returns false if all enabled threads are asleep, or if the given schedule does
// not fit.
func (x *explorer) extend(able threads) bool {
	p := place{able: able}
	last := -1
	if x.now > 0 {
		before := &x.path[x.now-1]
		last = before.chosen
		p.asleep = x.stillAsleep(before)
	}
	awake := able &^ p.asleep
	switch {
	case x.fixed != nil:
		return x.follow(p)
	case x.rng != nil:
		p.chosen = x.randomOf(able)
	case awake == 0:
		return false
	case last >= 0 && awake.has(last):
		p.chosen = last // saves the switch to another coroutine
	default:
		p.chosen = bits.TrailingZeros8(uint8(awake))
	}
	p.wanted = only(p.chosen)
	if x.options.Full {
		p.wanted = able
	}
	x.path = append(x.path, p)
	return true
}

func (x *explorer) randomOf(s threads) int {
	for skip := x.rng.IntN(bits.OnesCount8(uint8(s))); skip > 0; skip-- {
		s &= s - 1
	}
	return bits.TrailingZeros8(uint8(s))
}

// follow adds the place that the given schedule names.
func (x *explorer) follow(p place) bool {
	i := len(x.path)
	if i >= len(x.fixed) || x.fixed[i] >= MaxThreads || !p.able.has(x.fixed[i]) {
		x.fail(fmt.Sprintf("the schedule does not fit the program from step %d on", i+1))
		x.finished = true
		return false
	}
	p.chosen = x.fixed[i]
	x.path = append(x.path, p)
	return true
}

// stillAsleep returns the sleep set after the step of p: the threads that were asleep or already tried at p, and do not
// conflict with that step.
func (x *explorer) stillAsleep(p *place) (asleep threads) {
	if x.options.Full || x.rng != nil {
		return 0
	}
	step := operation{kind: p.kind, on: p.on}
	for s := p.asleep | p.tried; s != 0; s &= s - 1 {
		id := bits.TrailingZeros8(uint8(s))
		if !x.threads[id].next.conflictsWith(&step) {
			asleep |= only(id)
		}
	}
	return asleep
}

// take records that t takes its next step at p.
func (x *explorer) take(t *thread, p *place) {
	o := &t.next
	if x.now >= x.fresh {
		x.races(t)
	}
	p.kind, p.on, p.before, p.prior = o.kind, o.on, o.on.value, o.on.last
	x.now++
	o.on.last = x.now
	x.depends(t, p)
	t.sync[t.id]++
}

// atEnd is called when no thread can take a step.
func (x *explorer) atEnd() {
	x.finished = true
	var stuck []string
	for _, t := range x.threads {
		if t.over {
			continue
		}
		x.races(t)
		if !t.daemon {
			stuck = append(stuck, fmt.Sprintf("%s waits to %s", t.name, x.describe(&t.next)))
		}
	}
	if stuck != nil {
		x.fail(deadlock(stuck))
	}
}

// depends computes the steps that the step of t at p, the last one of the path, depends on.
func (x *explorer) depends(t *thread, p *place) {
	p.seen = t.seen
	for i := p.prior; i > 0; i = x.path[i-1].prior {
		e := &x.path[i-1]
		if conflicts(e.kind, p.kind) {
			p.seen.join(&e.seen)
			if e.kind.exclusive() {
				break // earlier steps are included through it
			}
		}
	}
	p.seen[t.id]++
	t.seen = p.seen
}

// races finds earlier steps that could have come after the step that t is about to take or is waiting for, and
// schedules that order to be tried.
func (x *explorer) races(t *thread) {
	if x.options.Full || x.rng != nil || x.fixed != nil {
		return
	}
	o := &t.next
	for i := o.on.last; i > 0; i = x.path[i-1].prior {
		e := &x.path[i-1]
		if !conflicts(e.kind, o.kind) {
			continue
		}
		// If t has seen e, its order is fixed, and so is that of all steps before e. If t could not have gone
		// before e, because e enables it, an older state may have enabled it.
		reversible := false
		if t.seen[e.chosen] < e.seen[e.chosen] {
			if reversible = o.possible(e.before); reversible {
				x.reverse(i-1, t)
			}
		} else {
			reversible = true
		}
		if reversible && e.kind.exclusive() {
			return
		}
	}
}

// reverse schedules an alternative to step i that lets the next step of t come before it. Consider the later steps that
// do not depend on step i, followed by the step of t. Any thread that can go first in that sequence will do.
func (x *explorer) reverse(i int, t *thread) {
	e := &x.path[i]
	var first [MaxThreads]uint16 // each thread's first such step, or 0
	var initial threads
	independent := func(seen *clock) bool {
		for id, n := range first {
			if n != 0 && seen[id] >= n {
				return false
			}
		}
		return true
	}
	for k := i + 1; k < x.now; k++ {
		s := &x.path[k]
		if s.seen[e.chosen] >= e.seen[e.chosen] {
			continue // depends on step i
		}
		if first[s.chosen] == 0 {
			if independent(&s.seen) {
				initial |= only(s.chosen)
			}
			first[s.chosen] = s.seen[s.chosen]
		}
	}
	if x.mayComeFirst(i, t, &first) && independent(&t.seen) {
		initial |= only(t.id)
	}
	switch {
	case initial&(e.wanted|e.asleep) != 0:
	case initial&e.able == 0:
		e.wanted |= e.able // should not happen; trying all threads is safe
	case (initial & e.able).has(t.id):
		e.wanted |= only(t.id)
	default:
		e.wanted |= only(bits.TrailingZeros8(uint8(initial & e.able)))
	}
}

// mayComeFirst reports whether none of the steps that follow the one at i and
// do not depend on it conflicts with the next step of t.
func (x *explorer) mayComeFirst(i int, t *thread, first *[MaxThreads]uint16) bool {
	if first[t.id] != 0 {
		return false
	}
	e := &x.path[i]
	for k := t.next.on.last; k > i+1; k = x.path[k-1].prior {
		s := &x.path[k-1]
		if s.seen[e.chosen] < e.seen[e.chosen] && conflicts(s.kind, t.next.kind) {
			return false
		}
	}
	return true
}
