package core

import (
	"slices"

	"github.com/filchsched/filch/steal/internal/report"
)

// A home node remembers thousands of finished jobs, and the scheduler needs them only for explanations. This file
// replaces their records with small summaries. To peers, an archived job is the same as a forgotten one.

// maxArchivedEvents limits the events and refusal counters of all archived jobs together to about 1.5 MB. That explains
// the last thousand small jobs, or the last eight very large ones.
const maxArchivedEvents = 8192

// An archivedJob is the summary of a finished job.
type archivedJob struct {
	taskCount uint64
	notice    string
	log       report.EventLog
}

type jobArchive struct {
	byID       map[JobID]*archivedJob
	withEvents []*archivedJob // the jobs that still have their events, oldest first
	eventCount int            // the sum of EventLog.Size over withEvents
	postponed  []JobID        // the jobs that were not settled at the last Archive event
}

// archiveJobs handles an Archive event.
func (c *Core) archiveJobs(ids []JobID) {
	ids = slices.Concat(c.archive.postponed, ids)
	c.archive.postponed = nil
	for _, id := range ids {
		j := c.localJob(id)
		switch {
		case j == nil:
		case j.IsSettled():
			c.forgetJob(id)
			c.archive.add(id, &archivedJob{taskCount: j.TaskCount(), notice: j.notice, log: *j.Log()})
		case j.IsDone():
			c.archive.postponed = append(c.archive.postponed, id)
		}
	}
}

// add stores a job, and discards the events of the oldest jobs if there are too many.
func (a *jobArchive) add(id JobID, j *archivedJob) {
	if a.byID == nil {
		a.byID = make(map[JobID]*archivedJob)
	}
	a.byID[id] = j
	if j.log.Size() == 0 {
		return
	}
	a.withEvents = append(a.withEvents, j)
	a.eventCount += j.log.Size()
	for a.eventCount > maxArchivedEvents && len(a.withEvents) > 1 {
		oldest := a.withEvents[0]
		a.withEvents = a.withEvents[1:]
		a.eventCount -= oldest.log.Size()
		oldest.log.Discard()
	}
}

// explain completes the story of a task if its job is archived.
func (a *jobArchive) explain(s *Story) {
	j := a.byID[s.Job]
	if j == nil {
		return
	}
	s.Home, s.Older = true, j.log.DroppedCount
	if s.Index < j.taskCount {
		s.State = "committed"
	}
	s.Lines = append(s.Lines, j.log.LinesForTask(s.Index)...)
	s.Refusals = append(s.Refusals, j.log.Refusals.Sorted()...)
}

// cancelJob handles a CancelJob event. An archived job has nothing to stop, but its caller waits for the answers.
func (c *Core) cancelJob(id JobID) {
	if c.archive.byID[id] == nil {
		c.leases.CancelJob(id)
		return
	}
	c.step.Emit(CancelAccepted{Job: id})
	c.step.Emit(Stopped{Job: id})
}
