package carry

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/files"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/steal/core"
)

// This file pauses a command that needs a path which its snapshot lacks while the snapshot's origin is offline. The
// command stays in its system call, so it keeps the work that it has done, and continues when the origin is back.

const (
	// pauseRetryInterval is how often the request of a paused command is repeated.
	pauseRetryInterval = time.Second
	// pauseReportInterval is how often a view looks for the commands that are paused.
	pauseReportInterval = 500 * time.Millisecond
)

// A pausingHome is a files.Home that repeats each request that only the origin of a snapshot could answer.
type pausingHome struct {
	*machineClient
	view *view.View // set before the first command

	reportMu sync.Mutex // held by the request that reports the paused commands
}

// List implements files.Home.
func (h *pausingHome) List(ctx context.Context, dir string) (f tree.Folder, err error) {
	err = h.untilAnswered(ctx, dir, func() (err error) { f, err = h.machineClient.List(ctx, dir); return err })
	return f, err
}

// Look implements files.Home.
func (h *pausingHome) Look(ctx context.Context, at string) (e tree.Entry, err error) {
	err = h.untilAnswered(ctx, at, func() (err error) { e, err = h.machineClient.Look(ctx, at); return err })
	return e, err
}

// Open implements files.Home.
func (h *pausingHome) Open(ctx context.Context, at string, e *tree.Entry) (c files.Contents, err error) {
	err = h.untilAnswered(ctx, at, func() (err error) {
		c, err = h.machineClient.Open(ctx, at, e)
		if g, ok := c.(*download); ok && err == nil { // the first hash shows that the home has the contents
			if err = g.wait(ctx, func() bool { return g.numHashes > 0 }); err != nil {
				g.Close()
			}
		}
		return err
	})
	return c, err
}

// isOriginAway reports whether err is a home's answer that only the origin of its snapshot has a path.
func isOriginAway(err error) bool {
	return errors.As(err, new(*remoteError)) && strings.Contains(err.Error(), core.Away)
}

// untilAnswered calls ask until it no longer fails because the origin is offline, or no command is left to wait.
func (h *pausingHome) untilAnswered(ctx context.Context, at string, ask func() error) error {
	err := ask()
	if !isOriginAway(err) {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var reporting sync.WaitGroup
	defer reporting.Wait()
	defer cancel()
	need := view.Need{Path: at, Why: err}
	reporting.Go(func() { h.reportPaused(ctx, &need) })
	for isOriginAway(err) && h.view.IsInUse() {
		select {
		case <-time.After(pauseRetryInterval):
			err = ask()
		case <-ctx.Done():
			return err
		}
	}
	return err
}

// reportPaused makes the view report its paused commands until ctx is done. Only one request does so at a time.
func (h *pausingHome) reportPaused(ctx context.Context, need *view.Need) {
	isReporter := false
	for {
		if isReporter = isReporter || h.reportMu.TryLock(); isReporter {
			h.view.ReportPaused(need)
		}
		select {
		case <-time.After(pauseReportInterval):
		case <-ctx.Done():
			if isReporter {
				h.view.ReportPaused(nil)
				h.reportMu.Unlock()
			}
			return
		}
	}
}
