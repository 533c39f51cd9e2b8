package carry

import (
	"context"
	"errors"
	"os"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/store"
)

// This file has commands append to a log that others append to meanwhile. The kernel copies the log from the home before it is written, and the version that the
// command has seen is gone by then. What it began with is still there, if the log was only appended to. Only the end of the copy goes home.

// Appends implements files.Appender.
func (o *machineClient) Appends(path string) { o.appendOnly.Store(path, true) }

// currentEntry returns how the home describes a file at this moment, in its time.
func (o *machineClient) currentEntry(ctx context.Context, path string) (view.Entry, error) {
	e, err := o.Look(ctx, path)
	if err == nil && e.Type() != tree.TypeFile {
		err = errChanged
	}
	return o.homeEntry(path, &e), err
}

const (
	// maxLogChunk is how many bytes of a log are asked for at once, and minLogChunk to how many that falls as long as it changes while they travel.
	maxLogChunk, minLogChunk = store.PieceSize, 4 << 10
	// maxLogRetries is how many parts may come in vain, one after the other.
	maxLogRetries = 50
)

// fetchLogPrefix brings what a log began with, that has f.Size bytes, and keeps it under a name.
func (o *machineClient) fetchLogPrefix(ctx context.Context, f *view.Entry, name string) error {
	file, err := os.CreateTemp(o.spillDir, "part")
	if err != nil {
		return err
	}
	buf := make([]byte, min(f.Size, maxLogChunk))
	part, failed := int64(len(buf)), 0
	for at := int64(0); at < f.Size && err == nil; {
		var is view.Entry
		if is, err = o.describe(ctx, f.Path); err == nil && is.Size < f.Size {
			err = errChanged
		}
		if err != nil {
			break
		}
		is = evenInUse(is)
		n := min(part, f.Size-at)
		if _, bad := o.client.fetchPiece(ctx, &is, at, buf[:n], file); bad == nil {
			at, failed = at+n, 0
		} else if failed++; failed > maxLogRetries || ctx.Err() != nil {
			err = bad
		} else {
			part = max(part/2, min(part, minLogChunk))
		}
	}
	if err = errors.Join(err, file.Close()); err == nil {
		err = os.Rename(file.Name(), name)
	}
	if err != nil {
		os.Remove(file.Name())
	}
	return err
}
