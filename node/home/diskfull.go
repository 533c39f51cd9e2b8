package home

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file is about a journal that cannot be written, mostly because the disk is full. Until it can be, new jobs are refused and no task of its jobs starts, here or
// at a peer. What runs goes on. The log has room set aside for what becomes of accepted jobs meanwhile:
//
//   - cancels, and outcomes without output, up to the end of the reserve,
//   - outcomes with output, and what names the files of results, up to maxReservedOutput. Further ones wait in memory, and those of peers at the peer as well. They are neither
//     shown nor acknowledged, so after a crash these tasks run again, and no output is lost.
//
// So the reserve does not grow with the jobs: only what has started by then gets an outcome, and a cancel is a few spans.

const (
	// maxReservedOutput is how many bytes of the log's reserve outcomes with output may take; the log has about twice as much.
	maxReservedOutput = 8 << 20
	// minReserveSize is from how many bytes on a new job needs room for itself: part of a job on a full disk would keep that full.
	minReserveSize = 1 << 20
)

// saveError is the error for a job that is not accepted.
func saveError(err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("cannot save the job: %w: free up space on its home node's disk", err)
	}
	return fmt.Errorf("cannot save the job: %w", err)
}

// appendReserved is append for what becomes of accepted jobs.
func (s *jobStore) appendReserved(record []byte, apply func()) error {
	s.logBytes.Add(int64(len(record)))
	err := s.log.AppendReserved(record, apply)
	if err == nil {
		s.checkSpace()
		s.reserveUsed += int64(len(record))
	}
	return err
}

// checkSpace holds the jobs back as long as the log's reserve is in use. The last record was written.
func (s *jobStore) checkSpace() {
	if err := s.log.Reserve(0); err != nil {
		s.pauseJobs(err)
		return
	}
	if s.Full() == "" {
		return
	}
	s.mu.Lock()
	s.fullReason = ""
	s.pending, s.deferred = append(s.deferred, s.pending...), nil
	s.mu.Unlock()
	s.Warn("the journal of jobs can be written again, so jobs resume", nil)
	s.table.Steer()
}

// pauseJobs has no task start until look finds room.
func (s *jobStore) pauseJobs(why error) {
	if s.Full() != "" {
		return
	}
	s.mu.Lock()
	s.fullReason, s.reserveUsed = "the journal of jobs cannot be written: "+why.Error(), 0
	s.mu.Unlock()
	s.Warn("the journal of jobs cannot be written: until disk space is freed, this node refuses new jobs and starts no more tasks of the jobs submitted to it", why)
	s.table.Steer()
}

// Full returns why no task starts; empty: tasks do.
func (s *jobStore) Full() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fullReason
}

// Steer tells the driver which jobs wait. Before there is one, Restored does.
func (t *Table) Steer() {
	if t.driver == nil {
		return
	}
	for _, j := range t.Jobs() {
		if !j.isFinished() {
			j.syncPause()
		}
	}
}

// deferIfFull reports whether a change has to wait for room, and keeps it if so.
func (s *jobStore) deferIfFull(c *jobChange) bool {
	if len(c.files) == 0 && (c.outcome == nil || len(c.outcome.outputs) == 0) || s.reserveUsed < maxReservedOutput || s.Full() == "" {
		return false
	}
	s.deferred = append(s.deferred, *c)
	return true
}

// cancelDeferred has a cancel end the tasks whose outcomes wait for room, if all others have an outcome. Else the journal would not have the cancel, and these tasks
// would run again after a crash. before is what is recorded with the cancel.
func (s *jobStore) cancelDeferred(c *jobChange, before []jobChange) {
	if len(s.deferred) == 0 || c.job.Counts().Cancelled > 0 || slices.ContainsFunc(before, func(o jobChange) bool { return o.job == c.job && o.outcome != nil && o.outcome.state == task.Cancelled }) {
		return
	}
	size := int64(0)
	s.deferred = slices.DeleteFunc(s.deferred, func(o jobChange) bool {
		if o.job != c.job || o.outcome == nil {
			return false
		}
		for _, k := range o.outcome.outputs {
			size += k.size()
		}
		o.outcome.outputs, o.outcome.outcome = nil, outcome{state: task.Cancelled, attempt: o.outcome.attempt, ran: o.outcome.ran, endedAfter: o.outcome.endedAfter, reason: "cancelled"}
		c.cancelled = append(c.cancelled, o)
		return true
	})
	s.table.mu.Lock()
	s.table.outputBytes -= size
	s.table.mu.Unlock()
}

// recheckTimer returns when to look again; nil: there is no need.
func (s *jobStore) recheckTimer() <-chan time.Time {
	if s.Full() == "" {
		return nil
	}
	return time.After(diskRetryInterval)
}

// syncPause tells the driver whether tasks of the job may start.
func (j *Job) syncPause() {
	j.pauseMu.Lock()
	defer j.pauseMu.Unlock()
	p := core.PauseJob{Job: j.ID, Halt: j.halted.Load(), Why: j.Paused()}
	if p.Why == "" {
		if p.Why = j.Waits(); p.Why != "" && !p.Halt && p.Why == j.notBeforeReason() {
			p.In = max(time.Until(j.Begins()), 1)
		}
	}
	p.On = p.Halt || p.Why != ""
	_ = j.table.driver.Tell(p) // an ended driver starts nothing
}

// Waits returns why no task of the job starts for now, although it is not Paused; empty: tasks do.
func (j *Job) Waits() string {
	if j.isFinished() {
		return ""
	}
	if why := cmp.Or(j.notBeforeReason(), j.stageWaitReason()); why != "" || j.store == nil {
		return why
	}
	return j.store.Full()
}

// Full returns why no task of the durable jobs starts; empty: tasks do.
func (t *Table) Full() string {
	if t.store == nil {
		return ""
	}
	return t.store.Full()
}
