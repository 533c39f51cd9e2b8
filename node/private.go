package node

import (
	"context"
	"fmt"
	"net/http"

	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
)

// This file reduces private jobs and runs to their names and counts, for other users and nodes. control.Private in place of a program's name marks them.

// hidesJob reports whether a request gets only the name and counts of a job.
func hidesJob(ctx context.Context, j *Job) bool {
	if j.Name != control.Private {
		return false
	}
	h, err := command.DecodeHeader(j.Header())
	return err != nil || !control.SeesPrivate(ctx, h.By)
}

// hidesRun is the same for a run, which is of the node's own user.
func hidesRun(ctx context.Context, k *knownRun) bool {
	return k.Runs == control.Private && !control.SeesPrivate(ctx, command.Submitter())
}

// reduced returns what a request gets of the view of a job.
func reduced(ctx context.Context, j *Job, v control.Job) control.Job {
	if !hidesJob(ctx, j) {
		return v
	}
	return nameAndCounts(v)
}

// nameAndCounts returns what all may see of a private job.
func nameAndCounts(v control.Job) control.Job {
	return control.Job{
		ID: v.ID, Name: v.Name, Runs: v.Runs, Kind: v.Kind, State: v.State, Tasks: v.Tasks, Done: v.Done, Failed: v.Failed, Cancelled: v.Cancelled,
		Running: v.Running, LeftSeconds: v.LeftSeconds, LeftRange: v.LeftRange, Submitted: v.Submitted, Ended: v.Ended,
		Share: v.Share,
	}
}

// findOpen is find for requests that want more of a job than its name and counts.
func (a api) findOpen(ctx context.Context, name string) (*Job, error) {
	j, err := a.find(name)
	if err == nil && hidesJob(ctx, j) {
		return nil, a.node.isPrivate("job " + j.ID.String())
	}
	return j, err
}

// isPrivate is the refusal to tell more of a job or run.
func (n *Node) isPrivate(what string) error {
	return &control.Error{
		Status: http.StatusForbidden, Message: what + " is private: other users and nodes can see only its name and how many tasks have finished", Reason: control.ReasonForbidden,
		Hint: fmt.Sprintf("run the command on the machine of %s, as the user who submitted the job", n.config.Name),
	}
}
