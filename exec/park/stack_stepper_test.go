//go:build stepper

package park_test

import (
	"github.com/filchsched/filch/exec/park"
	"github.com/filchsched/filch/exec/stepper"
)

// inboxPlace mirrors the constant in package exec.
const inboxPlace = 0

// A stack mirrors Ctx.
type stack struct {
	e        *crew
	w        *worker
	dq       shelf
	job      stepper.Pointer[job]
	visitors stepper.Int32
	place    int
	bit      *park.Word
	mask     uint64
	name     string
	rested   bool // the first rest is over
}

func (c *stack) String() string {
	if c == nil {
		return ""
	}
	return c.name
}

// A shelf is a stack's deque as its own tests show it: what takes its lock there is one step here, and a spawn that
// finds no alarm is seen by each thief that has raised one.
type shelf struct {
	state stepper.Uint64 // twice the number of tasks, and 1 if the alarm is raised
	tasks []*task
}

// push mirrors Fn.Spawn, and reports whether the owner has to attend.
func (d *shelf) push(k *task) bool {
	d.state.Add(2)
	d.tasks = append(d.tasks, k)
	return d.state.Load()&1 != 0
}

func (d *shelf) ring()      { d.state.Or(1) }
func (d *shelf) attend()    { d.state.And(^uint64(1)) }
func (d *shelf) any() bool  { return d.state.Load() > 1 }
func (d *shelf) idle() bool { return d.state.Or(1) <= 1 }

// take takes the newest task or the oldest one.
func (d *shelf) take(newest bool) (k *task) {
	for {
		s := d.state.Load()
		if s <= 1 {
			return nil
		}
		if !d.state.CompareAndSwap(s, s-2) {
			continue
		}
		if last := len(d.tasks) - 1; newest {
			k, d.tasks = d.tasks[last], d.tasks[:last]
		} else {
			k, d.tasks = d.tasks[0], d.tasks[1:]
		}
		return k
	}
}

// newStack mirrors Engine.newStack; ctxMu, a leaf lock, is left out.
func (e *crew) newStack(name string, place int, w *worker) *stack {
	c := &stack{e: e, w: w, place: place, name: name}
	stepper.Name(&c.dq.state, "%s.deque", name)
	stepper.Name(&c.job, "%s.job", name)
	stepper.Name(&c.visitors, "%s.visitors", name)
	e.byPlace[place].Store(c)
	return c
}

// serve mirrors Ctx.serve and Ctx.runTurn.
func (c *stack) serve() {
	found := true
	for {
		if c.w.job == nil {
			c.e.nextTurn(c.w, found)
		}
		c.attachToJob(c.w.job)
		for c.runNextItem() {
		}
		c.e.nextTurn(c.w, false) // leave
	}
}

// attachToJob mirrors Ctx.attachToJob.
func (c *stack) attachToJob(j *job) {
	old := c.job.Load()
	if old == j {
		return
	}
	c.job.Store(j)
	c.visitors.Await(func(n int32) bool { return n == 0 })
	if old != nil {
		old.present.Clear(c.place)
	}
	c.bit, c.mask = j.present.Word(c.place)
	c.dq.ring()
}

// spawn mirrors Fn.Spawn.
func (c *stack) spawn(k *task) {
	if c.dq.push(k) {
		c.handleAlarm()
	}
}

// handleAlarm mirrors handleAlarm, for a deque with room.
func (c *stack) handleAlarm() {
	c.dq.attend()
	c.advertiseChildren()
}

// advertiseChildren mirrors Ctx.advertiseChildren.
func (c *stack) advertiseChildren() {
	switch {
	case c.bit.Load()&c.mask != 0:
	case c.dq.any():
		c.markPresent()
	default:
		c.dq.ring()
	}
}

// markPresent mirrors Ctx.markPresent.
func (c *stack) markPresent() {
	j := c.job.Load()
	if j.present.Mark(c.place) {
		c.e.announce(j)
	}
}

// runNextItem mirrors Ctx.runNextItem.
func (c *stack) runNextItem() bool {
	if c.runOwnChild() {
		return true
	}
	if k := c.w.job.takeFromInbox(); k != nil {
		c.foundWork()
		c.run(k)
		return true
	}
	return c.steal()
}

