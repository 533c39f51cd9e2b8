package exec

import (
	"time"
	"unsafe"

	"github.com/filchsched/filch/topology/machine"
)

// maxStealRetries is how often a thief tries one victim, when it keeps losing races, before it chooses a victim again.
const maxStealRetries = 4

// steal takes work of the current job from another stack and runs it. It considers only stacks (places) that the job's
// bitmap (presence) marks as having work, nearest first and in random order within a level.
//
// It returns false if it found nothing. In that case it has cleared every empty place, so the next stack to push will
// announce the job. It also returns false if an announcement interrupted the worker's backoff (see awaitBackoff); the
// marked places then keep the job in the fair queue.
func (c *Ctx) steal() bool {
	j := c.w.job
	if !c.w.awaitBackoff(c.e) {
		return false
	}
	c.recordCPU()
	start := c.e.now()
	for {
		victim := c.nearestVictim(j)
		if victim < 0 {
			now := c.e.now()
			c.w.recordSteal(0, now-start, now)
			return false
		}
		r, p := c.stealFrom(j, victim)
		if r == nil && p.chunk == nil {
			continue // stealFrom has cleared the place or lost its races
		}
		c.e.stealsByLevel[c.distance(victim)].Add(1)
		c.foundWork()
		c.w.directResumes = 0
		if r != nil {
			c.inUnit = true
			began := c.e.now()
			c.runDetachedChild(r)
			c.lastClock = c.e.now()
			c.w.recordSteal(c.lastClock-began, began-start, c.lastClock)
			c.endUnit()
		} else {
			c.runUnit(p) // a span never holds wide tasks, so no admission is needed
		}
		return true
	}
}

// Steals returns how often workers have stolen from each other, by the distance between their CPUs. A steal from a stack
// that last ran on the thief's own CPU counts as LevelCore. One across sockets, or between unknown CPUs, counts as
// LevelHost.
func (e *Engine) Steals() map[machine.Level]uint64 {
	steals := make(map[machine.Level]uint64)
	for level := range e.stealsByLevel {
		steals[max(machine.Level(level), machine.LevelCore)] += e.stealsByLevel[level].Load()
	}
	return steals
}

// A steal interrupts its victim for about 1 µs on bare metal and 20 µs on some virtual machines. A worker that steals
// less work than that therefore backs off before it searches again. Otherwise, a recursion that finishes within
// microseconds would take several times as long on two workers as on one.
//
// Counting only the time during which work is visible towards the backoff was rejected. It removes the 15% that a
// second worker costs the smallest trees, but makes 200 children of 10 µs each take a fifth longer.
const (
	// stealBackoffFactor lets a victim lose at most 1/40 of its time to steals that gain less than they cost.
	stealBackoffFactor = 40
	// maxStealBackoff limits the pause between steals, since a preempted thief measures a long search.
	maxStealBackoff = int64(time.Millisecond)
	// maxStealCredit limits the gain from earlier steals that can offset the cost of later ones.
	maxStealCredit = int64(400 * time.Microsecond)
)

// recordSteal records that stolen work ran for loot nanoseconds after a search of search nanoseconds, half of which
// counts as the victim's cost. If the costs exceed the gains, it starts a backoff.
func (w *worker) recordSteal(loot, search, now int64) {
	if w.stealCredit = min(w.stealCredit+loot-search/2, maxStealCredit); w.stealCredit < 0 {
		w.backoffUntil = now + min(-w.stealCredit*stealBackoffFactor, maxStealBackoff)
		w.stealCredit = 0
	}
}

// awaitBackoff spins until the worker may steal again, or no stack or queue of the job is marked as having work. It
// returns false if work was announced in the meantime, since that work may belong to another job.
func (w *worker) awaitBackoff(e *Engine) bool {
	c := w.stack.Load()
	for seen := e.announcements.Load(); e.now() < w.backoffUntil && (c == nil || c.seesWork()); busyWait(spinPause) {
		if e.announcements.Load() != seen {
			return false
		}
	}
	return true
}

// seesWork reports whether any other stack or the job's queue is marked as having work. It first clears the mark of
// this stack, which has an empty deque. Otherwise that mark alone would keep the worker spinning, on a core needed by
// the goroutines that wait for the job to finish.
func (c *Ctx) seesWork() bool {
	j := c.job.Load()
	if c.presenceWord != nil && c.presenceWord.Load()&c.presenceMask != 0 {
		j.presence.Clear(c.place)
		c.dq.Ring()
	}
	return j.presence.Any()
}

// nearestVictim returns the index (place) of the nearest stack that is marked as having work, breaking ties at random.
// It returns -1 if there is none.
func (c *Ctx) nearestVictim(j *Job) int {
	victim, equals := -1, uint64(0)
	nearest := machine.LevelRemote
	j.presence.Each(func(place int) bool {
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
				victim = place // reservoir sampling: stacks at the same distance are equally likely
			}
		}
		return true
	})
	return victim
}

