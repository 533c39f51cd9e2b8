package exec

import "slices"

// wideAdmission tracks wide tasks, which hold more than one core. All fields are guarded by Engine.mu.
//
// Only one reservation at a time collects workers, as their turns end, so two tasks can never each hold half of their
// cores and wait for the other half. A reservation does not collect while the running wide tasks leave too few workers
// for it, because those tasks may themselves need a worker to resume after a join or the end of a turn.
type wideAdmission struct {
	collecting  *reservation
	runningWide []*reservation // reservations of running tasks that hold more than one worker
	// stalledJobs lists the jobs in which the next task is waiting while another task reserves workers. Their queues
	// offer no pieces until a reservation completes, is dropped or releases its workers.
	stalledJobs []*Job
}

// A reservation collects and then holds the workers for one task that needs several cores (a wide task).
type reservation struct {
	job         *Job
	piece       piece // the single task, which Job.runningUnits already counts
	cores       int
	donors      []*worker // the collected workers; each sleeps while the task runs, and its turn pays for a core
	suspendedAt int64     // when the task was suspended; on resumption, donors are charged from this time
}

// admitAndRun runs p, a piece with a single task that needs several cores, as soon as its cores are available, which
// may be after admitAndRun returns. It returns false if the task had to go back into the job's queue.
func (c *Ctx) admitAndRun(p piece) bool {
	switch c.e.tryReserve(c.job.Load(), p) {
	case admitReserved:
		return true // the last worker that the task collects will run it
	case admitDropped:
		c.runUnit(p) // drops the task, since the job is cancelled
		return true
	default:
		c.job.Load().stallInbox(p)
		c.job.Load().unitDone()
		return false
	}
}

type admitResult int

const (
	admitReserved admitResult = iota // the task is now collecting its workers
	admitRefused                     // another task is already collecting workers
	admitDropped                     // the task's job was cancelled
)

// tryReserve tries to start collecting workers for a task that needs several cores, which a worker has taken from its
// job's queue.
func (e *Engine) tryReserve(j *Job, p piece) admitResult {
	e.mu.Lock()
	defer e.mu.Unlock()
	if j.cancelled() {
		return admitDropped
	}
	if e.collecting != nil {
		e.stalledJobs = append(e.stalledJobs, j)
		return admitRefused
	}
	e.collecting = &reservation{job: j, piece: p, cores: min(p.chunk.cores, max(1, e.targetWorkers))}
	e.wakeDonors()
	return admitReserved
}

// stallInbox returns p to the job's queue (inbox) and stops the inbox from offering pieces until unstallInbox is
// called. The job stays in the fair queue for work that it has already started.
func (j *Job) stallInbox(p piece) {
	j.inbox.mu.Lock()
	j.e.mu.Lock()
	j.inbox.stalled = slices.Contains(j.e.stalledJobs, j) // false if the job has been released in the meantime
	j.e.mu.Unlock()
	j.unmarkInboxIfEmpty()
	j.inbox.mu.Unlock()
	j.putBack(p)
}

// unstallInbox lets workers take pieces from the job's queue again, after stallInbox.
func (j *Job) unstallInbox() {
	j.inbox.mu.Lock()
	j.inbox.stalled = false
	announce := j.markInbox()
	j.inbox.mu.Unlock()
	if announce {
		j.e.announce(j)
	}
}

// needsDonor reports whether a task that needs several cores may collect workers now. The caller holds e.mu.
func (e *Engine) needsDonor() bool {
	return e.collecting != nil && (e.collecting.cores == 1 || e.collecting.cores+e.wideCores() <= e.targetWorkers)
}

// wideCores returns the total number of workers held by running tasks that need several cores.
func (e *Engine) wideCores() (n int) {
	for _, r := range e.runningWide {
		n += 1 + len(r.donors)
	}
	return n
}

// donateWorker gives w to the task that is reserving several cores, if there is one. The last worker that the task
// needs takes a turn and runs it; earlier workers (donors) block in donateWorker until they are released. It returns
// true if the caller should re-examine the state of w, which may now have a turn. The caller holds e.mu.
func (e *Engine) donateWorker(w *worker) bool {
	if !e.needsDonor() {
		return false
	}
	e.endSearch(w)
	r := e.collecting
	if len(r.donors)+1 < r.cores {
		r.donors = append(r.donors, w)
		w.asleep = true
		e.mu.Unlock()
		<-w.wake
		e.mu.Lock()
		w.asleep = false
		e.settleTurn(w, true)
		return true
	}
	e.collecting = nil
	e.beginTurn(w, e.queue.TakeFor(r.job.fair))
	w.reservation = r
	if len(r.donors) > 0 {
		e.runningWide = append(e.runningWide, r)
	}
	e.beginDonorTurns(r, e.now())
	stalled := e.takeStalledJobs()
	e.mu.Unlock()
	unstallJobs(stalled)
	e.mu.Lock()
	return true
}

