package exec

import (
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/park"
)

// A worker is the right to one core. A stack holds it while it runs; when the
// stack blocks, it hands the worker to another stack. So a worker is a small
// record that travels between goroutines, as a P does in the Go runtime.
type worker struct {
	id   int           // the worker's number, the lowest that was free when it was created
	wake chan struct{} // wakes the sleeping worker; capacity 1, so that an early wake-up is not lost

	// These fields are owned by the stack that holds the worker.
	rng           rand.PCG
	nextStack     *Ctx // a stack that this worker has just made ready, and will resume next
	directResumes int
	reservation   *reservation // a task with several cores that has all its workers, and runs first in the turn
	// stealCredit is the nanoseconds by which stolen work has exceeded the cost of stealing, up to maxStealCredit.
	stealCredit  int64
	backoffUntil int64 // engine time before which the worker does not steal

	// These fields describe the current turn. The stack that holds the worker writes them under Engine.mu and reads
	// them without it. The watchdog reads them under Engine.mu.
	job          *Job
	turn         fair.Turn // the job's advance charge; zero while job is set if it has already been settled
	turnStart    int64     // when the turn began, engine time
	turnDeadline int64     // when the turn expires, engine time

	// Guarded by Engine.mu.
	searching bool // the worker is looking for work; counted in parkingLot and in hungryWorkers
	asleep    bool // the worker sleeps, either idle or reserved for a task with several cores

	// overdue is set by the watchdog when the worker's turn has expired. The stack polls it between tasks.
	overdue atomic.Bool
	stack   atomic.Pointer[Ctx] // the stack that holds or last held the worker; initially nil
}

// workerSet is the set of workers. All fields are guarded by Engine.mu.
type workerSet struct {
	workers       []*worker
	targetWorkers int          // requested number of workers
	substitutes   int          // number of extra workers that replace tasks blocked outside Ctx.Block
	idInUse       []bool       // for each worker number (worker.id), whether a worker has it
	numWorkers    atomic.Int64 // len(workers), for readers without the lock
	parkingLot    park.Lot[*worker]
	closed        bool
	draining      bool // Close is no longer waiting for tasks; the remaining workers retire as their tasks return
}

// spinRounds is how many times an idle worker polls Engine.announcements before it sleeps, and spinPause is the number
// of empty loop iterations between polls. Together they take a few microseconds, about the cost of a wake-up.
const (
	spinRounds = 48
	spinPause  = 64
)

// nextTurn settles the turn of w, if it has one, and waits for another. It returns true when w has a turn and false
// when w has been retired. The calling stack holds w and has no task in progress. found is false if the worker is
// leaving its job because it found no work.
func (e *Engine) nextTurn(w *worker, found bool) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.settleTurn(w, found)
	if e.draining {
		e.retireIdleWorkers() // w was counted as running a task until now
	}
	spun := false
	for {
		switch {
		case w.reservation != nil:
			return true // w has completed a reservation and begun its turn
		case e.hasSurplusWorkers():
			e.retireWorker(w)
			return false
		case e.donateWorker(w):
			spun = false
		case e.takeTurn(w):
			return true
		case !spun && e.beginSearch(w):
			spun = true
			e.spin()
		default:
			e.endSearch(w)
			e.sleep(w)
			spun = false
		}
	}
}

// settleTurn ends the turn of w. If the worker found no work and none of the job's stacks or its queue is marked as
// having any, it also takes the job out of the fair queue. The caller holds e.mu.
func (e *Engine) settleTurn(w *worker, found bool) {
	j := w.job
	if j == nil {
		return
	}
	if !found && !j.presence.Any() {
		j.fair.SetWant(false)
	}
	if w.turn.Job != nil {
		e.queue.Settle(w.turn, e.slotTime(w))
		w.turn = fair.Turn{}
	}
	w.job = nil
}

// slotTime returns the time that the turn of w has held its core so far.
func (e *Engine) slotTime(w *worker) time.Duration { return time.Duration(e.now() - w.turnStart) }

// takeTurn takes a turn for w if a job wants one. The caller holds e.mu.
func (e *Engine) takeTurn(w *worker) bool {
	t, ok := e.queue.Take()
	if !ok {
		return false
	}
	e.beginTurn(w, t)
	if e.parkingLot.Idle() > 0 {
		// Other workers are asleep. Until w finds its first task, it counts as the searcher responsible for waking the
		// next worker.
		e.beginSearch(w)
	}
	return true
}

