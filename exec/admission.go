package exec

import "slices"

// admission tracks wide tasks, which hold more than one core. All fields are guarded by Engine.mu.
//
// Only one reservation at a time collects workers, as their turns end, so two tasks can never each hold half of their
// cores and wait for the other half. A reservation does not collect while the running wide tasks leave too few workers
// for it, because those tasks may themselves need a worker to resume after a join or the end of a turn.
type admission struct {
	resv *reservation
	wide []*reservation // reservations with donors, of tasks that have started
	// stalled lists the jobs in which the next task is waiting behind resv. Their inboxes offer no pieces until a
	// reservation completes, is dropped or releases its workers.
	stalled []*Job
}

// A reservation collects and then holds the workers for one wide task.
type reservation struct {
	job    *Job
	piece  piece // the single task, which already counts as a running unit
	cores  int
	donors []*worker // collected workers; while the task runs, each sleeps and holds a turn that pays for its core
	since  int64     // when the task was suspended; on resumption the donors are charged from this time
}

// runAdmitted runs p, a piece with a single wide task, as soon as its cores are available, which may be after
// runAdmitted returns. It returns false if the task had to go back into the inbox.
func (c *Ctx) runAdmitted(p piece) bool {
	switch c.e.admit(c.job.Load(), p) {
	case reserved:
		return true // the worker that completes the reservation will run the unit
	case dropped:
		c.runUnit(p) // drops the task, since the job is cancelled
		return true
	default:
		c.job.Load().stall(p)
		c.job.Load().unitDone()
		return false
	}
}

type verdict int

const (
	reserved verdict = iota // the task now holds the reservation
	refused                 // another task holds the reservation
	dropped                 // the task's job was cancelled
)

// admit tries to make a reservation for a wide task that a worker has taken from the inbox.
func (e *Engine) admit(j *Job, p piece) verdict {
	e.mu.Lock()
	defer e.mu.Unlock()
	if j.cancelled() {
		return dropped
	}
	if e.resv != nil {
		e.stalled = append(e.stalled, j)
		return refused
	}
	e.resv = &reservation{job: j, piece: p, cores: min(p.chunk.cores, max(1, e.target))}
	e.summon()
	return reserved
}

// stall returns p to the inbox and stops the inbox from offering pieces until unstall is called. The job stays in the
// fair queue for work that it has already started.
func (j *Job) stall(p piece) {
	j.in.mu.Lock()
	j.e.mu.Lock()
	j.in.stalled = slices.Contains(j.e.stalled, j) // false if the job has been released in the meantime
	j.e.mu.Unlock()
	j.left()
	j.in.mu.Unlock()
	j.putBack(p)
}

// unstall lets the inbox offer its pieces again.
func (j *Job) unstall() {
	j.in.mu.Lock()
	j.in.stalled = false
	announce := j.arrived()
	j.in.mu.Unlock()
	if announce {
		j.e.announce(j)
	}
}

// wantsDonor reports whether the reservation may collect workers. The caller holds e.mu.
func (e *Engine) wantsDonor() bool {
	return e.resv != nil && (e.resv.cores == 1 || e.resv.cores+e.wideCores() <= e.target)
}

// wideCores returns the number of workers that the running wide tasks hold together.
func (e *Engine) wideCores() (n int) {
	for _, r := range e.wide {
		n += 1 + len(r.donors)
	}
	return n
}

// donate gives w to the pending reservation, if there is one. The last worker that the reservation needs takes a turn
// and runs the task; earlier donors block in donate until they are released. It returns true if the caller should
// re-examine the state of w, which may now have a turn. The caller holds e.mu.
func (e *Engine) donate(w *worker) bool {
	if !e.wantsDonor() {
		return false
	}
	e.endSearch(w)
	r := e.resv
	if len(r.donors)+1 < r.cores {
		r.donors = append(r.donors, w)
		w.resting = true
		e.mu.Unlock()
		<-w.wake
		e.mu.Lock()
		w.resting = false
		e.settle(w, true)
		return true
	}
	e.resv = nil
	e.begin(w, e.queue.TakeFor(r.job.fair))
	w.assigned = r
	if len(r.donors) > 0 {
		e.wide = append(e.wide, r)
	}
	e.beginDonors(r, e.now())
	stalled := e.released()
	e.mu.Unlock()
	unstall(stalled)
	e.mu.Lock()
	return true
}

