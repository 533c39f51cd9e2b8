package exec

import (
	"time"
	"unsafe"

	"github.com/filchsched/filch/topology/machine"
)

// stealRetries is how often a thief tries one victim, when it keeps losing races, before it chooses a victim again.
const stealRetries = 4

// steal takes work of the current job from another stack and runs it. It considers only places that are marked in the
// job's presence, nearest first and in random order within a level.
//
// It returns false if it found nothing. In that case it has cleared every empty place, so the next stack to push will
// announce the job. It also returns false if an announcement interrupted the worker's backoff (see rest); the marked
// places then keep the job in the fair queue.
func (c *Ctx) steal() bool {
	j := c.w.job
	if !c.w.rest(c.e) {
		return false
	}
	c.locate()
	start := c.e.now()
	for {
		victim := c.nearestVictim(j)
		if victim < 0 {
			now := c.e.now()
			c.w.weigh(0, now-start, now)
			return false
		}
		r, p := c.rob(j, victim)
		if r == nil && p.chunk == nil {
			continue // rob has cleared the place or lost its races
		}
		c.foundWork()
		c.w.nextInRow = 0
		if r != nil {
			c.inUnit = true
			began := c.e.now()
			c.runRoot(r)
			c.clock = c.e.now()
			c.w.weigh(c.clock-began, began-start, c.clock)
			c.endUnit()
		} else {
			c.runUnit(p) // a span never holds wide tasks, so no admission is needed
		}
		return true
	}
}

// A steal interrupts its victim for about 1 µs on bare metal and 20 µs on some virtual machines. A worker that steals
// less work than that therefore backs off before it searches again. Otherwise, a recursion that finishes within
// microseconds would take several times as long on two workers as on one.
//
// Counting only the time during which work is visible towards the backoff was rejected. It removes the 15% that a
// second worker costs the smallest trees, but makes 200 children of 10 µs each take a fifth longer.
const (
	restFactor = 40                            // a victim loses at most 1/40 of its time to unprofitable steals
	restMost   = int64(time.Millisecond)       // caps the backoff: a thief that was preempted measures a long search
	mostGain   = int64(400 * time.Microsecond) // caps the credit from earlier profitable steals
)

// weigh records that stolen work ran for loot nanoseconds after a search of search nanoseconds, half of which counts as
// the victim's cost. If the costs exceed the gains, it starts a backoff.
func (w *worker) weigh(loot, search, now int64) {
	if w.gain = min(w.gain+loot-search/2, mostGain); w.gain < 0 {
		w.restUntil = now + min(-w.gain*restFactor, restMost)
		w.gain = 0
	}
}

// rest spins until the worker's backoff has expired or no place is marked. It returns false if work was announced in
// the meantime, since that work may belong to another job.
func (w *worker) rest(e *Engine) bool {
	c := w.on.Load()
	for seen := e.events.Load(); e.now() < w.restUntil && (c == nil || c.seesWork()); pause(spinPause) {
		if e.events.Load() != seen {
			return false
		}
	}
	return true
}

// seesWork reports whether any other place of the job is marked. It first clears the mark of this stack, which has an
// empty deque. Otherwise that mark alone would keep the worker spinning, on a core needed by the goroutines that wait
// for the job to finish.
func (c *Ctx) seesWork() bool {
	j := c.job.Load()
	if c.bit != nil && c.bit.Load()&c.mask != 0 {
		j.present.Clear(c.place)
		c.dq.Ring()
	}
	return j.present.Any()
}

// nearestVictim returns the marked place that runs nearest to this stack, breaking ties at random. It returns -1 if no
// place is marked.
func (c *Ctx) nearestVictim(j *Job) int {
	victim, equals := -1, uint64(0)
	nearest := machine.LevelRemote
	j.present.Each(func(place int) bool {
		if place == inboxPlace {
			return true
		}
		level := c.distance(place)
		switch {
		case victim < 0 || level < nearest:
			victim, nearest, equals = place, level, 1
		case level == nearest:
			equals++
			if c.w.rng.Uint64()%equals == 0 {
				victim = place // reservoir sampling: each tied place is equally likely
			}
		}
		return true
	})
	return victim
}

