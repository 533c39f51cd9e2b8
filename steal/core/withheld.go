package core

// This file implements withheld tasks, which wait for other tasks to finish until the driver releases them. They are in
// no queue, so a million of them cost one interval of memory and no time in a step.

// taskWithheld is the state of a task that waits for a Release.
const taskWithheld = taskNeedsOtherNode + 1

type (
	// Withhold adds N tasks to a job that do not start until they are released. Cancelling the job cancels them too.
	Withhold struct {
		Job JobID
		N   uint64
	}
	// Release queues the withheld tasks of a span. Other tasks in the span are not affected.
	Release struct {
		Job  JobID
		Span Span
	}
)

func (Withhold) event() {}
func (Release) event()  {}

func (c *home) handleWithhold(ev Withhold) {
	j := c.jobs[ev.Job]
	if j == nil || j.cancelled || j.inherited || ev.N == 0 {
		return
	}
	j.reopen()
	j.setState(Span{j.taskCount, j.taskCount + ev.N}, taskWithheld)
	j.taskCount += ev.N
}

func (c *Core) releaseWithheld(ev Release) {
	j := c.jobs[ev.Job]
	if j == nil {
		return
	}
	for _, r := range j.state.In(ev.Span) {
		if r.Value == taskWithheld {
			j.setState(r.Span, taskQueued)
			c.wakeJob(j)
		}
	}
}
