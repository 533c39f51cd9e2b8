package home

import (
	"math"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/steal/core"
)

// This file decides when the table forgets finished jobs: when a limit is reached, or when Table.Remember has passed.
// Jobs are forgotten in the order in which they ended. In the order of submission, a long job that outlasts many short
// ones would be forgotten at the moment when it ends, before anybody could read its outcome.

// A retentionState holds the facts that decide how long the table remembers a job.
type retentionState struct {
	hasHandle  atomic.Bool // see NoteHandle
	isListed   bool        // the job has been added to Table.jobs, which may be after its end; guarded by Table.mu
	isArchived bool        // archiveFinished has seen the job; guarded by Table.mu

	// Job.mu guards the fields below.
	finishedSize int64 // caches memorySize; 0 if unknown
	pins         int   // while positive, the table does not forget the job; see Hold
}

// jobEnded counts a job as finished, and forgets older jobs if the table is over its limits.
func (t *Table) jobEnded(j *Job) {
	t.mu.Lock()
	if t.entries[j.ID] == tableEntry(j) { // otherwise Part has removed the job
		t.finished = append(t.finished, j)
	}
	t.scheduleArchiving()
	postponed := t.activeCancels > 0
	if t.expiryTimer == nil {
		t.scheduleExpiry(t.Remember) // jobs that end later also expire later
	}
	t.mu.Unlock()
	if !postponed {
		t.forgetExcess(1)
	}
}

// addRestoredFinished counts a restored job as finished, at the position of the time when it ended. t.mu must be held.
func (t *Table) addRestoredFinished(j *Job) {
	at := sort.Search(len(t.finished), func(i int) bool { return t.finished[i].Ended().After(j.progress.endedAt) })
	t.finished = slices.Insert(t.finished, at, j)
}

// scheduleExpiry arranges for forgetExpired to run after d. t.mu must be held.
func (t *Table) scheduleExpiry(d time.Duration) {
	if t.Remember > 0 && !t.closed {
		t.expiryTimer = time.AfterFunc(d, func() { t.backgroundQueue.push(t.forgetExpired) })
	}
}

// forgetExpired forgets the jobs that ended at least Remember ago, and schedules its next run.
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
	t.expiryTimer = nil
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

// forgetExcess forgets the jobs that ended first until the table is within its limits. It retains stay finished jobs
// however large they are; these are dropped only when a new job needs the room.
func (t *Table) forgetExcess(stay int) {
	t.forgetJobs(func(*Job) (due, enough bool) {
		n := len(t.finished)
		return true, n <= MaxFinished && (n <= stay || t.numTasks <= defaults.MaxNodeTasks/2 && t.bodyBytes <= MaxAllBodies/2)
	})
}

// makeRoom forgets the jobs that ended first until the given tasks, with size bytes of arguments, fit into the table. It
// forgets nothing if the unfinished jobs leave too little room anyway.
func (t *Table) makeRoom(tasks int, size int64) {
	fits := func(usedTasks int, usedBytes int64) bool {
		return usedTasks+tasks <= defaults.MaxNodeTasks && usedBytes+size <= MaxAllBodies
	}
	t.mu.RLock()
	usedTasks, usedBytes := t.numTasks, t.bodyBytes
	for i := 0; i < len(t.finished) && !fits(usedTasks, usedBytes); i++ {
		usedTasks -= t.finished[i].Len()
		usedBytes -= t.finished[i].spec.size
	}
	t.mu.RUnlock()
	if fits(usedTasks, usedBytes) {
		t.forgetJobs(func(*Job) (due, enough bool) { return true, fits(t.numTasks, t.bodyBytes) })
	}
}

// forgetJobs visits the finished jobs in the order in which they ended, and forgets each job that which reports as due.
// It stops when which reports enough.
func (t *Table) forgetJobs(which func(*Job) (due, enough bool)) {
	t.mu.Lock()
	var forgotten []core.Event
	var files []uint64
	for i := 0; i < len(t.finished); {
		j := t.finished[i]
		due, enough := which(j)
		if enough {
			break
		}
		if !due || !j.retention.isListed || !j.tryForget() {
			i++
			continue
		}
		listedAt := slices.Index(t.jobs, j)
		t.jobs, t.finished = slices.Delete(t.jobs, listedAt, listedAt+1), slices.Delete(t.finished, i, i+1)
		delete(t.entries, j.ID)
		if x := j.links.depEntry.Load(); x != nil {
			x.job.Store(nil)
		}
		t.numTasks -= j.Len()
		t.bodyBytes -= j.spec.size
		t.outputBytes -= j.releaseOutputs()
		forgotten, files = append(forgotten, core.Forget{Job: j.ID}), append(files, j.ID.Seq)
		if j.spec.terms.Durable {
			j.store.forget(j) // may trigger a compaction of the journal
		}
	}
	t.mu.Unlock()
	for _, job := range files {
		t.Outputs.Delete(job)
	}
	if len(forgotten) > 0 {
		_ = t.driver.Tell(forgotten...) // a stopped driver has no jobs to forget
	}
}
