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
	t.numFinished++
	j.countedFinished = true
	postponed := t.activeCancels > 0
	if t.expiry == nil {
		t.scheduleExpiry(t.Remember) // jobs that end later are due later
	}
	t.mu.Unlock()
	if !postponed {
		t.forgetExcess(1)
	}
}

// scheduleExpiry has forgetExpired be called. t.mu is held.
func (t *Table) scheduleExpiry(d time.Duration) {
	if t.Remember > 0 && !t.closed {
		t.expiry = time.AfterFunc(d, func() { t.deferred.push(t.forgetExpired) })
	}
}

// forgetExpired lets go of the jobs that ended longer ago than Remember.
func (t *Table) forgetExpired() {
	if t.Remember == 0 {
		return
	}
	now := time.Now()
	t.forgetJobs(func(j *Job) (due, enough bool) {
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
		t.scheduleExpiry(next)
	}
}

// forgetExcess lets go of the oldest ended jobs beyond the limits. So many stay however large they are: until a new one needs their room.
func (t *Table) forgetExcess(stay int) {
	t.forgetJobs(func(*Job) (due, enough bool) {
		return true, t.numFinished <= MaxFinished && (t.numFinished <= stay || t.numTasks <= MaxAllTasks/2 && t.bodyBytes <= MaxAllBodies/2)
	})
}

// forgetJobs lets go of jobs that have ended and are due, from the oldest on, until which says that it is enough.
func (t *Table) forgetJobs(which func(*Job) (due, enough bool)) {
	t.mu.Lock()
	var forgotten []core.Event
	for i := 0; i < len(t.jobs); {
		j := t.jobs[i]
		due, enough := which(j)
		if enough {
			break
		}
		if !due || !j.countedFinished || !j.tryForget() {
			i++
			continue
		}
		t.jobs = slices.Delete(t.jobs, i, i+1)
		delete(t.entries, j.ID)
		if x := j.deps.Load(); x != nil {
			x.job.Store(nil)
		}
		t.numFinished--
		t.numTasks -= j.N
		t.bodyBytes -= j.size
		t.outputBytes -= j.dropOutputs()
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
