package view

import (
	"context"

	"github.com/filchsched/filch/exec/view/files"
	"github.com/filchsched/filch/exec/view/tree"
)

// A homeSource is the lowerSource that serves the home node's files through package files.
type homeSource struct {
	*files.Server
	home files.Home
}

func (h *homeSource) Begin(ctx context.Context) (moment, error) {
	m, err := h.Server.Begin(ctx)
	if err != nil {
		return nil, err
	}
	return &homeMoment{m, h.home}, nil
}

type homeMoment struct {
	*files.Moment
	home files.Home
}

func (m *homeMoment) Open(ctx context.Context, path string, e *tree.Entry) (files.Contents, error) {
	return m.home.Open(ctx, path, e)
}
