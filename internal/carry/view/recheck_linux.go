//go:build amd64 || arm64

package view

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/files"
)

// begin returns the files for a command that starts now, and connects them to the Rechecker of ctx, if there is one. The
// caller calls end instead of m.End.
func (v *View) begin(ctx context.Context) (m filesAtStart, end func(), err error) {
	r, ok := ctx.Value(recheckerKey{}).(*Rechecker)
	if !ok {
		r = new(Rechecker)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if m, err = v.lower.Begin(ctx); err != nil {
		return nil, nil, err
	}
	if moment := momentOf(m); moment != nil {
		r.recheck = func(ctx context.Context) error { return v.recheck(ctx, moment, r.Ignore) }
		r.isOutdated = func(ctx context.Context) (bool, error) { return moment.IsOutdated(ctx, r.Ignore) }
	}
	return m, func() {
		r.mu.Lock()
		r.recheck, r.isOutdated = nil, nil
		r.mu.Unlock()
		m.End()
	}, nil
}

// momentOf returns the files.Moment behind m, or nil if there is none.
func momentOf(m filesAtStart) *files.Moment {
	if h, ok := m.(*homeFilesAtStart); ok {
		return h.Moment
	}
	return nil
}

// recheck implements Rechecker.Recheck for the command that has the Moment m.
func (v *View) recheck(ctx context.Context, m *files.Moment, ignore func(string) bool) error {
	if m == nil {
		return errors.ErrUnsupported
	}
	created, err := m.Recheck(ctx, func(path string) bool {
		one := v.commandWith(m)
		return ignore(path) || one.hasOwnFile(path) || one.isOwnLock(path)
	})
	if one := v.commandWith(m); created != "" && one != nil {
		one.abort(created, files.ErrOutdated)
	}
	return err
}

// commandWith returns the command that has the Moment m, or nil if it is not running.
func (v *View) commandWith(m *files.Moment) *runningCommand {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, one := range v.running {
		if one.moment == m {
			return one
		}
	}
	return nil
}

// hasOwnFile reports whether the command has written or deleted the file at a path, so that it no longer sees the home
// node's version. r may be nil.
func (r *runningCommand) hasOwnFile(path string) bool {
	if r == nil {
		return false
	}
	info, err := os.Lstat(filepath.Join(r.appends.upperDir, path))
	return err == nil && !info.IsDir()
}

func (w writeWatcher) MomentOf(thread uint32) *files.Moment {
	if one := w.uniqueCommandOf(thread); one != nil {
		return one.moment
	}
	return nil
}

// MayUseOutdated implements files.Watcher. A command without a Rechecker needs current files only inside a lock.
func (w writeWatcher) MayUseOutdated(thread uint32, path string) bool {
	one := w.uniqueCommandOf(thread)
	if one == nil {
		return false
	}
	_, hasRechecker := one.ctx.Value(recheckerKey{}).(*Rechecker)
	return one.hasOwnFile(path) || !hasRechecker && !one.isInsideMutex()
}

// HasOwnVersion implements files.Watcher.
func (w writeWatcher) HasOwnVersion(m *files.Moment, path string) bool {
	one := w.commandWith(m)
	return one != nil && (one.hasOwnFile(path) || one.isOwnLock(path) || one.creations.claims.hasReserved(path))
}

// ForgetMisses implements files.Watcher.
func (w writeWatcher) ForgetMisses(thread uint32, paths []string) (obstacle string) {
	if len(paths) == 0 {
		return ""
	}
	one := w.uniqueCommandOf(thread)
	if one == nil {
		return paths[0]
	}
	for _, at := range paths {
		if _, err := os.Lstat(filepath.Join(one.appends.upperDir, at)); err == nil {
			return at // the overlay does not look below a directory that the command has created
		}
	}
	root, err := openRootOfThread(thread)
	if err != nil {
		return paths[0]
	}
	defer unix.Close(root)
	if w.holder.ForgetNames(root) != nil {
		return paths[0]
	}
	return ""
}
