package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/filchsched/filch/internal/blob/store"
	"github.com/filchsched/filch/internal/carry/homeclient"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/proc"
)

// This file stops a command that needs a file or a lock which is in use at home (see folder/inuse.go).

// requestEvenIfInUse returns a request for the same file that the home does not refuse for being in use.
func requestEvenIfInUse(e view.Entry) view.Entry {
	e.Mode, e.Version = e.Mode&^wire.ModeOnlyIfIdle, 0
	return e
}

// entryForRequest returns the entry with which a peer requests a file that a command reads in machine mode. The times of e
// are by the home's clock.
func (o *machineClient) entryForRequest(at string, e *tree.Entry) view.Entry {
	is := wire.VersionedEntry(at, e)
	if _, appends := o.appendOnly.Load(at); !appends {
		is.Mode |= wire.ModeOnlyIfIdle
	}
	return is
}

// fetchFileInUse writes the current contents of a file that is in use to w. It does not record them as the contents of the
// file's version.
func fetchFileInUse(ctx context.Context, client *homeclient.Client, e view.Entry, w io.Writer) error {
	e = requestEvenIfInUse(e)
	e.MTime += client.ClockOffset()
	buf := make([]byte, min(e.Size, store.PieceSize))
	for at := int64(0); at < e.Size; at += store.PieceSize {
		if _, err := client.FetchPiece(ctx, &e, at, buf[:min(store.PieceSize, e.Size-at)], w); err != nil {
			return err
		}
	}
	return nil
}

// An inUseError means that a command needs a file that is in use at home.
type inUseError struct{ path, reason string }

func (e *inUseError) Error() string { return fmt.Sprintf("%s, which %s", e.path, e.reason) }

// query returns the wire.QueryInUse that tells the home of e.
func (e *inUseError) query() wire.MachineQuery {
	l := wire.MachineQuery{Kind: wire.QueryInUse, Path: e.path}
	if e.reason == wire.ReasonLocked {
		l.Locks = []view.Lock{{Path: e.path}}
	}
	return l
}

// resultIfInUse returns the result that sends a command back home, if the command was stopped because a file is in use
// there. It returns false if the command was stopped for another reason. n.Path is the path by which the home knows
// the file.
func resultIfInUse(r *proc.Result, n *view.Need) (proc.Result, bool) {
	reason := wire.ReasonLocked
	if errors.Is(n.Why, wire.ErrInUse) {
		reason = wire.ReasonBeingWritten
	} else if !errors.Is(n.Why, view.ErrLocked) {
		return proc.Result{}, false
	}
	return replaceResultWithError(r, sendHome(&inUseError{n.Path, reason})), true
}

// MayLock implements view.Locker.
func (o *machineClient) MayLock(ctx context.Context, l view.Lock) error {
	if !o.client.HomeValidates.Load() {
		return nil
	}
	s, _, err := o.ask(ctx, wire.MachineQuery{Kind: wire.QueryLocks, Locks: []view.Lock{l}})
	if err == nil && len(s.Paths) > 0 {
		return view.ErrLocked
	}
	return nil // the lock is checked again before the results are committed
}

// MayLock implements view.Locker.
func (s *mountedSandbox) MayLock(ctx context.Context, l view.Lock) error {
	l.Path = l.Path[1:]
	return s.remote.MayLock(ctx, l)
}
