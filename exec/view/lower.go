package view

import (
	"context"

	"github.com/filchsched/filch/exec/view/files"
	"github.com/filchsched/filch/exec/view/tree"
)

// A lower is what lies under the upper layers of commands.
type lowerSource interface {
	Begin(context.Context) (moment, error) // for one command
	Close() error
}

// A moment is what the home had when a command began.
type moment interface {
	Layers() []string                                                             // for the overlay, the uppermost first
	Find(ctx context.Context, path string) (*tree.Entry, error)                   // nil: nothing is there
	List(ctx context.Context, dir string) ([]tree.Entry, error)                   // of a folder that is there
	Open(ctx context.Context, path string, e *tree.Entry) (files.Contents, error) // of a regular file
	Owner(e *tree.Entry) (mode, uid, gid uint32)                                  // as the command sees them
	Waiting() []uint32                                                            // threads that wait for the home
	End()
}
