package view

import (
	"context"
	"os"
	"path"
	"slices"
	"sync"
	"sync/atomic"
)

// A Rechecker tells a running command's view about later changes on the home node. Input for a command may refer to a
// file that was written just before, so the caller rechecks before it passes on any input. The command cannot get the
// new files. If it uses an outdated one, it is aborted with files.ErrOutdated as its Need.
type Rechecker struct {
	// Ignore reports whether the command may keep using the outdated version of a path.
	Ignore func(path string) bool

	mu      sync.Mutex // held while the command asks for the home node's changes at its start
	recheck func(context.Context) error

	layer atomic.Pointer[writableLayer] // nil until the command starts
}

// A writableLayer is the directory that receives the changes of a command.
type writableLayer struct {
	dir     string
	running context.Context // done when the command has ended or was aborted
}

type recheckerKey struct{}

// Attach returns a context that connects the command of View.Run to r.
func (r *Rechecker) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, recheckerKey{}, r)
}

// Recheck asks the home node for changes. It does nothing before the command has its files, and after it has ended.
func (r *Rechecker) Recheck(ctx context.Context) error {
	r.mu.Lock()
	recheck := r.recheck
	r.mu.Unlock()
	if recheck == nil {
		return nil
	}
	return recheck(ctx)
}

// MayHaveWritten reports whether the command may have changed a path that Ignore does not accept. It also returns true
// once the command has ended or was aborted, because its output then counts only if its outcome does.
func (r *Rechecker) MayHaveWritten() bool {
	layer := r.layer.Load()
	return layer == nil || r.hasChangesBelow(layer.dir, "/") || layer.running.Err() != nil
}

func (r *Rechecker) hasChangesBelow(upperDir, dir string) bool {
	entries, err := os.ReadDir(upperDir + dir)
	if err != nil {
		return true
	}
	if len(entries) == 0 { // a temporary file leaves its directory in the layer
		return dir != "/" && dir != "/tmp" && dir != "/var/tmp"
	}
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		name := path.Join(dir, e.Name())
		return !r.Ignore(name) && (!e.IsDir() || r.hasChangesBelow(upperDir, name))
	})
}
