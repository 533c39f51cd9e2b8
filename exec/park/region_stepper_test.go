//go:build stepper

package park_test

import (
	"testing"

	"github.com/filchsched/filch/exec/stepper"
)

// A region mirrors region: a call whose stack begins without a worker and a job, while a timer may open it to thieves.
type region struct {
	c       *stack
	job     *job           // what enter opens
	state   stepper.Uint64 // one of the constants below
	overdue stepper.Uint64
	wake    stepper.Signal
	mu      stepper.Mutex
	open    bool // it has the job; guarded by mu
	over    bool // guarded by mu
	retired bool // another stack may have its place
	alone   bool // it has ended without a job
}

const (
	regionRuns uint64 = iota
	regionRetired
	regionReturning
)

func (e *crew) newRegion(j *job, place int) *region {
	r := &region{job: j, c: &stack{e: e, place: place, name: "region"}}
	r.c.dq.ring()
	stepper.Name(&r.c.dq.state, "region.deque")
	stepper.Name(&r.c.job, "region.job")
	stepper.Name(&r.c.visitors, "region.visitors")
	stepper.Name(&r.state, "region.state")
	stepper.Name(&r.overdue, "region.overdue")
	stepper.Name(&r.wake, "region.wake")
	stepper.Name(&r.mu, "region.mu")
	return r
}

// play mirrors region.call with a function that does what the letters say: + spawns a task, L a long one, - joins the
// newest, E finds that the region is old, and = computes for good.
func (r *region) play(calls string) {
	c := r.c
	for _, letter := range calls {
		switch letter {
		case '+', 'L':
			if c.dq.push(c.e.newTask(r.job, letter == 'L')) {
				r.handleAlarm()
			}
		case '-':
			r.enlistIfLong()
			if k := c.dq.take(true); k != nil { // else a worker has it
				k.ran++
			}
		case 'E':
			r.ensureEnlisted()
		case '=':
			if c.w != nil {
				c.run(c.e.newTask(r.job, true))
			}
			c.e.forever.Receive()
		}
	}
	r.end()
}

// handleAlarm mirrors handleAlarm in a region.
func (r *region) handleAlarm() {
	r.c.dq.attend()
	if r.c.w != nil {
		r.c.advertiseChildren()
		return
	}
	r.enlistIfLong()
}

// enlistIfLong mirrors Ctx.enlistIfLong. The clock is a letter of its own.
func (r *region) enlistIfLong() {
	if r.overdue.Load() != 0 {
		r.ensureEnlisted()
	}
}

// ensureEnlisted mirrors Ctx.ensureEnlisted and Ctx.enlist. The task stands for the stack, which waits for a worker.
func (r *region) ensureEnlisted() {
	c := r.c
	if c.w != nil {
		return
	}
	r.state.Store(regionRetired)
	r.ensureJob()
	c.bit, c.mask = r.job.present.Word(c.place)
	k := c.e.newTask(r.job, false)
	k.resumes = r
	r.job.submit(k)
	r.wake.Receive()
	c.advertiseChildren()
}

// ensureJob mirrors region.ensureJob.
func (r *region) ensureJob() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.over || r.open {
		return
	}
	r.open = true
	r.c.e.byPlace[r.c.place].Store(r.c)
	r.c.job.Store(r.job)
	r.overdue.Store(1)
}

// exposeToThieves mirrors sweepRegions and region.exposeToThieves, for a region that is old.
func (r *region) exposeToThieves() {
	if !r.state.CompareAndSwap(regionRuns, regionRetired) {
		return
	}
	r.ensureJob()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.over {
		return
	}
	r.c.dq.ring()
	first := r.job.present.Mark(r.c.place)
	if r.retired {
		stepper.Failf("place: the timer marks the place of a stack that has ended")
	}
	if first {
		r.c.e.announce(r.job)
	}
}

// end mirrors region.end and region.leaveEngine, and then continues as the stack that gets the worker.
func (r *region) end() {
	c := r.c
	if c.dq.any() {
		r.ensureEnlisted()
	}
	if r.state.CompareAndSwap(regionRuns, regionReturning) {
		r.alone = true
		return
	}
	r.ensureEnlisted()
	r.mu.Lock()
	r.over = true
	r.mu.Unlock()
	for c.runOwnChild() {
	}
	c.seesWork(r.job)
	r.retired = true
	c.replace().serve()
}

// TestRegionsThatLastFindWorkers: a timer opens a region at any moment, and no child waits while a worker sleeps.
func TestRegionsThatLastFindWorkers(t *testing.T) {
	var sum stepper.Stats
	for _, g := range []struct {
		calls, workers string
		sample         int
	}{
		{"", "a", 0}, {"+-", "a", 0}, {"+", "a", 0}, {"=", "a", 0}, {"L=", "a", 0}, {"+-L=", "a", 0}, {"LE", "a", 0},
		{"LE=", "aa", 20_000}, {"EL=", "aa", 20_000}, {"L=", "aa", 20_000}, {"LL=", "aa", 20_000}, {"+L-=", "aa", 20_000},
	} {
		t.Run(g.calls+" "+g.workers, func(t *testing.T) {
			stats := stepper.Check(t, stepper.Options{Sample: g.sample, Seed: 1}, func(s *stepper.Scene) {
				e := newCrew(2 + len(g.workers))
				r := e.newRegion(e.newJob("job"), 1)
				for i, start := range g.workers {
					name := string(rune('1' + i))
					s.Daemon("worker"+name, e.newStack("worker"+name, 2+i, e.newWorker("worker"+name)).from(start, r.job))
				}
				s.Daemon("region", func() { r.play(g.calls) })
				s.Go("timer", r.exposeToThieves)
				s.Finally(func() {
					e.atRest()
					if r.alone && r.open {
						stepper.Failf("left: a region that has ended alone has a job, which does not end")
					}
				})
			})
			t.Log(stats)
			sum.Add(stats)
		})
	}
	t.Log(sum)
}
