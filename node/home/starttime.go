package home

import (
	"time"

	"github.com/filchsched/filch/steal/core"
)

// This file holds jobs back whose time has not come (Submission.At). The driver has them paused until then, and keeps room for them.

// clockCheckInterval bounds how long a job sleeps before it looks at the clock again, which may have been set, or stood still with the machine.
const clockCheckInterval = 10 * time.Second

// Begins is before which time no task of the job starts; zero: it has come, or there is none.
func (j *Job) Begins() time.Time {
	if at := fromUnixNano(j.notBefore.Load()); time.Now().Before(at) {
		return at
	}
	return time.Time{}
}

// notBeforeReason returns why no task of the job starts before its time; empty: it has come.
func (j *Job) notBeforeReason() string {
	if at := j.Begins(); !at.IsZero() {
		return "its tasks start at " + at.Format("2006-01-02 15:04:05") + " or later"
	}
	return ""
}

// scheduleStart has the job go on when its time has come. Until then the driver learns how long that takes: it keeps room.
func (j *Job) scheduleStart() {
	select {
	case <-j.done:
		return
	default:
	}
	if j.notBefore.Load() == 0 {
		return
	}
	j.syncPause()
	if at := j.Begins(); !at.IsZero() {
		time.AfterFunc(min(max(time.Until(at), time.Millisecond), clockCheckInterval), j.scheduleStart)
	}
}

// toUnixNano is a time as the journal has it; 0: none.
func toUnixNano(at time.Time) int64 {
	if at.IsZero() {
		return 0
	}
	return at.UnixNano()
}

// fromUnixNano is the other half.
func fromUnixNano(at int64) time.Time {
	if at == 0 {
		return time.Time{}
	}
	return time.Unix(0, at)
}

// withdraw forgets a job that could not be accepted and has no tasks yet.
func (t *Table) withdraw(j *Job) {
	t.mu.Lock()
	delete(t.entries, j.ID)
	t.mu.Unlock()
	t.release(j)
	_ = t.driver.Tell(core.Forget{Job: j.ID}) // an ended driver has forgotten everything
}
