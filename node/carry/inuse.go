package carry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"github.com/filchsched/filch/exec/pack"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/node/store"
)

// This file keeps commands on other nodes away from files that processes at home are using. A command that reads such a
// file, or takes a lock that is held at home, is stopped and runs at home.

// These are the reasons of a ConflictError for a file that is in use.
const (
	reasonBeingWritten = "is locked or open for writing in another process"
	reasonLocked       = "is locked by another process"
)

var (
	errInUse  = errors.New("the file " + reasonBeingWritten)
	errLocked = errors.New("the file " + reasonLocked)
)

// modeOnlyIfIdle is set in the mode of a requested file if the home should refuse the file while it is in use.
// Snapshots, commands that only append, and peers of earlier releases do not set it.
const modeOnlyIfIdle = fs.ModeExclusive

// mustRefuseIfInUse reports whether the home should refuse a requested file while it is in use. In directory mode, that is
// implied by a request with a version.
func mustRefuseIfInUse(e *view.Entry) bool { return e.Mode&modeOnlyIfIdle != 0 || e.Version != 0 }

// requestEvenIfInUse returns a request for the same file that the home does not refuse for being in use.
func requestEvenIfInUse(e view.Entry) view.Entry {
	e.Mode, e.Version = e.Mode&^modeOnlyIfIdle, 0
	return e
}

// entryForRequest returns the entry with which a peer requests a file that a command reads in machine mode. The times of e
// are by the home's clock.
func (o *machineClient) entryForRequest(at string, e *tree.Entry) view.Entry {
	is := versionedEntry(at, e)
	if _, appends := o.appendOnly.Load(at); !appends {
		is.Mode |= modeOnlyIfIdle
	}
	return is
}

// openIfNotInUse is like openIfUnchanged, but returns errInUse if the request mustRefuseIfInUse and a process at home is using the
// file.
func (f *Folder) openIfNotInUse(e *view.Entry) (*os.File, error) {
	file, err := f.openIfUnchanged(e)
	if err != nil || f.servedSnapshot() != nil {
		return file, err
	}
	isCache, wholeMachine := machine.HasCacheName(e.Path), strings.HasPrefix(e.Path, "/")
	if wholeMachine {
		isCache = f.machine.IsInstalled(e.Path) || f.machine.IsCache(e.Path)
	}
	if mustRefuseIfInUse(e) && !isCache && machine.InUse(file) {
		file.Close()
		return nil, errInUse
	}
	if !wholeMachine {
		f.warnIfSecret(f.send.homePath(e.Path), file)
	}
	return file, nil
}

// fetchFileInUse writes the current contents of a file that is in use to w. It does not record them as the contents of the
// file's version.
func (s *homeClient) fetchFileInUse(ctx context.Context, e view.Entry, w io.Writer) error {
	e = requestEvenIfInUse(e)
	e.MTime += s.clockOffset
	buf := make([]byte, min(e.Size, store.PieceSize))
	for at := int64(0); at < e.Size; at += store.PieceSize {
		if _, err := s.fetchPiece(ctx, &e, at, buf[:min(store.PieceSize, e.Size-at)], w); err != nil {
			return err
		}
	}
	return nil
}

// WhenInUse sets a function that is called when a command has to run at home because it needs a file that is in use.
// The function may be called concurrently. WhenInUse must be called before the Folder is used.
func (f *Folder) WhenInUse(call func(*ConflictError)) { f.onInUse = call }

// notifyInUse answers a queryInUse by calling the function of WhenInUse, if there is one.
func (f *Folder) notifyInUse(l *machineQuery) {
	reason := reasonBeingWritten
	if len(l.Locks) > 0 {
		reason = reasonLocked
	}
	if box, wholeMachine := strings.CutPrefix(l.Path, "/"); f.onInUse != nil {
		f.onInUse(f.conflictAt(box, wholeMachine, reason))
	}
}

// An inUseError means that a command needs a file that is in use at home.
type inUseError struct{ path, reason string }

func (e *inUseError) Error() string { return fmt.Sprintf("%s, which %s", e.path, e.reason) }

