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

// take applies the changes of an outcome. It returns true if it has discarded the outcome instead, and the row is
// queued again. An error is the task's outcome.
func (s *spread) take(c *client, o *outcome, index uint64, state task.State) (discarded bool, err error) {
	if s.carried == nil {
		return false, nil
	}
	changes := o.stream(index, command.Files, nil)
	defer changes.Close()
	if changes.Len() == 0 {
		return false, nil
	}
	mayRerun := o.MayRerun && s.run.stopper.Feeding.Err() == nil && !s.run.shown.wasRead()
	t, err := s.carried.folder.Apply(changes.Reader, state == task.Done, fmt.Sprint(index+1), mayRerun)
	for _, name := range t.Secret {
		if s.carried.first(name) {
			s.run.notice("%s may contain secrets, so it is not copied back from other nodes by default: add --fetch %s to copy it", name, name)
		}
	}
	switch conflict := new(carry.ConflictError); {
	case err == nil:
		recentConflicts.forget(s.programInProject())
		return false, t.Err()
	case !errors.As(err, &conflict):
		return false, fmt.Errorf("cannot save the files that the command wrote: %w", err)
	case !mayRerun:
		return false, err
	}
	s.noteConflict(err.Error(), o.Ran)
	c.requeue(o, err.Error())
	return true, nil
}

// noteConflict tells the user, once per run, why a command restarts on this machine. ran is how long it ran in
// vain. It may be called concurrently.
func (s *spread) noteConflict(reason string, ran time.Duration) {
	if s.here {
		recentConflicts.add(s.programInProject(), ran, time.Now())
		s.conflictNotice.Do(func() { s.run.notice("restarting a command on this machine, because %s", reason) })
	}
}

// requeue discards an outcome that was claimed, and has the row's home start the row on this machine.
func (c *client) requeue(o *outcome, reason string) {
	p := o.from
	c.mu.Lock()
	o.row.claimed = false
	stranded := p.left && o.row.post == p // other homes have taken over only the rows that were not claimed
	if stranded {
		o.row.away = false
	}
	c.mu.Unlock()
	o.kept = nil
	if stranded {
		p.late.Go(p.retrieve)
		return
	}
	p.link.Rerun(&o.Commit, reason)
}
