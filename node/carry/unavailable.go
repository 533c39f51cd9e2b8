package carry

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/files"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/node/store"
	"github.com/filchsched/filch/steal/core"
)

// This file decides what happens to a command that was stopped because it could not get a file from its home. Such a
// command has no results.

// volatileFileTTL is how long a change is remembered. A file that changes again within that time, such as a log, counts
// as one that keeps changing.
const volatileFileTTL = time.Minute

// resultForNeed returns the result for a command in machine mode that could not get the file n. It depends on the
// cause:
//
//   - If the file has changed since the command began, the command restarts on any node. If that happens twice, it
//     runs at home.
//   - If this node's disk is full, the command restarts after the files of earlier commands are removed. If there
//     are no such files, another node runs it.
//   - If this node could not fetch the file, another node runs the command.
//   - If the home withholds the file or does not have it, the command runs at home.
func (s *Sandboxes) resultForNeed(ctx context.Context, c *machineView, r *proc.Result, n *view.Need) proc.Result {
	if res, ok := c.remote.resultIfInUse(ctx, r, n, n.Path); ok {
		return res
	}
	switch {
	case isDiskFull(n.Why):
		full := fmt.Errorf("%s is full", s.diskName())
		if s.retireView(c) {
			return replaceResult(r, laterForSpace(full))
		}
		return replaceResult(r, &proc.Failure{Op: core.NoRoom, Err: full})
	case errors.Is(n.Why, files.ErrWithheld), errors.Is(n.Why, files.ErrUnlisted), errors.Is(n.Why, machine.ErrWithheld):
		return withheldResult(r, []string{n.Path}, false)
	}
	return c.remote.resultForNeed(r, n)
}

// resultForNeed handles the causes of Sandboxes.resultForNeed that also occur in directory mode: all but a full disk
// and a withheld path.
func (o *machineClient) resultForNeed(r *proc.Result, n *view.Need) proc.Result {
	why := &proc.Failure{Op: opCannotRun, Err: fmt.Errorf("%s: %w", n.Path, n.Why)}
	switch changed := hasChanged(n.Why); {
	case changed && o.isFirstChange(n.Path):
		return replaceResult(r, &Later{fmt.Errorf("%s changed after the command started, so the command is restarted", n.Path)})
	case changed:
		why = &proc.Failure{Op: core.AtHome, Err: fmt.Errorf("%s: the file keeps changing while other nodes read it", n.Path)}
	case n.AtHome(), errors.As(n.Why, new(*remoteError)):
		why.Op = core.AtHome
	}
	return replaceResult(r, why)
}

// hasChanged reports whether err means that a file is no longer the version that the command has seen.
func hasChanged(err error) bool {
	return errors.Is(err, errChanged) || errors.Is(err, machine.ErrChanged) || errors.Is(err, store.ErrChanged)
}

// isFirstChange records that a file has changed before a command could read it. It returns false if that has also
// happened within the last volatileFileTTL.
func (o *machineClient) isFirstChange(path string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	at, known := o.changedAt[path]
	if o.changedAt == nil || len(o.changedAt) >= maxReportedFiles {
		o.changedAt = make(map[string]time.Time)
	}
	o.changedAt[path] = time.Now()
	return !known || time.Since(at) > volatileFileTTL
}

// replaceResult discards the output of a command, and returns a result that reports err instead.
func replaceResult(r *proc.Result, err error) proc.Result {
	closeOutput(r)
	res := notStartedResult(err)
	res.Start = r.Start
	return res
}

// reserveForView reserves disk space for the results of a command in a view. If space is short although no other
// command has reserved any, it retires the view, which may store many files, so that the next command gets a new one.
func (s *Sandboxes) reserveForView(ctx context.Context, c *machineView) (release func(), err error) {
	release, err = s.reserve(ctx, &pooledSandbox{client: c.remote.client, inputs: inputSpace{space: &s.space}}, nil)
	if err == nil {
		return sync.OnceFunc(release), nil
	}
	if !errors.As(err, new(*Later)) && s.retireView(c) {
		err = laterForSpace(err)
	}
	return nil, err
}
