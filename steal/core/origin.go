package core

import (
	"maps"
	"slices"
	"strings"
)

// This file has jobs whose home has a snapshot of their files, since the machine that has the files may be off (Terms.Origin). A task that needs more than that waits for a Supply,
// and others of its job go on.

// Away is in the reason of a task that needs something which only the machine has from which the files of its job come.
const Away = "only the machine that has submitted the job has it"

// Supply lets tasks of a job start again that need what only the machine has from which their files come: it is there now.
type Supply struct{ Job JobID }

func (Supply) event() {}

// awaitsOrigin keeps a task back if it needs what only the machine has from which its files come.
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

// waitsForOrigin returns why the last tasks of a job do not run; "": another reason.
func (j *job) waitsForOrigin() string {
	if j == nil || j.out > 0 || j.queued() || len(j.missing.apart) == 0 {
		return ""
	}
	first := slices.Min(slices.Collect(maps.Keys(j.missing.apart)))
	return j.missing.apart[first]
}