// runReserved runs the task of a reservation that has collected all its workers.
func (c *Ctx) runReserved(r *reservation) {
	defer c.e.release(r)
	defer func() { c.wide = nil }()
	c.wide = r
	c.runUnit(r.piece)
}

// beginDonors starts a turn for each donor of r, charged to r's job from the time since. The caller holds e.mu.
func (e *Engine) beginDonors(r *reservation, since int64) {
	for _, d := range r.donors {
		e.begin(d, e.queue.TakeFor(r.job.fair))
		d.start = since
	}
}

// suspendWide settles the donors' turns when the stack of a wide task gives up its worker. The suspended time is
// charged later, in resumeWide. If the job were charged continuously, it might never get another turn, and the task
// would never finish.
func (e *Engine) suspendWide(r *reservation) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, d := range r.donors {
		e.settle(d, true)
	}
	r.since = e.now()
}

// resumeWide restarts the donors' turns when the stack of a wide task has a worker again.
func (e *Engine) resumeWide(r *reservation) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.beginDonors(r, r.since)
}

// release frees the donors of a wide task that has finished.
func (e *Engine) release(r *reservation) {
	e.mu.Lock()
	e.wide = slices.DeleteFunc(e.wide, func(x *reservation) bool { return x == r })
	r.releaseDonors(0)
	stalled := e.released()
	e.summon()
	e.mu.Unlock()
	unstall(stalled)
}

// releaseDonors releases all donors except the first keep. The caller holds e.mu.
func (r *reservation) releaseDonors(keep int) {
	for _, w := range r.donors[keep:] {
		w.wake <- struct{}{}
	}
	r.donors = r.donors[:keep]
}

// released clears and returns the list of stalled jobs. The caller holds e.mu, and passes the jobs to unstall after
// unlocking it.
func (e *Engine) released() []*Job {
	stalled := e.stalled
	e.stalled = nil
	return stalled
}

func unstall(jobs []*Job) {
	for _, j := range jobs {
		j.unstall()
	}
}

// summon wakes as many sleeping workers as the pending reservation still needs. The caller holds e.mu.
func (e *Engine) summon() {
	if !e.wantsDonor() {
		return
	}
	for range e.resv.cores - len(e.resv.donors) {
		w, ok := e.lot.Pop()
		if !ok {
			break
		}
		e.tellIdle()
		w.wake <- struct{}{}
	}
	e.events.Add(1) // make spinning workers notice the reservation too
}

// shrinkReservations is called when the number of workers may have decreased. Tasks that hold or need more cores than
// remain continue with fewer. The caller holds e.mu.
func (e *Engine) shrinkReservations() {
	for _, r := range e.wide {
		excess := max(0, e.wideCores()-e.target)
		r.releaseDonors(max(0, len(r.donors)-excess))
	}
	if e.resv != nil {
		e.resv.cores = min(e.resv.cores, max(1, e.target))
		e.resv.releaseDonors(0) // they donate themselves again if they are still needed
		e.summon()
	}
}

// dropReserved drops the reserved task of a job that was cancelled.
func (e *Engine) dropReserved(j *Job) {
	e.mu.Lock()
	r := e.resv
	if r == nil || r.job != j {
		e.mu.Unlock()
		return
	}
	e.resv = nil
	r.releaseDonors(0)
	stalled := e.released()
	e.mu.Unlock()
	unstall(stalled)
	r.piece.chunk.drop(r.piece)
	j.unitDone()
}
