package run

import (
	"errors"
	"fmt"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
)

// This file applies the files that a command has changed on another node. If they conflict with changes on this
// machine, the attempt is discarded and the command runs again here.

// applyChanges applies the changes of an outcome. It returns true if it has discarded the outcome instead, and the row is
// queued again. An error is the task's outcome.
func (d *distributor) applyChanges(c *client, o *outcome, index uint64, state task.State) (discarded bool, err error) {
	if d.carry == nil {
		return false, nil
	}
	changes := o.takeStream(index, command.Files, nil)
	defer changes.Close()
	if changes.Len() == 0 {
		return false, nil
	}
	mayRerun := o.MayRerun && d.run.stopper.Feeding.Err() == nil && !d.run.liveOutput.wasRead()
	t, err := d.carry.folder.Apply(changes.Reader, state == task.Done, fmt.Sprint(index+1), mayRerun)
	for _, name := range t.Secret {
		if d.carry.isNewNotice(name) {
			d.run.notice("%s may contain secrets, so it is not copied back from other nodes by default: add --fetch %s to copy it", name, name)
		}
	}
	switch conflict := new(carry.ConflictError); {
	case err == nil:
		recentConflicts.reset(d.programInProject())
		return false, t.Err()
	case !errors.As(err, &conflict):
		return false, fmt.Errorf("cannot save the files that the command wrote: %w", err)
	case !mayRerun:
		return false, err
	}
	d.noteConflict(err.Error(), o.Ran)
	c.requeueLocally(o, err.Error())
	return true, nil
}

// noteConflict tells the user, once per run, why a command restarts on this machine. ran is how long it ran in
// vain. It may be called concurrently.
func (d *distributor) noteConflict(reason string, ran time.Duration) {
	if d.canRunLocally {
		recentConflicts.add(d.programInProject(), ran, time.Now())
		d.conflictNotice.Do(func() { d.run.notice("restarting a command on this machine, because %s", reason) })
	}
}

// requeueLocally discards an outcome that was claimed, and has the row's home start the row on this machine.
func (c *client) requeueLocally(o *outcome, reason string) {
	h := o.session
	c.mu.Lock()
	o.row.outcomeClaimed = false
	stranded := h.homeStopped && o.row.session == h // other homes have taken over only the rows that were not claimed
	if stranded {
		o.row.sentToPeer = false
	}
	c.mu.Unlock()
	o.ack = nil
	if stranded {
		h.recovery.Go(h.reclaimRows)
		return
	}
	h.nodeJob.Rerun(&o.Commit, reason)
}
