package exec

import (
	"time"
	"unsafe"
)

const (
	// inboxEvery is the number of children that a stack runs from its own deque before it lets a piece from the inbox
	// go first, so that an endless chain of children cannot starve the inbox. The Go runtime also uses 61: a prime is
	// unlikely to coincide with a period of the program.
	inboxEvery = 61
	// maxNext is how many stacks in a row a worker may resume directly after making them ready, before other work gets
	// a chance (tokio#5712).
	maxNext = 3
	// batchTime is the target time between two readings of the clock while a worker runs tasks of a bag. The batch size
	// follows from the job's average task duration.
	batchTime = int64(50 * time.Microsecond)
	// maxBatch bounds the tasks between two readings of the clock.
	maxBatch = 1024
)

// runTurn works for the job of c's worker until the turn is over or there is no more work. Afterwards c either
// holds its worker with no job, or has given the worker to another stack and holds none.
func (c *Ctx) runTurn() {
	c.attach(c.w.job)
	c.settleOn(c.w)
	c.clock = max(c.clock, c.w.start)
	if r := c.w.assigned; r != nil {
		c.w.assigned = nil
		c.runReserved(r)
	}
	for {
		w := c.w // a task that was suspended comes back on another worker
		switch {
		case w == nil:
			return
		case c.turnIsOver():
			c.leave(true)
			return
		case w.next != nil:
			s := w.next
			w.next = nil
			c.switchTo(s)
			return
		case !c.pick():
			c.leave(false)
			return
		}
	}
}

// settleOn records that the stack runs on w now, and where.
func (c *Ctx) settleOn(w *worker) {
	w.on.Store(c)
	c.lastWorker.Store(int32(w.id))
	c.locate()
}

// turnIsOver reports whether the stack must give up its worker, because the slice has expired and the turn could not be
// renewed.
//
// A wide task is never parked, because its donors would sit idle while another job ran on its worker.
func (c *Ctx) turnIsOver() bool {
	w := c.w
	return w.turn.Job == nil || c.wide == nil && (c.clock >= w.deadline || w.overdue.Load()) && !c.e.renew(w)
}

// leave ends the turn and takes the next one. found is false if the job had no work left for this worker.
func (c *Ctx) leave(found bool) {
	if s := c.w.next; s != nil {
		c.w.next = nil
		s.job.Load().pushReady(s)
	}
	if !c.e.nextTurn(c.w, found) {
		c.w = nil
	}
}

// pick runs one item of the job's work and reports whether it found any. No task is in progress on the stack, and its
// deque is empty, because a unit always ends with an empty deque.
func (c *Ctx) pick() bool {
	j := c.w.job
	s, p := j.takeFrom(c.e.share(), j.batch())
	switch {
	case s != nil:
		c.foundWork()
		c.switchTo(s)
		return true
	case p.chunk != nil:
		c.foundWork()
		c.w.nextInRow = 0
		if c.runPiece(p) {
			return true
		}
	}
	return c.steal()
}

// foundWork ends the worker's search, if it was searching.
func (c *Ctx) foundWork() {
	if c.w.searching {
		c.e.found(c.w)
	}
}

// runOwn runs the newest child left on the stack's own deque.
func (c *Ctx) runOwn() bool {
	r := (*record)(unsafe.Pointer(c.dq.Pop()))
	if r != nil {
		c.runRoot(r)
	}
	return r != nil
}

// runRoot runs r, which was taken from a deque, outside any join, and marks it done.
func (c *Ctx) runRoot(r *record) {
	defer c.finish(r) // a task that calls runtime.Goexit is finished as well
	c.runRecord(r)
}

// switchTo hands the worker to the ready stack s, which leaves c a spare.
func (c *Ctx) switchTo(s *Ctx) {
	w := c.w
	c.w = nil
	s.resume(w)
}

// ready schedules the suspended stack s to resume. If c is working for the same job and is about to finish its unit, s
// runs next on the same worker. Otherwise s is queued in the inbox.
func (c *Ctx) ready(s *Ctx) {
	w := c.w
	j := s.job.Load()
	if w != nil && w.job == j && w.next == nil && w.nextInRow < maxNext && c.dq.Len() == 0 {
		w.nextInRow++
		w.next = s
		return
	}
	j.pushReady(s)
}

// resumed is called by a stack that was suspended and has a worker again.
func (c *Ctx) resumed() {
	if c.wide != nil {
		c.e.resumeWide(c.wide)
	}
	c.settleOn(c.w)
	c.foundWork()
	c.clock = c.e.now()
	c.uncut = c.clock
	c.dq.Fuel, c.burn = firstFuel, firstFuel
}

// Fuel is the number of joins between two readings of the clock. It adapts to the rate of joins, so that the clock is
// read about every fuelTime and a long fork-join notices the end of its turn. maxFuel limits how far the goroutine's
// stack can grow between checks: Go moves variables larger than 128 KB to the heap, and 2,048 frames of that size take
// 256 MB (see tooDeep).
const (
	firstFuel = 16
	maxFuel   = 1 << 11
	fuelTime  = int64(100 * time.Microsecond)
)

// refuel reads the clock and refills the fuel when it has run out. If the turn is over, the stack parks in its job's
// inbox, where thieves can still steal from its deque, and its worker serves the next job.
func (c *Ctx) refuel() {
	if c.w == nil {
		panic(errLent)
	}
	if c.region != nil {
		c.lookUp()
		return
	}
	now := c.e.now()
	c.locate()
	took := now - c.clock
	switch {
	case took < fuelTime/2:
		c.burn = min(c.burn*2+1, maxFuel) // the +1 lets it grow from 0
	case took > fuelTime*2:
		c.burn = max(c.burn/4, 0)
	}
	c.dq.Fuel = c.burn
	c.clock, c.uncut = now, now
	if c.turnIsOver() {
		c.suspendReady()
	}
}

// suspendReady queues the stack as ready, gives up its worker, and waits until a worker of the job resumes it.
func (c *Ctx) suspendReady() {
	w := c.lend()
	c.job.Load().pushReady(c)
	c.e.give(w)
	<-c.wake
	c.resumed()
}
