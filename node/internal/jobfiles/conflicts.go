package jobfiles

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/steal"
)

// This file detects conflicts between the tasks that share a snapshot. A result is validated before its outcome is
// recorded, but is applied only afterwards. So each result first waits until the previous one has been applied. The job
// table stages one result at a time, and therefore nothing changes between the validation of a result and its application.

// A pendingResult is a result that has been validated against a snapshot and has yet to be applied to it.
type pendingResult struct {
	applied  chan struct{}
	deadline time.Time // until when later results wait for it without releasing the job table's goroutine
}

// markPending makes awaitApplied wait until applied is called.
func (s *snapshotStore) markPending(id string) (applied func()) {
	p := &pendingResult{make(chan struct{}), time.Now().Add(earlierChangesTimeout)}
	s.update(id, func(k *storedSnapshot) { k.pending = p })
	return func() {
		s.update(id, func(k *storedSnapshot) { k.pending = nil })
		close(p.applied)
	}
}

// awaitApplied waits briefly until a snapshot has all earlier results, and reports whether it has. That can take long if
// the disk is full or the job's replicas do not answer.
func (s *snapshotStore) awaitApplied(id string) (ok bool) {
	var p *pendingResult
	s.update(id, func(k *storedSnapshot) { p = k.pending })
	if p != nil {
		select {
		case <-p.applied:
		case <-time.After(time.Until(p.deadline)):
		}
	}
	ok = true
	s.update(id, func(k *storedSnapshot) { ok = k.pending == nil && k.unappliedCount == 0 })
	return ok
}

// validateForSnapshot checks a command's changes against the snapshot with the given ID. If v is nil, they must not be
// stored, and err is home.ErrNoRoom if they have to wait. Otherwise err is the failure of a task that conflicts and
// cannot run again.
func (s *snapshotStore) validateForSnapshot(id string, folder *carry.Folder, o home.Outcome, changes steal.Blob, mayRerun bool) (v *carry.Validated, err error) {
	if !s.awaitApplied(id) {
		return nil, home.ErrNoRoom
	}
	check := func() error {
		if v, err = folder.Validate(changes.Reader, mayRerun); err != nil {
			return err
		}
		defer v.Release()
		if carry.IsObserved(v.Changes()) { // the command has already changed the original files
			return nil
		}
		return v.Check(o.State == task.Done)
	}
	conflict := new(carry.ConflictError)
	failure := check()
	if v != nil && failure != nil && repairChangedPaths(folder, v.Changes()) == nil {
		failure = check()
	}
	switch {
	case v != nil && !errors.As(failure, &conflict):
		return v, nil // other errors recur when the changes are applied, which is retried
	case v == nil || mayRerun:
		return nil, wrapSaveError(cmp.Or(err, failure))
	}
	return v, fmt.Errorf("%v, and the task cannot be restarted: write a separate file for each task, or run the tasks one at a time", conflict)
}
