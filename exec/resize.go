package exec

import (
	"fmt"
	"slices"
	"time"
)

// Resize sets the number of workers, from 1 to MaxWorkers. Additional workers start immediately. Surplus workers retire
// when their turns end, or at the latest when their tasks return.
func (e *Engine) Resize(workers int) error {
	if workers < 1 || workers > MaxWorkers {
		return fmt.Errorf("exec: cannot resize to %d workers; the number must be between 1 and %d", workers, MaxWorkers)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return ErrClosed
	}
	e.setTarget(workers)
	return nil
}

// Workers returns the number of workers that was last requested.
func (e *Engine) Workers() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.target
}

// setTarget sets the requested number of workers to n. It starts missing workers and wakes surplus workers so that they
// retire. The caller holds e.mu.
func (e *Engine) setTarget(n int) {
	e.target = n
	e.lot.SetLimit(n / 2)
	e.shrinkReservations()
	for len(e.workers) < e.due() {
		e.hire()
	}
	e.dismissSleepers()
}

// dismissSleepers wakes one sleeping worker for each surplus worker, so that it retires. The caller holds e.mu.
func (e *Engine) dismissSleepers() {
	for surplus := len(e.workers) - e.due(); surplus > 0; surplus-- {
		w, ok := e.lot.Pop()
		if !ok {
			return // the remaining surplus workers retire when their turns end
		}
		e.tellIdle()
		w.wake <- struct{}{}
	}
}

// hire adds a worker and a stack that holds it. The caller holds e.mu.
func (e *Engine) hire() *worker {
	id := slices.Index(e.slots, false)
	if id < 0 {
		id = len(e.slots)
		e.slots = append(e.slots, false)
	}
	e.slots[id] = true
	w := &worker{id: id, wake: make(chan struct{}, 1)}
	w.rng.Seed(uint64(id)+1, uint64(time.Now().UnixNano()))
	e.workers = append(e.workers, w)
	e.size.Store(int64(len(e.workers)))
	e.give(w)
	return w
}

// surplus reports whether there are more workers than there should be.
func (e *Engine) surplus() bool { return len(e.workers) > e.due() }

// due returns how many workers there should be, including substitutes.
func (e *Engine) due() int { return e.target + e.extra }

// retire removes w permanently. The caller holds e.mu, and the stack that holds w must drop it.
func (e *Engine) retire(w *worker) {
	if w.searching {
		e.endSearch(w)
	}
	e.slots[w.id] = false
	i := slices.Index(e.workers, w)
	e.workers = slices.Delete(e.workers, i, i+1)
	e.size.Store(int64(len(e.workers)))
	// w may have been woken for work that it will not do now.
	if !e.queue.Empty() {
		e.wakeOne()
	}
}

// Idle returns the number of workers that are asleep for lack of work. It excludes workers that are still searching and
// workers that are reserved for a task with several cores. It costs one atomic load.
func (e *Engine) Idle() int { return int(e.idle.count.Load()) }

// tellIdle publishes the number of sleeping workers and calls the Config.Idle hook if it has changed. The caller holds
// e.mu, which ensures that the last call of the hook carries the current number.
func (e *Engine) tellIdle() {
	n := e.lot.Idle()
	if int(e.idle.count.Load()) == n {
		return
	}
	e.idle.count.Store(int32(n))
	if e.idle.hook != nil {
		e.idle.hook(n)
	}
}
