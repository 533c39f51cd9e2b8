package apiview

import (
	"context"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/internal/job/home"
)

// Other users and nodes see only the name and task counts of a private job or run. A job is private if it has
// control.Private in place of its program's name.

// HidesJob reports whether the request with the context ctx may see only the name and counts of a job.
func HidesJob(ctx context.Context, j *home.Job) bool {
	if j.Name != control.Private {
		return false
	}
	h, err := command.DecodeHeader(j.Header())
	return err != nil || !control.SeesPrivate(ctx, h.By)
}

// Redact returns v, reduced to its name and counts if the job is hidden from the request.
func Redact(ctx context.Context, j *home.Job, v control.Job) control.Job {
	if !HidesJob(ctx, j) {
		return v
	}
	visible := NameAndCounts(v)
	// The machine that sent the job's files needs these fields to fetch the results.
	visible.ResultsHeld, visible.CancelledAlone = v.ResultsHeld, v.CancelledAlone
	visible.Sender, visible.Results, visible.ResultsDeleted, visible.FilesKept = v.Sender, v.Results, v.ResultsDeleted, v.FilesKept
	if v.Upload != nil { // "filch submit" waits for the upload to end
		upload := *v.Upload
		upload.Programs, upload.Example = nil, ""
		visible.Upload = &upload
	}
	return visible
}

// NameAndCounts returns the fields of v that are visible to all users even if the job is private.
func NameAndCounts(v control.Job) control.Job {
	return control.Job{
		ID: v.ID, Name: v.Name, Runs: v.Runs, Kind: v.Kind, State: v.State, Tasks: v.Tasks, Done: v.Done, Failed: v.Failed, Recovered: v.Recovered, Cancelled: v.Cancelled,
		Running: v.Running, LeftSeconds: v.LeftSeconds, LeftRange: v.LeftRange, Submitted: v.Submitted, Ended: v.Ended,
		Share: v.Share,
	}
}
