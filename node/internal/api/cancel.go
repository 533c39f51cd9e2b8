package api

import (
	"context"
	"slices"
	"time"

	"github.com/filchsched/filch/internal/base/again"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apierr"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/steal/core"
)

// cancelAcceptTimeout is how long a cancellation waits for a busy node to accept it.
const cancelAcceptTimeout = 5 * time.Second

// contextForCancelRequest returns ctx, or a short-lived replacement if ctx is already done. Accepting a cancellation takes a
// step of the scheduler, so it needs a live context.
func contextForCancelRequest(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() == nil {
		return ctx, func() {}
	}
	return context.WithTimeout(context.WithoutCancel(ctx), cancelAcceptTimeout)
}

// Cancel implements control.Backend.
func (a *Backend) Cancel(ctx context.Context, name string) (control.Cancelled, error) {
	j, err := a.findJob(name)
	if err != nil {
		return control.Cancelled{}, err
	}
	defer a.parts.LiveOutput.SaveForCancel(ctx, nil, j)()
	ctx, cancel := contextForCancelRequest(ctx)
	defer cancel()
	a.parts.Files.BeginCancel(j)
	c, err := j.Cancel(ctx)
	if err != nil {
		return control.Cancelled{}, apierr.From(err)
	}
	return a.finishCancel(ctx, j, c), nil
}

// CancelJobs implements control.Backend.
func (a *Backend) CancelJobs(ctx context.Context, names []string) (map[string]control.Cancelled, error) {
	var jobs []*home.Job
	var found []string
	for _, name := range names {
		if j, err := a.findJob(name); err == nil {
			a.parts.Files.BeginCancel(j)
			jobs, found = append(jobs, j), append(found, name)
		}
	}
	answers := make(map[string]control.Cancelled, len(jobs))
	if len(jobs) == 0 {
		return answers, a.CheckReady()
	}
	defer a.parts.LiveOutput.SaveForCancel(ctx, nil, jobs...)()
	ctx, cancel := contextForCancelRequest(ctx)
	defer cancel()
	all, err := a.parts.Table.CancelAll(ctx, jobs)
	if err != nil {
		return nil, apierr.From(err)
	}
	for k, c := range all {
		if c.Accepted {
			answers[found[k]] = a.finishCancel(ctx, jobs[k], c)
		}
	}
	return answers, nil
}

// finishCancel holds back the results of a cancelled job that were not fetched, and returns the answer for the API.
func (a *Backend) finishCancel(ctx context.Context, j *home.Job, c home.Cancelled) control.Cancelled {
	if c.Stopped { // so that a retry can follow at once
		a.parts.Files.AwaitCheckpoints(ctx, j)
	}
	a.parts.Files.FinishCancel(j)
	job := a.ViewJob(j)
	v := control.Cancelled{Accepted: c.Accepted, Stopped: c.Stopped, Unknown: c.Unknown, Unconfirmed: []string{}, ResultsDeleted: job.ResultsDeleted, ResultsHeld: job.ResultsHeld}
	v.AlreadyFinished = job.Ended != nil && !j.WasCancelled()
	for _, p := range c.Unconfirmed {
		v.Unconfirmed = append(v.Unconfirmed, a.members.NameOf(p))
	}
	return v
}

// CancelTasks implements control.Backend.
func (a *Backend) CancelTasks(ctx context.Context, name string, tasks control.Tasks) (control.Cancelled, error) {
	j, err := a.findJob(name)
	if err == nil {
		err = checkTaskRange(j, tasks)
	}
	if err != nil {
		return control.Cancelled{}, err
	}
	spans := make([]core.Span, len(tasks))
	for k, r := range tasks {
		spans[k] = core.Span{Lo: uint64(r.First), Hi: uint64(r.Last) + 1}
	}
	defer a.parts.LiveOutput.SaveForCancel(ctx, tasks, j)()
	ctx, cancel := contextForCancelRequest(ctx)
	defer cancel()
	cancelledBefore := j.Counts().Cancelled
	if err := j.CancelTasks(ctx, spans); err != nil {
		return control.Cancelled{}, apierr.From(err)
	}
	answer := a.awaitStop(ctx, j, spans)
	answer.AlreadyFinished = answer.Stopped && j.Counts().Cancelled == cancelledBefore
	if answer.Stopped { // so that a retry can follow at once
		a.parts.Files.AwaitTaskCheckpoints(ctx, j, tasks)
	}
	return answer, nil
}

// awaitStop waits until no node holds the cancelled tasks in spans, or until ctx is done, and returns the answer for the API.
func (a *Backend) awaitStop(ctx context.Context, j *home.Job, spans []core.Span) control.Cancelled {
	answer := control.Cancelled{Accepted: true, Unconfirmed: []string{}}
	var lost []core.PeerID
	var isHeld, hasUnknownHolders bool
	err := again.Until(ctx, time.Millisecond, 50*time.Millisecond, func() (bool, error) {
		err := a.parts.Driver.Ask(ctx, func(c *core.Core) {
			lost, isHeld = nil, false
			for _, s := range spans {
				progress := c.StopProgress(j.ID, s)
				lost = append(lost, progress.LostHolders...)
				isHeld, hasUnknownHolders = isHeld || progress.IsHeld, progress.HasUnknownHolders
			}
		})
		return err == nil && !isHeld, err
	})
	if err != nil {
		return answer
	}
	slices.Sort(lost)
	for _, p := range slices.Compact(lost) {
		answer.Unconfirmed = append(answer.Unconfirmed, a.members.NameOf(string(p)))
	}
	answer.Stopped, answer.Unknown = len(lost) == 0 && !hasUnknownHolders, hasUnknownHolders
	return answer
}
