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

// This file decides what becomes of a command that was ended because it waited in vain for something of its home. It has no results.

// volatileFileTTL is how long a file counts as one that keeps changing, such as a log.
const volatileFileTTL = time.Minute

// resultForNeed returns the end of a command that did not get n:
//
//	the file has changed since the command began   it starts again, here or elsewhere; if that happens twice, at home
//	this node has no room for it                   it starts again when the files of former commands are gone; else another node runs it
//	this node could not fetch it                   another node runs it
//	the home does not give it out, or has none     it runs at home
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

// resultForNeed is the same where neither the disk of this node is full nor the home withholds n.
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

// hasChanged reports whether a file is not the one any more that the command has seen.
func hasChanged(err error) bool {
	return errors.Is(err, errChanged) || errors.Is(err, machine.ErrChanged) || errors.Is(err, store.ErrChanged)
}

// isFirstChange notes that a file has changed before a command could read it. It returns false if that has happened a short time ago, too.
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

// replaceResult returns an error in place of what a command has printed and made.
func replaceResult(r *proc.Result, err error) proc.Result {
	closeOutput(r)
	res := notStartedResult(err)
	res.Start = r.Start
	return res
}

// reserveForView reserves room for the results of a command in a scene. If there is none, and no other command has it, the next command gets another scene: this one
// may keep much.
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