// rob steals a child, or part of the span, from the stack at place. The stolen work counts as a running unit. If the
// place is empty, rob clears its presence bit.
func (c *Ctx) rob(j *Job, place int) (r *record, p piece) {
	v := c.e.byPlace[place].Load()
	if v == nil {
		c.vacate(j, place)
		return nil, p
	}
	v.visitors.Add(1)
	defer v.visitors.Add(-1)
	if v.job.Load() != j {
		c.vacate(j, place) // the stack has moved to another job, so it has no work of j
		return nil, p
	}
	j.units.Add(1) // before the victim can end the job
	for range stealRetries {
		if r = (*record)(unsafe.Pointer(v.dq.Steal())); r != nil {
			return r, p
		}
		var again bool
		if p, again = v.span.steal(); p.chunk != nil {
			return nil, p
		}
		if !again && c.vacate(j, place) {
			break
		}
	}
	j.unitDone()
	return nil, piece{}
}

// vacate clears the presence bit of a place that was found empty, and reports whether the bit stays clear. Another
// stack may have taken over the place and seen the bit set, so the second check looks up the place's current stack.
func (c *Ctx) vacate(j *Job, place int) bool {
	vacated, announce := j.present.Vacate(place, func() bool {
		v := c.e.byPlace[place].Load()
		return v == nil || v.job.Load() != j || v.dq.Idle() && v.span.empty()
	})
	if announce {
		c.e.announce(j)
	}
	return vacated
}

// near measures how far apart two stacks are running. Workers are not pinned to CPUs, so each stack records its current
// CPU when a turn begins, when it resumes after a wait, every fuelTime while it spawns, and when it looks for work. A
// victim's record is at most one turn old, and the kernel rarely migrates a busy thread in that time.
type near struct {
	cpus []machine.CPU    // indexed by the kernel's CPU number
	now  func(*Ctx) int32 // returns the caller's CPU, negative if unknown; nil if all CPUs are equidistant
}

// newNear returns the distances between the machine's CPUs. If all CPUs are equally far apart, stacks do not
// record their CPU.
func newNear(t *machine.Topology, now func(*Ctx) int32) (n near) {
	if equallyFar(t.CPUs) {
		return near{}
	}
	for _, c := range t.CPUs {
		for len(n.cpus) <= c.OS {
			n.cpus = append(n.cpus, machine.CPU{OS: -1})
		}
		n.cpus[c.OS] = c
	}
	n.now = now
	return n
}

// equallyFar reports whether every two CPUs are at the same distance.
func equallyFar(cpus []machine.CPU) bool {
	for i, a := range cpus {
		for _, b := range cpus[:i] {
			if a.Distance(b) != cpus[0].Distance(cpus[1]) {
				return false
			}
		}
	}
	return true
}

// locate records the CPU on which the stack runs.
func (c *Ctx) locate() {
	if now := c.e.near.now; now != nil {
		c.cpu.Store(now(c))
	}
}

// distance returns the distance between the CPUs last recorded by c and by the stack at place, or LevelHost if it is
// unknown.
func (c *Ctx) distance(place int) machine.Level {
	v := c.e.byPlace[place].Load()
	if v == nil || c.e.near.now == nil {
		return machine.LevelHost
	}
	a, b := c.e.near.at(c.cpu.Load()), c.e.near.at(v.cpu.Load())
	if a == nil || b == nil {
		return machine.LevelHost
	}
	return a.Distance(*b)
}

// at returns the CPU with the kernel's number os, or nil if the topology has none.
func (n *near) at(os int32) *machine.CPU {
	if os < 0 || int(os) >= len(n.cpus) || n.cpus[os].OS < 0 {
		return nil
	}
	return &n.cpus[os]
}

// currentCPU returns the kernel's number of the CPU on which the caller runs, or -1 if that is unknown. Only the
// implementation for Linux replaces it.
var currentCPU = func(*Ctx) int32 { return -1 }