// runReserved runs a task that needs several cores, once it has collected all its workers.
func (c *Ctx) runReserved(r *reservation) {
	defer c.e.releaseReservation(r)
	defer func() { c.reservation = nil }()
	c.reservation = r
	c.runUnit(r.piece)
}

// beginDonorTurns starts a turn for each worker that r has collected, charged to r's job from the time since. The
// caller holds e.mu.
func (e *Engine) beginDonorTurns(r *reservation, since int64) {
	for _, d := range r.donors {
		e.beginTurn(d, e.queue.TakeFor(r.job.fair))
		d.turnStart = since
	}
}

// suspendWide settles the turns of the workers reserved for a task with several cores, when the task's stack gives up
// its own worker. The suspended time is charged later, in resumeWide. If the job were charged continuously, it might
// never get another turn, and the task would never finish.
func (e *Engine) suspendWide(r *reservation) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, d := range r.donors {
		e.settleTurn(d, true)
	}
	r.suspendedAt = e.now()
}

// resumeWide restarts the turns of the workers reserved for a task with several cores, when the task's stack has a
// worker again.
func (e *Engine) resumeWide(r *reservation) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.beginDonorTurns(r, r.suspendedAt)
}

// releaseReservation frees the workers reserved for a task with several cores that has finished.
func (e *Engine) releaseReservation(r *reservation) {
	e.mu.Lock()
	e.runningWide = slices.DeleteFunc(e.runningWide, func(x *reservation) bool { return x == r })
	r.releaseDonors(0)
	stalled := e.takeStalledJobs()
	e.wakeDonors()
	e.mu.Unlock()
	unstallJobs(stalled)
}

// releaseDonors releases the workers that r has collected, except for as many as keep specifies. The caller holds e.mu.
func (r *reservation) releaseDonors(keep int) {
	for _, w := range r.donors[keep:] {
		w.wake <- struct{}{}
	}
	r.donors = r.donors[:keep]
}

// takeStalledJobs clears and returns the list of jobs that wait while another task reserves workers. The caller holds
// e.mu, and passes the jobs to unstallJobs after unlocking it.
func (e *Engine) takeStalledJobs() []*Job {
	stalled := e.stalledJobs
	e.stalledJobs = nil
	return stalled
}

func unstallJobs(jobs []*Job) {
	for _, j := range jobs {
		j.unstallInbox()
	}
}

// wakeDonors wakes as many sleeping workers as the task that is reserving several cores still needs. The caller holds
// e.mu.
func (e *Engine) wakeDonors() {
	if !e.needsDonor() {
		return
	}
	for range e.collecting.cores - len(e.collecting.donors) {
		w, ok := e.parkingLot.Pop()
		if !ok {
			break
		}
		e.publishIdleCount()
		w.wake <- struct{}{}
	}
	e.announcements.Add(1) // make spinning workers notice the reservation too
}

// shrinkReservations is called when the number of workers may have decreased. Tasks that hold or need more cores than
// remain continue with fewer. The caller holds e.mu.
func (e *Engine) shrinkReservations() {
	for _, r := range e.runningWide {
		excess := max(0, e.wideCores()-e.targetWorkers)
		r.releaseDonors(max(0, len(r.donors)-excess))
	}
	if e.collecting != nil {
		e.collecting.cores = min(e.collecting.cores, max(1, e.targetWorkers))
		e.collecting.releaseDonors(0) // the workers are collected again if the task still needs them
		e.wakeDonors()
	}
}

// dropReserved drops a task that is reserving several cores, because its job was cancelled.
func (e *Engine) dropReserved(j *Job) {
	e.mu.Lock()
	r := e.collecting
	if r == nil || r.job != j {
		e.mu.Unlock()
		return
	}
	e.collecting = nil
	r.releaseDonors(0)
	stalled := e.takeStalledJobs()
	e.mu.Unlock()
	unstallJobs(stalled)
	r.piece.chunk.drop(r.piece)
	j.unitDone()
}
