package core

import (
	"maps"
	"slices"
	"strings"
)

// This file handles jobs that run from a snapshot of their files on the home node, because the submitting machine may
// be offline (Terms.Origin). A task that needs something outside the snapshot waits for a Supply event, while the rest
// of the job continues.

// Away appears in the failure reason of a task that needs something available only on the submitting machine.
const Away = "only the machine that has submitted the job has it"

// Supply reports that the submitting machine of a job is reachable. It requeues the tasks that were waiting for it.
type Supply struct{ Job JobID }

func (Supply) event() {}

// awaitsOrigin withholds a task that failed because it needs the submitting machine, and reports whether it did.
func (j *job) awaitsOrigin(x *Exception) bool {
	if !strings.Contains(x.Reason, Away) {
		return false
	}
	if j.missing.apart == nil {
		j.missing.apart = make(map[uint64]string)
	}
	why := strings.TrimPrefix(strings.TrimPrefix(x.Reason, AtHome), ": ")
	if path, rest, _ := strings.Cut(why, ": "); strings.HasPrefix(rest, path+": ") {
		why = rest
	}
	j.missing.apart[x.Index] = why
	j.put(Span{x.Index, x.Index + 1}, taskWithheld)
	return true
}

func (c *Core) supply(id JobID) {
	j := c.jobs[id]
	if j == nil || len(j.missing.apart) == 0 {
		return
	}
	for i := range j.missing.apart {
		if st, _ := j.state.Get(i); st == taskWithheld {
			j.put(Span{i, i + 1}, taskQueued)
		}
	}
	j.missing.apart = nil
	c.wakeJob(j)
}

// waitsForOrigin returns why the remaining tasks of a job are waiting for the submitting machine, or "" if they are
// not. j may be nil.
func (j *job) waitsForOrigin() string {
	if j == nil || j.out > 0 || j.queued() || len(j.missing.apart) == 0 {
		return ""
	}
	first := slices.Min(slices.Collect(maps.Keys(j.missing.apart)))
	return j.missing.apart[first]
}
