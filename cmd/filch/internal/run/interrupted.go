package run

import (
	"fmt"
	"os"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/node/carry"
)

// This file brings back the files of carried commands that a signal has stopped on other nodes. They are applied like those of a failed command.

// acceptInterrupted has the run take the files that nodes offer after a signal has ended it.
//
// A run under make takes none. make deletes unfinished targets at the moment of the signal, and would consider a partial target that arrived
// afterwards up to date.
func (s *spread) acceptInterrupted(c *client) {
	if s.carried == nil || os.Getenv("MAKELEVEL") != "" {
		return
	}
	s.carried.folder.WhenInterrupted(func(index uint64, receive func() (*proc.Capture, error)) {
		if s.run.stopper.Writing.Err() == nil || !c.claimAway(index) {
			return
		}
		s.carried.receiving.Add(1)
		defer s.carried.receiving.Add(-1)
		if err := s.carried.takeInterrupted(index, receive); err != nil {
			s.run.lastNotice("cannot save the files of interrupted task %d: %v", index+1, err)
		}
	})
}

// claimAway claims the outcome of a row for the attempt of another node. It returns false if the row has an outcome, or runs on this machine.
func (c *client) claimAway(index uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	u := c.open[index]
	if u == nil || u.claimed || u.runs {
		return false
	}
	u.claimed = true
	return true
}

// takeInterrupted waits for the files of an interrupted command and applies them.
func (c *carried) takeInterrupted(index uint64, receive func() (*proc.Capture, error)) error {
	changes, err := receive()
	if changes == nil {
		return err
	}
	defer changes.Close()
	t, err := c.folder.Apply(changes.Reader, false, fmt.Sprint(index+1), false)
	if err != nil {
		return err
	}
	return t.Err()
}

// awaitsFiles reports whether files of interrupted commands are still on their way. If so, and announce is set, it tells the user.
func (s *spread) awaitsFiles(announce bool) bool {
	if s == nil || s.carried == nil || s.carried.receiving.Load() == 0 {
		return false
	}
	if announce {
		s.run.lastNotice("waiting for the files of the interrupted commands; interrupt again to give them up")
	}
	return true
}

// lastNoticeWithin is how long a run that a signal has ended waits for standard error, which may be a stopped terminal.
const lastNoticeWithin = time.Second

// lastNotice is notice for a run that has been abandoned, and whose usual writers therefore discard everything.
func (x *execution) lastNotice(format string, args ...any) {
	if x.options.quiet {
		return
	}
	written := make(chan struct{})
	go func() {
		defer close(written)
		fmt.Fprintf(x.streams.err, "filch: %s\n", carry.Printable(fmt.Sprintf(format, args...)))
	}()
	select {
	case <-written:
	case <-time.After(lastNoticeWithin):
	}
}
