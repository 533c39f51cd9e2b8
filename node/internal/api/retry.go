package api

import (
	"context"
	"fmt"
	"slices"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apierr"
	"github.com/filchsched/filch/internal/job/apiview"
	"github.com/filchsched/filch/internal/job/home"
)

// Retry implements control.Backend.
func (a *Backend) Retry(ctx context.Context, name string, which control.Retrying) (control.Job, error) {
	j, err := a.findJob(name)
	if err != nil {
		return control.Job{}, err
	}
	if j.IsStuckOnList() {
		if _, err := a.findVisibleJob(ctx, name); err != nil { // the error may name the job's files
			return control.Job{}, err
		}
		if err := j.RereadList(ctx); err != nil {
			return control.Job{}, apierr.From(err)
		}
		return apiview.Redact(ctx, j, a.ViewJob(j)), nil
	}
	a.retryMu.Lock() // prevents concurrent requests from retrying the same task
	defer a.retryMu.Unlock()
	some, err := tasksToRetry(j, which)
	if err != nil {
		return control.Job{}, err
	}
	again, err := a.parts.Submitter.Retry(ctx, j, some)
	if err != nil {
		return control.Job{}, apierr.From(err)
	}
	return apiview.Redact(ctx, again, a.ViewJob(again)), nil
}

// retryWithCurrentFiles serves a request s from the machine that has sent a job with its files. It updates the job's snapshot,
// and retries tasks in it.
func (a *Backend) retryWithCurrentFiles(ctx context.Context, s *control.Submission, tell func(control.Sent)) (control.Job, error) {
	j, err := a.findJob(s.Resend.Job)
	if err != nil {
		return control.Job{}, err
	}
	which := control.Retrying{States: s.Resend.States}
	if which.Tasks, err = control.ParseTasks(s.Resend.Tasks); err != nil {
		return control.Job{}, apierr.From(err)
	}
	if _, err := tasksToRetry(j, which); err != nil && !j.IsStuckOnList() {
		return control.Job{}, err
	}
	if err := a.parts.Files.Refresh(ctx, j, control.Sender{Node: s.From, User: *s.By}, tell); err != nil {
		return control.Job{}, apierr.From(err)
	}
	return a.Retry(ctx, s.Resend.Job, which)
}

// tasksToRetry returns the indices of the tasks that a request selects, or an error if there are none.
func tasksToRetry(j *home.Job, which control.Retrying) ([]int, error) {
	if err := checkTaskRange(j, which.Tasks); err != nil {
		return nil, err
	}
	states := apiview.RetriedStates(which.States)
	const atOnce = 4096
	var some []int
	ranges := which.Tasks
	if len(ranges) == 0 {
		ranges = control.Tasks{{Last: j.Len() - 1}}
	}
	for _, r := range ranges {
		for from := r.First; from <= r.Last; from += atOnce {
			for _, o := range j.Outcomes(from, min(atOnce, r.Last-from+1)) {
				if o.State != 0 && slices.Contains(states, apiview.TaskState(o.State)) && (o.State == task.Done || !j.Anew(o.Index)) {
					some = append(some, o.Index)
				}
			}
		}
	}
	if some = apiview.ExtendToWholeGangs(some, int(j.Terms().Gang)); len(some) == 0 {
		return nil, apierr.NothingToRetry(j.ID.String(), states)
	}
	return some, nil
}

// checkTaskRange returns an error if a selection names a task that the job does not have.
func checkTaskRange(j *home.Job, tasks control.Tasks) error {
	if len(tasks) > 0 && tasks[len(tasks)-1].Last >= j.Len() {
		return apierr.From(fmt.Errorf("job %v has only tasks 0 to %d, so task %d is out of range", j.ID, j.Len()-1, tasks[len(tasks)-1].Last))
	}
	return nil
}
