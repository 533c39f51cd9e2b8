package home

import (
	"context"

	"github.com/filchsched/filch/steal/core"
)

// A Cancelled is what is known about a cancel. Stopped is certain; Unconfirmed are those
// who vanished with tasks of the job and might still run them.
type Cancelled struct {
	Accepted    bool // nothing of the job starts any more that had not, and nothing commits but cancelled
	Stopped     bool // nothing of it runs anywhere
	Unconfirmed []string
	// Unknown says that somebody might run something, and nobody knows who.
	Unknown bool
}

// cancelState is the state of a job's cancel, under its mu.
type cancelState struct {
	status   Cancelled
	changed  chan struct{} // closed at the next change; nil while nobody waits
	answered bool          // stopped, or unconfirmed
	closed   bool          // nothing more will be told
}

func (c *cancelState) handleEffect(e core.Effect) {
	switch e := e.(type) {
	case core.CancelAccepted:
		c.status.Accepted = true
	case core.Stopped:
		c.status.Accepted, c.status.Stopped, c.status.Unconfirmed, c.status.Unknown = true, true, nil, false
		c.answered = true
	case core.Unconfirmed:
		c.status.Unconfirmed = nil
		for _, p := range e.Peers {
			c.status.Unconfirmed = append(c.status.Unconfirmed, string(p))
		}
		c.status.Unknown = len(e.Peers) == 0
		c.answered = true
	default:
		return
	}
	c.wake()
}

func (c *cancelState) wake() {
	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
}

func (c *cancelState) shutdown() {
	c.closed = true
	c.wake()
}

// Cancel cancels what has no outcome yet, and returns when it is known that nothing of
// the job runs any more, or who might; or, with what is known by then, when ctx is done
// after the cancel was accepted. The error says that it was not. Cancelling twice, or a
// job that has ended, is harmless: outcomes that were committed stay.
func (j *Job) Cancel(ctx context.Context) (Cancelled, error) {
	if err := j.table.driver.Tell(core.CancelJob{Job: j.ID}); err != nil {
		return Cancelled{}, mapDriverError(err)
	}
	return j.awaitCancel(ctx)
}

// CancelAll cancels several jobs at once, so that none of them starts on a core that another has just freed. It waits
// like Job.Cancel and returns the state of each job. Accepted is false where Job.Cancel would have returned an error.
func (t *Table) CancelAll(ctx context.Context, jobs []*Job) ([]Cancelled, error) {
	// No job may be forgotten before its answer is read. Looking for others to forget would visit all of these jobs
	// each time that one of them ends, so that waits as well.
	hold := func(n int) {
		t.mu.Lock()
		t.activeCancels += n
		t.mu.Unlock()
		for _, j := range jobs {
			j.Hold(n)
		}
	}
	hold(1)
	defer t.forgetExcess(1)
	defer hold(-1)

	events := make([]core.Event, len(jobs))
	for k, j := range jobs {
		events[k] = core.CancelJob{Job: j.ID}
	}
	if err := t.driver.Tell(events...); err != nil {
		return nil, mapDriverError(err)
	}
	all := make([]Cancelled, len(jobs))
	for k, j := range jobs {
		all[k], _ = j.awaitCancel(ctx)
	}
	return all, nil
}

// awaitCancel waits for the answer to a cancel that the driver was told, as Cancel describes.
func (j *Job) awaitCancel(ctx context.Context) (Cancelled, error) {
	for {
		j.mu.Lock()
		now, answered, over := j.cancel.status, j.cancel.answered, j.cancel.closed
		if j.cancel.changed == nil {
			j.cancel.changed = make(chan struct{})
		}
		changed := j.cancel.changed
		j.mu.Unlock()
		switch {
		case now.Accepted && answered:
			return now, nil
		case over && !now.Accepted:
			return now, ErrEnded
		case over:
			return now, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			if now = j.Cancellation(); now.Accepted { // it may have come at the same time
				return now, nil
			}
			return now, context.Cause(ctx)
		}
	}
}

// Hold adds n to how many reasons there are to remember the job, whatever the limits.
func (j *Job) Hold(n int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pins += n
}

// tryForget says that the driver is about to forget the job, and so answers no cancel any more; false: the job has not ended, is held, or a caller waits for such an answer.
func (j *Job) tryForget() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.endedAt.IsZero() || j.pins > 0 || j.cancel.changed != nil && !j.cancel.answered {
		return false
	}
	j.cancel.status.Accepted = true // every task has its outcome
	j.cancel.shutdown()
	j.files = nil
	return true
}

// Cancellation is what is known about a cancel now.
func (j *Job) Cancellation() Cancelled {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.cancel.status
}