// query returns the queryInUse that tells the home of e.
func (e *inUseError) query() machineQuery {
	l := machineQuery{Kind: queryInUse, Path: e.path}
	if e.reason == reasonLocked {
		l.Locks = []view.Lock{{Path: e.path}}
	}
	return l
}

// resultIfInUse returns the result that sends a command back home, if the command was stopped because a file is in use
// there. It returns false if the command was stopped for another reason. n.Path is the path by which the home knows
// the file.
func resultIfInUse(r *proc.Result, n *view.Need) (proc.Result, bool) {
	reason := reasonLocked
	if errors.Is(n.Why, errInUse) {
		reason = reasonBeingWritten
	} else if !errors.Is(n.Why, errLocked) {
		return proc.Result{}, false
	}
	return replaceResultWithError(r, sendHome(&inUseError{n.Path, reason})), true
}

// MayLock implements view.Locker.
func (o *machineClient) MayLock(ctx context.Context, l view.Lock) error {
	if !o.client.homeValidates.Load() {
		return nil
	}
	s, _, err := o.ask(ctx, machineQuery{Kind: queryLocks, Locks: []view.Lock{l}})
	if err == nil && len(s.Paths) > 0 {
		return errLocked
	}
	return nil // the lock is checked again before the results are committed
}

// MayLock implements view.Locker.
func (s *mountedSandbox) MayLock(ctx context.Context, l view.Lock) error {
	l.Path = l.Path[1:]
	return s.remote.MayLock(ctx, l)
}

// locksHeldAtHome returns the paths of the locks that are held at home, so that a command cannot take them.
func (f *Folder) locksHeldAtHome(locks []view.Lock) (refused []string) {
	for _, l := range locks {
		at, wholeMachine := l.Path, false
		if l.Path, wholeMachine = strings.CutPrefix(at, "/"); wholeMachine && f.machineRoot == nil {
			continue
		}
		if file, conflict := f.tryLock(l, wholeMachine); conflict != nil && conflict.Reason == reasonLocked { // Commit reports other reasons
			refused = append(refused, at)
		} else if file != nil {
			file.Close()
		}
	}
	return refused
}

// tryLock takes a command's lock at home. The lock is held until the returned file is closed. The file is nil if there
// is nothing to lock. A lock that cannot be tested counts as held.
func (f *Folder) tryLock(l view.Lock, wholeMachine bool) (*os.File, *ConflictError) {
	root, at, ok := f.homePathOfLock(l.Path, wholeMachine)
	if !ok || l.Path == skippedLockPlaceholder {
		return nil, nil
	}
	file, err := openFileOrDir(root, at)
	if isMissing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, f.conflictAt(l.Path, wholeMachine, cannotExamine(err).Error())
	}
	if err = machine.TryLock(file, l.Record, l.Exclusive); err == nil {
		return file, nil
	}
	file.Close()
	if errors.Is(err, machine.ErrLocked) {
		return nil, f.conflictAt(l.Path, wholeMachine, reasonLocked)
	}
	return nil, f.conflictAt(l.Path, wholeMachine, cannotExamine(err).Error())
}

// homePathOfLock is like homePathIfMayConflict for a file that a command locks. That needs no right to change the file.
func (f *Folder) homePathOfLock(box string, wholeMachine bool) (root fileRoot, at string, ok bool) {
	if wholeMachine && f.servedSnapshot() == nil {
		return f.machineRoot.root, box, !f.machine.IsCache("/" + box)
	}
	return f.homePathIfMayConflict(box, wholeMachine)
}

// openFileOrDir opens a regular file or a directory for reading. It refuses pipes and devices, since opening them has
// side effects.
func openFileOrDir(root fileRoot, at string) (*os.File, error) {
	info, err := root.Lstat(at)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() && !info.IsDir() {
		return nil, fs.ErrInvalid
	}
	return root.OpenFile(at, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

func codeLock(c *pack.Coder, l *view.Lock) {
	extra := c.Open(3)
	codePath(c, &l.Path)
	c.Bool(&l.Record)
	c.Bool(&l.Exclusive)
	c.Close(extra)
}
