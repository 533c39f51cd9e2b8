package node

import (
	"context"
	"fmt"
	"net/http"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/apiview"
)

// findOpen is find for requests that want more of a job than its name and counts.
func (a api) findOpen(ctx context.Context, name string) (*Job, error) {
	j, err := a.find(name)
	if err == nil && apiview.HidesJob(ctx, j) {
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