// beginTurn starts a turn that was taken. The caller holds e.mu.
func (e *Engine) beginTurn(w *worker, t fair.Turn) {
	w.turn = t
	w.job = t.Job.Owner.(*Job)
	w.turnStart = e.now()
	w.turnDeadline = w.turnStart + int64(t.Paid())
	w.overdue.Store(false)
	e.wakeWatchdog()
}

// renewTurn tries to extend the expired turn of w when its job has more work, and reports whether it did. If not, the
// turn has been settled, and the caller must put back its remaining work and take a new turn.
func (e *Engine) renewTurn(w *worker) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	w.overdue.Store(false)
	if e.hasSurplusWorkers() || e.needsDonor() || w.job.cancelled() {
		e.queue.Settle(w.turn, e.slotTime(w))
		w.turn = fair.Turn{}
		return false
	}
	same := e.queue.Renew(&w.turn, e.slotTime(w))
	if !same {
		w.turn = fair.Turn{}
		return false
	}
	w.turnStart = e.now()
	w.turnDeadline = w.turnStart + int64(w.turn.Paid())
	return true
}

// foundFirstTask ends the search of w, which has found its first task, and wakes a sleeper if there is more work. So
// wake-ups spread from worker to worker.
func (e *Engine) foundFirstTask(w *worker) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.endSearch(w)
	others := e.queue.Queued()
	if w.job.fair.Queued() {
		others--
	}
	if (others > 0 || w.job.presence.Any()) && e.wakeOne() {
		flushRunnext()
	}
}

// flushRunnext lets an idle processor pick up a goroutine that the caller has just woken, when the caller itself keeps
// running. Go holds the most recently woken goroutine back until the caller blocks, and lets idle processors take it
// only after about 50 µs. Starting an empty goroutine displaces it from that slot.
func flushRunnext() { go func() {}() }

// announce queues j as having work, and reports whether it woke a worker. It is called after the work has been
// published and the bit that shows where it is (park.Presence) has gone from clear to set.
func (e *Engine) announce(j *Job) (woken bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.announcements.Add(1)
	j.fair.SetWant(true)
	return e.wakeOne()
}

// wakeOne wakes a sleeping worker unless a worker is already searching. The send never blocks, because each sleeper is
// woken only once. The caller holds e.mu.
func (e *Engine) wakeOne() (woken bool) {
	w, ok := e.parkingLot.Wake()
	if ok {
		e.publishIdleCount()
		w.searching = true
		w.asleep = false
		w.wake <- struct{}{}
	}
	return ok
}

// beginSearch counts w as looking for work unless enough workers already are, and reports whether w is now searching.
// The caller holds e.mu.
func (e *Engine) beginSearch(w *worker) bool {
	if !w.searching && e.parkingLot.BeginSearch() {
		w.searching = true
		e.hungryWorkers.Add(1)
	}
	return w.searching
}

func (e *Engine) endSearch(w *worker) {
	if w.searching {
		w.searching = false
		e.parkingLot.EndSearch()
		e.hungryWorkers.Add(-1)
	}
}

// spin releases e.mu for a few microseconds, or until new work is announced.
func (e *Engine) spin() {
	seen := e.announcements.Load()
	e.mu.Unlock()
	for range spinRounds {
		if e.announcements.Load() != seen {
			break
		}
		busyWait(spinPause)
	}
	e.mu.Lock()
}

// sleep releases e.mu until w is woken. The caller found the fair queue empty while holding the lock, so any later
// announcement sees w among the sleepers.
func (e *Engine) sleep(w *worker) {
	e.parkingLot.Sleep(w)
	e.publishIdleCount()
	e.hungryWorkers.Add(1)
	w.asleep = true
	e.mu.Unlock()
	<-w.wake
	e.mu.Lock()
	w.asleep = false
	if !w.searching {
		e.hungryWorkers.Add(-1) // woken for some reason other than new work
	}
}

// busyWait burns about n cycles without touching shared memory.
//
//go:noinline
func busyWait(n int) {
	for range n {
	}
}
