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

// changesFor is how long a file counts as one that keeps changing, such as a log.
const changesFor = time.Minute

// without returns the end of a command that did not get n:
//
//	the file has changed since the command began   it starts again, here or elsewhere; if that happens twice, at home
//	this node has no room for it                   it starts again when the files of former commands are gone; else another node runs it
//	this node could not fetch it                   another node runs it
//	the home does not give it out, or has none     it runs at home
func (s *Sandboxes) without(ctx context.Context, c *scene, r *proc.Result, n *view.Need) proc.Result {
	if res, ok := c.outlook.sendHome(ctx, r, n, n.Path); ok {
		return res
	}
	switch {
	case isFull(n.Why):
		full := fmt.Errorf("%s is full", s.disk())
		if s.retire(c) {
			return instead(r, waitForRoom(full))
		}
		return instead(r, &proc.Failure{Op: core.NoRoom, Err: full})
	case errors.Is(n.Why, files.ErrWithheld), errors.Is(n.Why, files.ErrUnlisted), errors.Is(n.Why, machine.ErrWithheld):
		return withheld(r, []string{n.Path}, false)
	}
	return c.outlook.without(r, n)
}

// without is the same where neither the disk of this node is full nor the home withholds n.
func (o *outlook) without(r *proc.Result, n *view.Need) proc.Result {
	why := &proc.Failure{Op: cannotRun, Err: fmt.Errorf("%s: %w", n.Path, n.Why)}
	switch changed := hasChanged(n.Why); {
	case changed && o.changesOnce(n.Path):
		return instead(r, &Later{fmt.Errorf("%s changed after the command started, so the command is restarted", n.Path)})
	case changed:
		why = &proc.Failure{Op: core.AtHome, Err: fmt.Errorf("%s: the file keeps changing while other nodes read it", n.Path)}
	case n.AtHome(), errors.As(n.Why, new(*failure)):
		why.Op = core.AtHome
	}
	return instead(r, why)
}

// hasChanged reports whether a file is not the one any more that the command has seen.
func hasChanged(err error) bool {
	return errors.Is(err, errChanged) || errors.Is(err, machine.ErrChanged) || errors.Is(err, store.ErrChanged)
}

// changesOnce notes that a file has changed before a command could read it. It returns false if that has happened a short time ago, too.
func (o *outlook) changesOnce(path string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	at, known := o.changed[path]
	if o.changed == nil || len(o.changed) >= maxNews {
		o.changed = make(map[string]time.Time)
	}
	o.changed[path] = time.Now()
	return !known || time.Since(at) > changesFor
}

// instead returns an error in place of what a command has printed and made.
func instead(r *proc.Result, err error) proc.Result {
	drop(r)
	res := notStarted(err)
	res.Start = r.Start
	return res
}

// reserveIn reserves room for the results of a command in a scene. If there is none, and no other command has it, the next command gets another scene: this one
// may keep much.
func (s *Sandboxes) reserveIn(ctx context.Context, c *scene) (release func(), err error) {
	release, err = s.reserve(ctx, &box{source: c.outlook.source, inputs: inputs{room: &s.room}}, nil)
	if err == nil {
		return sync.OnceFunc(release), nil
	}
	if !errors.As(err, new(*Later)) && s.retire(c) {
		err = waitForRoom(err)
	}
	return nil, err
}
