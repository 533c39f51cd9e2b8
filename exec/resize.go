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
	e.setTargetWorkers(workers)
	return nil
}

// Workers returns the number of workers that was last requested.
func (e *Engine) Workers() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.targetWorkers
}

// setTargetWorkers sets the requested number of workers to n. It starts missing workers and wakes surplus workers so
// that they retire. The caller holds e.mu.
func (e *Engine) setTargetWorkers(n int) {
	e.targetWorkers = n
	e.parkingLot.SetLimit(n / 2)
	e.shrinkReservations()
	for len(e.workers) < e.wantedWorkers() {
		e.addWorker()
	}
	e.wakeSurplusWorkers()
}

// wakeSurplusWorkers wakes one sleeping worker for each surplus worker, so that it retires. The caller holds e.mu.
func (e *Engine) wakeSurplusWorkers() {
	for surplus := len(e.workers) - e.wantedWorkers(); surplus > 0; surplus-- {
		w, ok := e.parkingLot.Pop()
		if !ok {
			return // the remaining surplus workers retire when their turns end
		}
		e.publishIdleCount()
		w.wake <- struct{}{}
	}
}

// addWorker adds a worker and a stack that holds it. The caller holds e.mu.
func (e *Engine) addWorker() *worker {
	id := slices.Index(e.idInUse, false)
	if id < 0 {
		id = len(e.idInUse)
		e.idInUse = append(e.idInUse, false)
	}
	e.idInUse[id] = true
	w := &worker{id: id, wake: make(chan struct{}, 1)}
	w.rng.Seed(uint64(id)+1, uint64(time.Now().UnixNano()))
	e.workers = append(e.workers, w)
	e.numWorkers.Store(int64(len(e.workers)))
	e.handOffWorker(w)
	return w
}

// hasSurplusWorkers reports whether there are more workers than there should be.
func (e *Engine) hasSurplusWorkers() bool { return len(e.workers) > e.wantedWorkers() }

// wantedWorkers returns how many workers there should be, including those added for blocked tasks (substitutes).
func (e *Engine) wantedWorkers() int { return e.targetWorkers + e.substitutes }

// retireWorker removes w permanently. The caller holds e.mu, and the stack that holds w must drop it.
func (e *Engine) retireWorker(w *worker) {
	if w.searching {
		e.endSearch(w)
	}
	e.idInUse[w.id] = false
	i := slices.Index(e.workers, w)
	e.workers = slices.Delete(e.workers, i, i+1)
	e.numWorkers.Store(int64(len(e.workers)))
	// w may have been woken for work that it will not do now.
	if !e.queue.Empty() {
		e.wakeOne()
	}
}

// Idle returns the number of workers that are asleep for lack of work. It excludes workers that are still searching and
// workers that are reserved for a task with several cores. It costs one atomic load.
func (e *Engine) Idle() int { return int(e.idle.count.Load()) }

// publishIdleCount publishes the number of sleeping workers and calls the Config.Idle hook if it has changed. The
// caller holds e.mu, which ensures that the last call of the hook carries the current number.
func (e *Engine) publishIdleCount() {
	n := e.parkingLot.Idle()
	if int(e.idle.count.Load()) == n {
		return
	}
	e.idle.count.Store(int32(n))
	if e.idle.hook != nil {
		e.idle.hook(n)
	}
}