// runOwnChild mirrors Ctx.runOwnChild.
func (c *stack) runOwnChild() bool {
	k := c.dq.take(true)
	if k != nil {
		c.run(k)
	}
	return k != nil
}

// foundWork mirrors Ctx.foundWork.
func (c *stack) foundWork() {
	if c.w.searching {
		c.e.foundFirstTask(c.w)
	}
}

// steal mirrors Ctx.steal. Its first rest is interrupted.
func (c *stack) steal() bool {
	j := c.w.job
	c.seesWork(j)
	if !c.rested {
		c.rested = true
		return false
	}
	for {
		victim := c.nearestVictim(j)
		if victim < 0 {
			return false
		}
		k := c.stealFrom(j, victim)
		if k == nil {
			continue
		}
		c.foundWork()
		c.run(k)
		return true
	}
}

// seesWork mirrors Ctx.seesWork, whose result only shortens a rest.
func (c *stack) seesWork(j *job) {
	if c.bit.Load()&c.mask != 0 {
		j.present.Clear(c.place)
		c.dq.ring()
	}
}

// nearestVictim mirrors Ctx.nearestVictim; all places are equally near, and the crew sets which one is chosen.
func (c *stack) nearestVictim(j *job) int {
	victim := -1
	j.present.Each(func(place int) bool {
		if place == inboxPlace {
			return true
		}
		if victim < 0 || c.e.backwards {
			victim = place
		}
		return true
	})
	return victim
}

// stealRetries mirrors maxStealRetries in package exec; more retries than thieves
// change nothing.
const stealRetries = 2

// stealFrom mirrors Ctx.stealFrom.
func (c *stack) stealFrom(j *job, place int) *task {
	v := c.e.byPlace[place].Load()
	if v == nil {
		c.vacatePlace(j, place)
		return nil
	}
	if len(c.e.jobs) > 1 { // otherwise no stack waits for visitors
		v.visitors.Add(1)
		defer v.visitors.Add(-1)
	}
	if v.job.Load() != j {
		c.vacatePlace(j, place)
		return nil
	}
	for range stealRetries {
		if k := v.dq.take(false); k != nil {
			if k.job != j {
				stepper.Failf("mixed up: a thief of %s took %v of %s", j.name, k, k.job.name)
			}
			return k
		}
		if c.vacatePlace(j, place) {
			break
		}
	}
	return nil
}

// vacatePlace mirrors Ctx.vacatePlace.
func (c *stack) vacatePlace(j *job, place int) bool {
	vacated, announce := j.present.Vacate(place, func() bool {
		v := c.e.byPlace[place].Load()
		return v == nil || v.job.Load() != j || v.dq.idle()
	})
	if announce {
		c.e.announce(j)
	}
	return vacated
}

// run runs a task.
func (c *stack) run(k *task) {
	if k.ran++; k.ran > 1 {
		stepper.Failf("once: %v was run by %s and by %s", k, k.by, c.w.name)
	}
	k.by = c.w.name
	if k.resumes != nil {
		k.resumes.c.w, c.w = c.w, nil
		k.resumes.wake.Send()
		c.e.forever.Receive() // a spare
	}
	if k.long {
		c.w.holds = k
		c.e.forever.Receive()
	}
}

// An inbox mirrors inbox, with tasks instead of pieces and stacks.
type inbox struct {
	mu    stepper.Mutex
	tasks []*task
}

// submit mirrors Job.submitPiece, Job.markInbox and Job.pushReady.
func (j *job) submit(k *task) {
	j.in.mu.Lock()
	j.in.tasks = append(j.in.tasks, k)
	announce := !j.present.Marked(inboxPlace) && j.present.Mark(inboxPlace)
	j.in.mu.Unlock()
	if announce {
		j.e.announce(j)
	}
}

// takeFromInbox mirrors Job.takeFromInbox and Job.unmarkInboxIfEmpty.
func (j *job) takeFromInbox() *task {
	if !j.present.Marked(inboxPlace) {
		return nil
	}
	j.in.mu.Lock()
	defer j.in.mu.Unlock()
	if len(j.in.tasks) == 0 {
		return nil
	}
	k := j.in.tasks[0]
	j.in.tasks = j.in.tasks[1:]
	if len(j.in.tasks) == 0 {
		j.present.Clear(inboxPlace)
	}
	return k
}
