package core

import (
	"maps"
	"slices"

	"github.com/filchsched/filch/internal/cause"
)

// This file handles jobs that run from a snapshot of their files on the home node, because the submitting machine may
// be offline (Terms.Origin). A task that needs something outside the snapshot waits for a Supply event, while the rest
// of the job continues.

// Supply reports that the submitting machine of a job is reachable. It requeues the tasks that were waiting for it.
type Supply struct{ Job JobID }

func (Supply) event() {}

// Idle reports that a running command is paused until the submitting machine is back, or that it continues. Its cores
// count as free meanwhile. The driver repeats the event while the command is paused.
type Idle struct {
	Piece Piece
	On    bool
}

func (Idle) event() {}

// maxIdleRunsPerCore limits the paused commands that give up their cores. They keep their memory, and the tasks that
// start in their place may pause too.
const maxIdleRunsPerCore = 8

func (c *machine) handleIdle(ev Idle) {
	lent := 0
	for _, r := range c.runs {
		if r.coresLent {
			lent++
		}
	}
	if !ev.On || lent < maxIdleRunsPerCore*c.cores {
		c.lendPieceCores(ev.Piece, ev.On)
	}
}

// withholdForSubmitter withholds a task that failed because it needs the submitting machine, and reports whether it did.
func (j *job) withholdForSubmitter(x *Exception) bool {
	if !x.Reason.Is(cause.OriginAway) {
		return false
	}
	if j.failures.submitterWaitReasons == nil {
		j.failures.submitterWaitReasons = make(map[uint64]string)
	}
	j.failures.submitterWaitReasons[x.Index] = x.Reason.Detail
	j.setState(Span{x.Index, x.Index + 1}, taskWithheld)
	return true
}

func (c *Core) handleSubmitterReachable(id JobID) {
	j := c.jobs[id]
	if j == nil || len(j.failures.submitterWaitReasons) == 0 {
		return
	}
	for i := range j.failures.submitterWaitReasons {
		if st, _ := j.state.Get(i); st == taskWithheld {
			j.setState(Span{i, i + 1}, taskQueued)
		}
	}
	j.failures.submitterWaitReasons = nil
	c.wakeJob(j)
}

// submitterWaitReason returns why the remaining tasks of a job are waiting for the submitting machine, or "" if they are
// not. j may be nil.
func (j *job) submitterWaitReason() string {
	if j == nil || j.outstanding > 0 || j.hasQueuedTasks() || len(j.failures.submitterWaitReasons) == 0 {
		return ""
	}
	first := slices.Min(slices.Collect(maps.Keys(j.failures.submitterWaitReasons)))
	return j.failures.submitterWaitReasons[first]
}
