package node

import (
	"context"

	"github.com/filchsched/filch/node/control"
)

// Explain implements control.Backend.
func (a api) Explain(ctx context.Context, which string) (control.Explanation, error) {
	return a.node.Explain(ctx, which)
}

// Explain returns what happened to a task, JOB/INDEX, and why, wherever it was submitted.
func (n *Node) Explain(ctx context.Context, which string) (control.Explanation, error) {
	if err := (api{n}).up(); err != nil {
		return control.Explanation{}, err
	}
	return n.work.explainer.Explain(ctx, which)
}
