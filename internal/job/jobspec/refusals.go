package jobspec

import (
	"errors"
	"fmt"
	"math"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/copies/succession"
)

// checkValues refuses values that are out of range, and lists that do not match the tasks.
func (c *compilation) checkValues() error {
	switch s := c.spec; {
	case s.Len() == 0:
		return errors.New("a job needs at least one command")
	case s.TimeoutSeconds < 0 || s.TimeoutSeconds > MaxSeconds:
		return fmt.Errorf("timeout: %v is not between 0 (no timeout) and %d seconds", s.TimeoutSeconds, MaxSeconds)
	case s.CrashLimit < 0 || s.CrashLimit > math.MaxUint8:
		return fmt.Errorf("crash_limit: %d is not between 0 (the default) and %d", s.CrashLimit, math.MaxUint8)
	case len(s.Results) > 0 && (!s.hasOneEach(len(s.Results)) || s.Snapshot != nil):
		return errors.New("results_base64: give one path for each command, in a job that is no array and does not send its files")
	}
	return c.spec.checkArray()
}

// hasOneEach reports whether a list with n entries has one for each task. An array cannot have such lists.
func (s *Spec) hasOneEach(n int) bool { return s.Array == nil && n == s.Len() }

// ErrDependentReplicas refuses replicas for jobs that are submitted together.
var ErrDependentReplicas = errors.New("copies: jobs that are submitted together cannot have replicas, because a takeover would separate a job " +
	"from the jobs that it may depend on: submit each job by itself, or omit --copies")

// checkReplicas refuses the options that a takeover could not keep.
func (c *compilation) checkReplicas() error {
	switch s := c.spec; {
	case s.Copies > 0 && s.HasSiblings:
		return ErrDependentReplicas
	case s.Copies > 0 && s.Keep:
		return errors.New("copies: --copies cannot be combined with --cut-off keep, because a command could then run twice if another node takes over the job")
	}
	return succession.CheckDelay(c.spec.TakeoverAfter(), c.spec.Copies)
}

// checkHandlers refuses a job if this machine's node or the job's home node has another protocol number than this program.
func (c *compilation) checkHandlers() error {
	return control.CheckHome(c.facts.Members, c.facts.Home)
}
