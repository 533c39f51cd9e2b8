package home

import (
	"context"
	"fmt"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file pauses restored jobs that could do harm if they continued. One kind is a job during which the node crashes
// repeatedly. The other is a job that has lost journal records, which may have included an outcome or a cancellation.
//
// For each job the journal stores how many times in a row the node has crashed without recording an outcome of the job.
// Crashes are counted in advance: a process increments the count at startup, and restores it at a clean shutdown. An
// outcome resets the count to 0.

// MaxCrashes is the number of consecutive crashes of the node, without an outcome of a job, after which that job is
// restored as paused.
const MaxCrashes = 3

// reasonLostTask is the failure reason of a task that lost its definition with a damaged part of the journal.
const reasonLostTask = "the task's definition was in a damaged part of the journal"

// A pauseRecord is the journal's record of why a job is paused, and of how often in a row the node has crashed during
// the job.
type pauseRecord struct {
	//lint:ignore U1000 msgpack reads it
	_msgpack struct{} `msgpack:",as_array"`
	Job      int
	Ends     uint8
	Why      string
}

// countCrashAndMaybePause increments each unfinished job's count of consecutive node crashes, and pauses the jobs that have
// reached MaxCrashes.
func (t *Table) countCrashAndMaybePause() {
	var some []jobChange
	for _, j := range t.Jobs() {
		j.mu.Lock()
		if j.endedAt.IsZero() {
			if j.nodeCrashes >= MaxCrashes && j.pauseReason == "" {
				j.pauseReason = fmt.Sprintf("the node crashed or was killed %d times in a row before any task of the job finished", j.nodeCrashes)
			}
			if j.nodeCrashesAtStartup = j.nodeCrashes; j.pauseReason == "" {
				j.nodeCrashes++
			}
			some = append(some, jobChange{job: j, savePause: true})
		}
		j.mu.Unlock()
	}
	if len(some) == 0 {
		return
	}
	if err := t.store.write(some, t.store.append); err != nil {
		t.store.Warn("cannot record this node's restart in the journal of jobs", err)
		for _, c := range some {
			c.job.mu.Lock()
			c.job.nodeCrashes = c.job.nodeCrashesAtStartup
			c.job.mu.Unlock()
		}
	}
	if err := t.store.log.Reserve(0); err != nil {
		t.store.pauseJobs(journalName, err)
	}
}

// recordCleanShutdown undoes countCrashAndMaybePause's increments of the jobs' crash counts.
func (t *Table) recordCleanShutdown() {
	for _, j := range t.Jobs() {
		j.mu.Lock()
		if j.store == t.store && j.endedAt.IsZero() && j.nodeCrashes != j.nodeCrashesAtStartup {
			j.nodeCrashes = j.nodeCrashesAtStartup
			t.store.enqueue(jobChange{job: j, savePause: true})
		}
		j.mu.Unlock()
	}
}

// markDamaged is called at a damaged part of the journal. It pauses the jobs that are unfinished at that point.
func (r *replayer) markDamaged(why error) {
	r.damaged = true
	for _, j := range r.jobs {
		if j.counts.Ended() < j.N {
			j.damaged = true
			j.pauseReason = fmt.Sprintf("some of the job's records may be lost, including task outcomes or a cancellation: %v", why)
		}
	}
}

// failLostTasks fails the unfinished tasks that have no definition in the journal.
func (j *replayedJob) failLostTasks() {
	for i, b := range j.tasks.all() {
		if b == nil && j.outcomes.at(i).state == 0 {
			at := uint64(i)
			j.storeOutcome(&spanOutcome{Span: core.Span{Lo: at, Hi: at + 1}, outcome: outcome{state: task.Failed, reason: reasonLostTask}})
		}
	}
}

// Paused returns why the job was paused when the node restarted, or "" if it is not paused.
func (j *Job) Paused() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.pauseReason
}

// Continue resumes a paused job, or starts a delayed job before its start time. It returns when the change is on disk.
// If ctx is done first, Continue returns its cause, and the job still resumes a little later.
func (j *Job) Continue(ctx context.Context) error {
	j.mu.Lock()
	paused, early := j.pauseReason != "", j.notBeforeReason() != ""
	j.pauseReason, j.nodeCrashes, j.nodeCrashesAtStartup = "", 1, 0
	if early && !paused {
		j.notBefore.Store(0)
		j.startedEarly = true
	}
	j.mu.Unlock()
	if !paused && !early {
		return nil
	}
	if j.store == nil {
		j.tellDriverPauseState()
		return nil
	}
	done := make(chan struct{})
	j.store.enqueue(jobChange{job: j, savePause: true, onWritten: func() {
		j.tellDriverPauseState()
		close(done)
	}})
	select {
	case <-done:
		return nil
	case <-j.done:
		return ErrEnded
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
