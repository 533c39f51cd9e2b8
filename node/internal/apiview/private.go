package apiview

import (
	"context"

	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
)

// Private jobs and runs are reduced to their names and counts for other users and nodes. control.Private in place of a program's name marks them.

// HidesJob reports whether a request gets only the name and counts of a job.
func HidesJob(ctx context.Context, j *home.Job) bool {
	if j.Name != control.Private {
		return false
	}
	h, err := command.DecodeHeader(j.Header())
	return err != nil || !control.SeesPrivate(ctx, h.By)
}

// Redact returns what a request gets of the view of a job.
func Redact(ctx context.Context, j *home.Job, v control.Job) control.Job {
	if !HidesJob(ctx, j) {
		return v
	}
	return NameAndCounts(v)
}

// NameAndCounts returns what all may see of a private job.
func NameAndCounts(v control.Job) control.Job {
	return control.Job{
		ID: v.ID, Name: v.Name, Runs: v.Runs, Kind: v.Kind, State: v.State, Tasks: v.Tasks, Done: v.Done, Failed: v.Failed, Cancelled: v.Cancelled,
		Running: v.Running, LeftSeconds: v.LeftSeconds, LeftRange: v.LeftRange, Submitted: v.Submitted, Ended: v.Ended,
		Share: v.Share,
	}
}
