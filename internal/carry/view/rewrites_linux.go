//go:build amd64 || arm64

package view

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

// This file proves that a command in an overlay has done nothing to a file but append to it. Package files reports each
// use of the file's name, for a new file by means of a placeholder (files/placeholders_linux.go). That works only while
// the overlay has the name in its cache, from which the kernel evicts unused names when memory is short. Each such name
// is therefore pinned with a descriptor until the command ends.

// maxPinnedNames limits the descriptors for one command. Its appends to further files count as rewrites.
const maxPinnedNames = 4096

// pinnedInProcess counts the pinned names of all commands.
var pinnedInProcess atomic.Int64

// reservePin reports whether another name may be pinned, and counts it if so. All commands together may take a quarter of
// the process's descriptors, and up to three times as many for names that are being opened and for hollow copies.
func reservePin() bool {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return false
	}
	if uint64(pinnedInProcess.Add(1)) > limit.Cur/4 {
		pinnedInProcess.Add(-1)
		return false
	}
	return true
}

// pinnedNames holds the descriptors that keep the names of a command's appended files in the overlay's cache.
type pinnedNames struct {
	opening sync.WaitGroup

	mu          sync.Mutex
	paths       map[string]bool // includes the names that are still being opened
	isReleased  bool
	descriptors []*os.File
}

// pinName pins the name of a file that a thread of the command is opening. The thread holds locks in the overlay, so the
// name is opened in the background.
func (v *View) pinName(one *runningCommand, thread uint32, path string) {
	pins := &one.pins
	pins.mu.Lock()
	defer pins.mu.Unlock()
	if pins.paths[path] {
		return
	}
	if pins.isReleased || len(pins.paths) == maxPinnedNames || !reservePin() {
		one.appends.recordLook(path)
		return
	}
	if pins.paths == nil {
		pins.paths = make(map[string]bool)
	}
	pins.paths[path] = true
	root, err := unix.Open("/proc/"+strconv.Itoa(int(thread))+"/root", unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		one.appends.recordLook(path)
		return
	}
	pins.opening.Go(func() {
		defer unix.Close(root)
		file, err := v.openNameFor(one, root, path)
		if err != nil {
			one.appends.recordLook(path)
			return
		}
		pins.mu.Lock()
		defer pins.mu.Unlock()
		pins.descriptors = append(pins.descriptors, file)
	})
}

// openNameFor opens a name below the root of a command, on a thread of the mount holder that counts as one of that
// command's.
func (v *View) openNameFor(one *runningCommand, root int, path string) (*os.File, error) {
	// The kernel ignores the last two flags. They keep package files from reporting a look.
	const flags = unix.O_NOFOLLOW | unix.O_WRONLY | unix.O_APPEND
	return v.holder.OpenAt(root, "."+one.mountPoint+path, flags, func(thread int) (done func()) {
		v.pinningThreads.Store(thread, one)
		return func() { v.pinningThreads.Delete(thread) }
	})
}

// release closes the descriptors after the command has ended.
func (p *pinnedNames) release() {
	p.mu.Lock()
	p.isReleased = true
	p.mu.Unlock()
	p.opening.Wait()
	for _, file := range p.descriptors {
		file.Close()
	}
	pinnedInProcess.Add(-int64(len(p.paths)))
}

// A placeholder is the empty file in the lower layer from which the overlay has copied a command's new file.
type placeholder struct {
	entry  *tree.Entry
	unmark sync.Once
}

// unmarkCopy removes the overlay's mark of a copied file from the copy of a placeholder, so that it counts as new. It
// must be called before that copy can leave its path.
func (v *View) unmarkCopy(one *runningCommand, path string) {
	if p, ok := one.placeholders.Load(path); ok {
		p.(*placeholder).unmark.Do(func() {
			_ = unix.Lremovexattr(filepath.Join(one.appends.upperDir, path), v.xattrPrefix+"origin") // the open may have failed
		})
	}
}

// AddPlaceholder implements files.RewriteWatcher.
func (w writeWatcher) AddPlaceholder(thread uint32, path string, e *tree.Entry) bool {
	one := w.uniqueCommandOf(thread)
	if one == nil || one.filesAtStart == nil {
		return false
	}
	if existing, err := one.filesAtStart.Find(one.ctx, path); err != nil || existing != nil { // a deeper layer may have the file
		return false
	}
	one.placeholders.Store(path, &placeholder{entry: e})
	w.hasPlaceholders.Store(true)
	w.Appends(thread, path, true)
	return true
}

// PlaceholderOf implements files.RewriteWatcher.
func (w writeWatcher) PlaceholderOf(thread uint32, path string) *tree.Entry {
	if !w.hasPlaceholders.Load() {
		return nil
	}
	if one := w.uniqueCommandOf(thread); one != nil {
		if p, ok := one.placeholders.Load(path); ok {
			return p.(*placeholder).entry
		}
		return nil
	}
	// The thread may be using the overlay of any command, which will now drop its placeholder and stop asking.
	w.mu.Lock()
	running := slices.Collect(maps.Values(w.running))
	w.mu.Unlock()
	for _, one := range running {
		if _, ok := one.placeholders.Load(path); ok {
			one.appends.recordLook(path)
		}
	}
	return nil
}

// Rewrites implements files.RewriteWatcher.
func (w writeWatcher) Rewrites(thread uint32, path string) {
	w.Looks(thread, path)
	if one := w.uniqueCommandOf(thread); one != nil {
		w.unmarkCopy(one, path)
	}
}
