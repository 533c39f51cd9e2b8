package sandbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/internal/carry/checkpoint"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/snapshot"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/view/files"
	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file pauses a command that needs a path which its snapshot lacks while the snapshot's origin is offline. The
// command stays in its system call, so it keeps the work that it has done, and continues when the origin is back. A
// command that needs a path which the origin withholds pauses in the same way, until the user decides (snapshots/consent.go).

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

var _ files.Live = (*pausingHome)(nil)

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

// Open implements files.Home. A file whose contents a snapshot lacks is one large hole, and machineClient.Open waits for
// the hashes of a sparse file, so it notices the lack even if the file would be read while it arrives.
func (h *pausingHome) Open(ctx context.Context, at string, e *tree.Entry) (c files.Contents, err error) {
	err = h.untilAnswered(ctx, at, func() (err error) { c, err = h.machineClient.Open(ctx, at, e); return err })
	return c, err
}

// isOriginAway reports whether err is a home's answer that only the origin of its snapshot has a path.
func isOriginAway(err error) bool {
	return errors.As(err, new(*wire.RemoteError)) && errors.Is(err, snapshot.ErrAway)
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

// RestartVariable is the environment variable of a job that says for how long a command may have run, and still be
// restarted on the origin of its snapshot without the user being asked. Its value is a duration such as 90s.
const RestartVariable = "FILCH_RESTART_WITHIN"

// defaultRestartWithin is the default for RestartVariable. It covers the start of a program, which is when most keys and
// settings are read.
const defaultRestartWithin = 5 * time.Second

// RestartWithin returns the value of RestartVariable in an environment. If that is malformed, it returns the default and
// an error.
func RestartWithin(env []string) (time.Duration, error) {
	for _, kv := range slices.Backward(env) {
		if text, ok := strings.CutPrefix(kv, RestartVariable+"="); ok && text != "" {
			d, err := checkpoint.ParseDuration(text)
			if err != nil || d < 0 {
				return defaultRestartWithin, fmt.Errorf("%s=%.40q: use a duration such as 0, 90s or 2h", RestartVariable, text)
			}
			return d, nil
		}
	}
	return defaultRestartWithin, nil
}

// A consentWaiter waits on behalf of one command for paths that the origin of its snapshot withholds.
type consentWaiter struct {
	client  *machineClient
	place   *Place
	started time.Time
	report  func(why string) // the command's proc.Command.Paused; may be nil
}

type consentWaiterKey struct{}

// mayPause reports whether the command should wait for its user, because it is not cheap to restart.
func (w *consentWaiter) mayPause() bool {
	limit, _ := RestartWithin(w.place.Env)
	return time.Since(w.started) >= limit || !w.place.OriginMayRun()
}

// query returns the query with which the command waits for a path.
func (w *consentWaiter) query(kind uint8, at string, mode uint32) wire.MachineQuery {
	l := wire.MachineQuery{Kind: kind, Path: at, Knows: []wire.PathValue{{Is: uint64(mode)}}}
	if w.mayPause() {
		l.Knows = append(l.Knows, taskAt(w.place))
	}
	return l
}

// ask sends a query once. The error always wraps machine.ErrWithheld, so that a command which times out while it waits
// runs on the origin. It satisfies isOriginAway if the command should go on waiting.
func (w *consentWaiter) ask(ctx context.Context, l *wire.MachineQuery) (s wire.QueryReply, err error) {
	if s, err = w.client.client.Query(ctx, l); err != nil {
		err = fmt.Errorf("%w: %w", err, machine.ErrWithheld)
	}
	return s, err
}

// AwaitShared implements files.Pauser.
func (h *pausingHome) AwaitShared(ctx context.Context, thread uint32, at string, why error) ([]tree.Entry, error) {
	kind := uint8(wire.QueryAwaitFile)
	if errors.Is(why, files.ErrUnlisted) {
		kind = wire.QueryAwaitListing
	} else if !errors.Is(why, machine.ErrWithheld) {
		return nil, why
	}
	command := h.view.ContextOf(thread)
	if command == nil || command.Value(consentWaiterKey{}) == nil {
		return nil, why
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(command, cancel)()
	w := command.Value(consentWaiterKey{}).(*consentWaiter)
	l := w.query(kind, at, 0)
	var s wire.QueryReply
	err := h.untilAnswered(ctx, at, func() (err error) { s, err = w.ask(ctx, &l); return err })
	switch {
	case ctx.Err() != nil || command.Err() != nil:
		return nil, context.Canceled
	case err != nil || kind == wire.QueryAwaitListing && len(s.Folders) != 1:
		return nil, why
	case kind == wire.QueryAwaitListing:
		return h.dirToLocalTime(s.Folders[0].Folder).Entries, nil
	}
	return nil, nil
}

// awaitChanges holds back the results of a command that has ended, until the user allows the changes that the home has
// refused. It returns the paths that stay refused.
func (w *consentWaiter) awaitChanges(ctx context.Context, ran *view.Result, refused []string) []string {
	if w.place.OriginMayRun == nil || len(refused) == 0 {
		return refused
	}
	modes := make(map[string]uint32)
	for i := range ran.Changes {
		c := &ran.Changes[i]
		if modes[c.Path] = wire.StatMode(c.Mode, c.Op == view.Deleted); c.Op != view.Deleted && wire.IsSetID(c.Mode) {
			return refused // no decision allows this change
		}
	}
	for len(refused) > 0 {
		if w.awaitChange(ctx, refused[0], modes[refused[0]]) != nil {
			return refused
		}
		rest, _, err := w.client.askMayChange(ctx, ran.Changes, homeStateAtStart{})
		if err != nil || slices.Contains(rest.Paths, refused[0]) {
			return refused
		}
		refused = rest.Paths
	}
	return nil
}

// awaitChange returns nil once the command may change a path. The command gives up its core until then.
func (w *consentWaiter) awaitChange(ctx context.Context, at string, mode uint32) error {
	report := func(why string) {
		if w.report != nil {
			w.report(why)
		}
	}
	defer report("")
	for l := w.query(wire.QueryAwaitChange, at, mode); ; {
		if _, err := w.ask(ctx, &l); !isOriginAway(err) {
			return err
		}
		report("the right to change " + at + ": " + cause.OnlyAtOrigin)
		select {
		case <-time.After(pauseRetryInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
