package session

import (
	"errors"
	"os"
	"time"

	"github.com/filchsched/filch/node/home"
)

// This file deals with runs that are stopped, as by Ctrl-Z. Such a run starts nothing and describes no task, so its job is paused until it says
// something. Others get the cores of what it executes.

// silenceTimeout is how long a run that executes tasks may say nothing until it counts as stopped. It sends a ping more often.
const silenceTimeout = time.Second

// Read implements io.Reader for what the run sends, and notices when nothing comes.
func (v *runSession) Read(p []byte) (int, error) {
	for {
		n, err := v.conn.Read(p)
		s := v.job.Load()
		if s == nil || !errors.Is(err, os.ErrDeadlineExceeded) {
			v.lastHeard, v.graceGiven = time.Now(), false
			return n, err
		}
		left := silenceTimeout - time.Since(v.lastHeard)
		if left <= 0 && !v.graceGiven {
			v.graceGiven, left = true, silenceTimeout/4 // this process may have been stopped itself, and not have read what came
		}
		if v.armReadDeadline(left) && left <= 0 {
			v.pauseMu.Lock()
			err = v.pauseSilentRun(s)
			v.pauseMu.Unlock()
			if err != nil {
				return 0, err
			}
		}
	}
}

// armReadDeadline bounds the next read if the run executes tasks, which it reports, and if there is time left.
func (v *runSession) armReadDeadline(left time.Duration) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	until, executes := time.Time{}, len(v.running) > 0
	if v.hasDeadline = executes && left > 0; v.hasDeadline {
		until = time.Now().Add(left)
	}
	_ = v.conn.SetReadDeadline(until) // if it fails, so does reading
	return executes
}

// pauseSilentRun pauses the job of a run that says nothing. The caller has pausing.
func (v *runSession) pauseSilentRun(s *home.Stream) error {
	v.silent = true
	return s.Lend()
}

// noteActivity takes note of a sign of life. pause: the run wants nothing more to start.
func (v *runSession) noteActivity(s *home.Stream, pause bool) (err error) {
	v.pauseMu.Lock()
	defer v.pauseMu.Unlock()
	was := v.silent
	v.silent, v.paused = false, v.paused || pause
	if was {
		v.armReadDeadline(silenceTimeout)
	}
	switch {
	case pause, was && v.paused:
		return s.Pause()
	case was:
		return s.Resume()
	}
	return nil
}