// stealFrom steals a child task, or part of the current piece, from the stack with the index place. The stolen work
// counts in Job.runningUnits. If the stack has no work, stealFrom clears the bit that marks it as having some.
func (c *Ctx) stealFrom(j *Job, place int) (r *childRecord, p piece) {
	v := c.e.byPlace[place].Load()
	if v == nil {
		c.vacatePlace(j, place)
		return nil, p
	}
	v.visitingThieves.Add(1)
	defer v.visitingThieves.Add(-1)
	if v.job.Load() != j {
		c.vacatePlace(j, place) // the stack has moved to another job, so it has no work of j
		return nil, p
	}
	j.runningUnits.Add(1) // before the victim can end the job
	for range maxStealRetries {
		if r = (*childRecord)(unsafe.Pointer(v.dq.Steal())); r != nil {
			return r, p
		}
		var again bool
		if p, again = v.span.steal(); p.chunk != nil {
			return nil, p
		}
		if !again && c.vacatePlace(j, place) {
			break
		}
	}
	j.unitDone()
	return nil, piece{}
}

// vacatePlace clears the bit that marks the stack with the index place as having work, after it was found empty, and
// reports whether the bit stays clear. Another stack may have taken over the place and seen the bit set, so the second
// check looks up the place's current stack.
func (c *Ctx) vacatePlace(j *Job, place int) bool {
	vacated, announce := j.presence.Vacate(place, func() bool {
		v := c.e.byPlace[place].Load()
		return v == nil || v.job.Load() != j || v.dq.Idle() && v.span.empty()
	})
	if announce {
		c.e.announce(j)
	}
	return vacated
}

// cpuDistances measures how far apart two stacks are running. Workers are not pinned to CPUs, so each stack records its
// current CPU when a turn begins, when it resumes after a wait, every refuelInterval while it spawns, and when it looks
// for work. A victim's record is at most one turn old, and the kernel rarely migrates a busy thread in that time.
type cpuDistances struct {
	cpus       []machine.CPU    // indexed by the kernel's CPU number
	currentCPU func(*Ctx) int32 // returns the caller's CPU, or a negative number; nil if all CPUs are equidistant
	uniform    machine.Level    // the distance between any two CPUs, if currentCPU is nil
}

// newCPUDistances returns the distances between the machine's CPUs. If all CPUs are equally far apart, stacks do not
// record their CPU.
func newCPUDistances(t *machine.Topology, now func(*Ctx) int32) (n cpuDistances) {
	if len(t.CPUs) < 2 || t.CPUs[0].OS == t.CPUs[1].OS { // an unknown machine has no distinct CPUs
		return cpuDistances{uniform: machine.LevelHost}
	}
	if allEquidistant(t.CPUs) {
		return cpuDistances{uniform: t.CPUs[0].Distance(t.CPUs[1])}
	}
	for _, c := range t.CPUs {
		for len(n.cpus) <= c.OS {
			n.cpus = append(n.cpus, machine.CPU{OS: -1})
		}
		n.cpus[c.OS] = c
	}
	n.currentCPU = now
	return n
}

// allEquidistant reports whether every two CPUs are at the same distance.
func allEquidistant(cpus []machine.CPU) bool {
	for i, a := range cpus {
		for _, b := range cpus[:i] {
			if a.Distance(b) != cpus[0].Distance(cpus[1]) {
				return false
			}
		}
	}
	return true
}

// recordCPU records the CPU on which the stack runs.
func (c *Ctx) recordCPU() {
	if now := c.e.cpuDistances.currentCPU; now != nil {
		c.cpu.Store(now(c))
	}
}

// distance returns the distance between the CPUs last recorded by c and by the stack with the index place, or LevelHost
// if it is unknown.
func (c *Ctx) distance(place int) machine.Level {
	if c.e.cpuDistances.currentCPU == nil {
		return c.e.cpuDistances.uniform
	}
	v := c.e.byPlace[place].Load()
	if v == nil {
		return machine.LevelHost
	}
	a, b := c.e.cpuDistances.lookup(c.cpu.Load()), c.e.cpuDistances.lookup(v.cpu.Load())
	if a == nil || b == nil {
		return machine.LevelHost
	}
	return a.Distance(*b)
}

// lookup returns the CPU with the kernel's number os, or nil if the topology has none.
func (n *cpuDistances) lookup(os int32) *machine.CPU {
	if os < 0 || int(os) >= len(n.cpus) || n.cpus[os].OS < 0 {
		return nil
	}
	return &n.cpus[os]
}

// currentCPU returns the kernel's number of the CPU on which the caller runs, or -1 if that is unknown. Only the
// implementation for Linux replaces it.
var currentCPU = func(*Ctx) int32 { return -1 }
