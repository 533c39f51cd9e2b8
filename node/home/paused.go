package home

import (
	"context"
	"fmt"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file holds jobs back that come back from the journal and may do harm: those with which the node ends again and again, and those of which the
// journal has lost something, which may have been an outcome or a cancel.
//
// The journal has how often the node ended without warning and without an outcome of the job in between. It is counted ahead: a process writes at its
// beginning what holds if it is killed, and at an orderly end what held before. An outcome sets it to 0.

// maxCrashes is with how many such ends a job comes back paused.
const maxCrashes = 3

// reasonLostTask is the reason of a task that cannot run any more.
const reasonLostTask = "the task's definition was in a damaged part of the journal"

// A pauseRecord is what a job comes back with.
type pauseRecord struct {
	//lint:ignore U1000 msgpack reads it
	_msgpack struct{} `msgpack:",as_array"`
	Job      int
	Ends     uint8
	Why      string
}

// recordStartup counts this process, and pauses jobs that should not go on.
func (t *Table) recordStartup() {
	var some []jobChange
	for _, j := range t.Jobs() {
		j.mu.Lock()
		if j.endedAt.IsZero() {
			if j.crashes >= maxCrashes && j.pauseReason == "" {
				j.pauseReason = fmt.Sprintf("the node crashed or was killed %d times in a row before any task of the job finished", j.crashes)
			}
			if j.priorCrashes = j.crashes; j.pauseReason == "" {
				j.crashes++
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
			c.job.crashes = c.job.priorCrashes
			c.job.mu.Unlock()
		}
	}
	if err := t.store.log.Reserve(0); err != nil {
		t.store.pauseJobs(err)
	}
}

// recordCleanShutdown takes the count of begins back: the node ends in order.
func (t *Table) recordCleanShutdown() {
	for _, j := range t.Jobs() {
		j.mu.Lock()
		if j.store == t.store && j.endedAt.IsZero() && j.crashes != j.priorCrashes {
			j.crashes = j.priorCrashes
			t.store.enqueue(jobChange{job: j, savePause: true})
		}
		j.mu.Unlock()
	}
}

// markDamaged pauses the jobs that are open where some of the journal is lost.
func (r *replayer) markDamaged(why error) {
	r.damaged = true
	for _, j := range r.jobs {
		if j.counts.Ended() < j.N {
			j.damaged = true
			j.pauseReason = fmt.Sprintf("some of the job's records may be lost, including task outcomes or a cancellation: %v", why)
		}
	}
}

// failLostTasks ends the tasks of which the journal has lost what they are.
func (j *replayedJob) failLostTasks() {
	for i, b := range j.tasks.all() {
		if b == nil && j.outcomes.at(i).state == 0 {
			at := uint64(i)
			j.storeOutcome(&spanOutcome{Span: core.Span{Lo: at, Hi: at + 1}, outcome: outcome{state: task.Failed, reason: reasonLostTask}})
		}
	}
}

// Paused returns why the job was paused when its node came back; empty: it goes on.
func (j *Job) Paused() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.pauseReason
}

// Continue has a job go on that is Paused, or start before its time. It returns when that is on disk, or with the cause of ctx; then the job goes on a little later.
func (j *Job) Continue(ctx context.Context) error {
	j.mu.Lock()
	paused, early := j.pauseReason != "", j.notBeforeReason() != ""
	j.pauseReason, j.crashes, j.priorCrashes = "", 1, 0
	if early && !paused {
		j.notBefore.Store(0)
		j.startedEarly = true
	}
	j.mu.Unlock()
	if !paused && !early {
		return nil
	}
	if j.store == nil {
		j.syncPause()
		return nil
	}
	done := make(chan struct{})
	j.store.enqueue(jobChange{job: j, savePause: true, onWritten: func() {
		j.syncPause()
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
