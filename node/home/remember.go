package home

import (
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// This file has what a table remembers of jobs that have ended: all, until one of the limits is reached, or for as long as Table.Remember says.

// jobEnded counts a job out.
func (t *Table) jobEnded(j *Job) {
	t.mu.Lock()
	t.finished++
	j.finished = true
	postponed := t.cancels > 0
	if t.expiry == nil {
		t.expireIn(t.Remember) // jobs that end later are due later
	}
	t.mu.Unlock()
	if !postponed {
		t.forgetOld(1)
	}
}

// expireIn has forgetLate be called. t.mu is held.
func (t *Table) expireIn(d time.Duration) {
	if t.Remember > 0 && !t.closed {
		t.expiry = time.AfterFunc(d, func() { t.later.put(t.forgetLate) })
	}
}

// forgetLate lets go of the jobs that ended longer ago than Remember.
func (t *Table) forgetLate() {
	if t.Remember == 0 {
		return
	}
	now := time.Now()
	t.forget(func(j *Job) (due, enough bool) {
		at := j.Ended()
		return !at.IsZero() && now.Sub(at) >= t.Remember, false
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expiry = nil
	next := time.Duration(math.MaxInt64)
	for _, j := range t.jobs {
		if at := j.Ended(); !at.IsZero() {
			next = min(next, max(time.Second, t.Remember-now.Sub(at)))
		}
	}
	if next < math.MaxInt64 {
		t.expireIn(next)
	}
}

// forgetOld lets go of the oldest ended jobs beyond the limits. So many stay however large they are: until a new one needs their room.
func (t *Table) forgetOld(stay int) {
	t.forget(func(*Job) (due, enough bool) {
		return true, t.finished <= MaxFinished && (t.finished <= stay || t.tasks <= MaxAllTasks/2 && t.bodies <= MaxAllBodies/2)
	})
}

// forget lets go of jobs that have ended and are due, from the oldest on, until which says that it is enough.
func (t *Table) forget(which func(*Job) (due, enough bool)) {
	t.mu.Lock()
	var forgotten []core.Event
	for i := 0; i < len(t.jobs); {
		j := t.jobs[i]
		due, enough := which(j)
		if enough {
			break
		}
		if !due || !j.finished || !j.forget() {
			i++
			continue
		}
		t.jobs = slices.Delete(t.jobs, i, i+1)
		delete(t.records, j.ID)
		if x := j.linked.Load(); x != nil {
			x.job.Store(nil)
		}
		t.finished--
		t.tasks -= j.N
		t.bodies -= j.size
		t.kept -= j.dropKept()
		forgotten = append(forgotten, core.Forget{Job: j.ID})
		if j.terms.Durable {
			j.store.forget(j) // which makes the journal shorter, if much of it is not needed any more
		}
	}
	t.mu.Unlock()
	if len(forgotten) > 0 {
		_ = t.driver.Tell(forgotten...) // an ended driver has forgotten everything
	}
}
