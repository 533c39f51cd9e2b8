//go:build amd64 || arm64

package files

import (
	"io/fs"
	"path"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

// This file detects how commands open files for writing, although the writes themselves go to the overlay above this
// file system. The overlay looks up a name before it creates a file, and lists the extended attributes before it copies
// a file up. During both requests, the thread waits in its system call, and the arguments can be read from /proc.
// Unlike a seccomp notification, such a request never makes the call fail with EINTR.
//
// The overlay asks only once for each name. The creation of a file therefore goes unnoticed if the command has looked
// for that file before, or has created its directory. The first change in a directory is an exception, because the
// overlay copies the directory up for it. The overlay also looks up a name again before it removes a new file.

// A Watcher is notified of what threads are about to do. A thread waits until the method returns. The methods may be
// called concurrently.
type Watcher interface {
	// Appends reports that a thread opens a file with O_APPEND, and that its command has not written the file before.
	// writeOnly is false if the thread can read the file, too.
	Appends(thread uint32, path string, writeOnly bool)
	// Looks reports that a thread may learn the size or the contents of a file.
	Looks(thread uint32, path string)
	// Creates reports that a thread creates a file, a directory or a link, unless the path exists. requested holds the
	// type and the permissions before the umask is applied, and is 0 for a link. untested is set if the command has not
	// looked for the name before.
	Creates(thread uint32, path string, requested fs.FileMode, untested bool)
	// Removes reports that a thread passes a name that the home node lacks to unlink, rmdir or rename. If the name
	// exists, the command has created it, which may have gone unnoticed.
	Removes(thread uint32, path string)
	// CopiesLinked reports that the overlay copies up a file with several hard links, which separates this name from
	// the others.
	CopiesLinked(thread uint32, path string)
	// MovesDeep reports that a thread moves a directory with a path longer than MaxRedirect to another directory.
	MovesDeep(thread uint32, path string)
	// MomentOf returns the Moment of a thread's command, or nil if that is not known.
	MomentOf(thread uint32) *Moment
	// MayUseOutdated reports whether a thread may use a path that Recheck has found to have changed, for example because
	// its command has its own version.
	MayUseOutdated(thread uint32, path string) bool
	// HasOwnVersion reports whether the Moment's command does not depend on the home node's version of a path, because it has
	// written the file, holds it as a lock, or has reserved the directory.
	HasOwnVersion(m *Moment, path string) bool
	// ForgetMisses makes the overlay of a thread's command ask again for paths that it may have found missing. It returns one
	// of the paths if that is impossible, and otherwise "".
	ForgetMisses(thread uint32, paths []string) (obstacle string)
}

// A RewriteWatcher is a Watcher that also wants to know whether a command has done more to a file than append to it.
type RewriteWatcher interface {
	Watcher
	// Rewrites reports that a thread may change a file in another way than by appending, or may move or remove it.
	Rewrites(thread uint32, path string)
	// AddPlaceholder reports that a thread creates a file in order to append to it. If it returns true, PlaceholderOf
	// must return e for this path and all threads of the same command.
	AddPlaceholder(thread uint32, path string, e *tree.Entry) bool
	// PlaceholderOf returns the placeholder that a thread's command has for a path, or nil.
	PlaceholderOf(thread uint32, path string) *tree.Entry
}

// A HollowWatcher is a Watcher that can spare a command the contents of a file to which it appends. The overlay then makes a
// hollow copy, which has a hole in their place.
type HollowWatcher interface {
	// LeavesHollow is called after Appends, and reports whether the overlay may make a hollow copy of version e of a file.
	// The Watcher then has to fill that copy in Looks, Rewrites, MayRead and MayReadAny.
	LeavesHollow(thread uint32, path string, e *tree.Entry) bool
	// MayRead reports a use of a file that is no look as far as is known, but that might reach its contents.
	MayRead(thread uint32, path string)
	// MayReadAny reports that a thread's command can reopen descriptors unnoticed from now on.
	MayReadAny(thread uint32)
	// HasHollowCopies returns false if no calls of MayRead are needed.
	HasHollowCopies() bool
}

// leavesHollow reports whether a thread is copying a file up only to append to it, and can do without its contents.
func (s *Server) leavesHollow(c caller, n *tree.Node) bool {
	w := s.watcher.Load()
	if w == nil || n.Entry.Withheld || !s.observesLooks(n) {
		return false
	}
	hollow, ok := (*w).(HollowWatcher)
	if !ok || !s.observeCall(c, n.Path).onlyAppends() {
		return false
	}
	s.reportAppendTo(c, n)
	return hollow.LeavesHollow(c.threadID, n.Path, n.Entry)
}

// watcherOfHollowCopies returns w if it wants calls of MayRead, and otherwise nil.
func watcherOfHollowCopies(w Watcher) HollowWatcher {
	if hollow, ok := w.(HollowWatcher); ok && hollow.HasHollowCopies() {
		return hollow
	}
	return nil
}

// withRewrites returns w as a RewriteWatcher. A plain Watcher gets no placeholders, and hears of a rewrite as a look.
func withRewrites(w Watcher) RewriteWatcher {
	if full, ok := w.(RewriteWatcher); ok {
		return full
	}
	return plainWatcher{w}
}

type plainWatcher struct{ Watcher }

func (w plainWatcher) Rewrites(thread uint32, path string)           { w.Looks(thread, path) }
func (plainWatcher) AddPlaceholder(uint32, string, *tree.Entry) bool { return false }
func (plainWatcher) PlaceholderOf(uint32, string) *tree.Entry        { return nil }

// MaxRedirect is the length of the longest path from which overlayfs can move a directory, by default. It returns EXDEV
// for longer paths.
const MaxRedirect = 256

// Watch sets the Watcher of the Server.
func (s *Server) Watch(w Watcher) { s.watcher.Store(&w) }

// reportAppendOpen notifies the Watcher if a thread is opening a path to append to it. It returns the thread's call.
func (s *Server) reportAppendOpen(c caller, path string) pathSyscall {
	w := s.watcher.Load()
	if w == nil {
		return pathSyscall{}
	}
	call := s.observeCall(c, path)
	if call.appends() {
		(*w).Appends(c.threadID, path, call.flags&unix.O_ACCMODE == unix.O_WRONLY)
	}
	return call
}

// observeCall returns the system call with which a thread uses a path. If this process may not inspect the thread, it
// reports that to Needs, because the command's lock files would go unnoticed.
func (s *Server) observeCall(c caller, path string) pathSyscall {
	call := c.currentPathSyscall()
	if call.isHidden {
		s.reportFailure(c, path, ErrUnobservable)
	}
	return call
}

// reportCreation notifies the Watcher if a thread creates or removes a name that is missing from a directory. It returns
// the placeholder for a new file, if there is one. watched is true if the kernel must not cache the name as missing,
// because a command could then use it unnoticed.
func (k *fuseHandler) reportCreation(c caller, dir *tree.Node, name string) (placeholder *tree.Entry, watched bool) {
	w := k.watcher.Load()
	if w == nil || !k.mayCreateIn(dir) {
		return nil, false
	}
	at := path.Join(dir.Path, name)
	call := k.observeCall(c, at)
	k.reportUse(c, call, at, false)
	if call.creates() {
		(*w).Creates(c.threadID, at, call.mode, true)
		if e := k.newPlaceholder(c, call, dir); e != nil && withRewrites(*w).AddPlaceholder(c.threadID, at, e) {
			placeholder = e
		}
	} else if call.removes {
		(*w).Removes(c.threadID, at)
	}
	return placeholder, !k.missingNames.recordMissAndMayCache(at, call)
}

// mayCreateIn reports whether a command may be able to create a name in a directory.
func (s *Server) mayCreateIn(dir *tree.Node) bool {
	return dir.Path == "/" || dir.Path != "" && s.owner.mayWrite(dir.Entry)
}

// ListXAttr answers that extended attributes are not supported, and uses the request to notify the Watcher that the
// overlay is copying a file for writing. It avoids ENOSYS, which would stop the kernel from asking again.
func (k *fuseHandler) ListXAttr(cancel <-chan struct{}, in *fuse.InHeader, _ []byte) (uint32, fuse.Status) {
	n, ok := k.node(in.NodeId)
	if ok && k.needsTrueOwner(k.callerOf(cancel, in), &n) {
		return 0, fuse.EPERM // this fails the copy, and with it the system call
	}
	switch c, w := k.callerOf(cancel, in), k.watcher.Load(); {
	case !ok || w == nil || n.Entry.Dev == placeholderDevice:
	case n.Entry.Type() == tree.TypeFile:
		if n.Entry.Nlink > 1 {
			(*w).CopiesLinked(c.threadID, n.Path)
		}
		if k.owner.mayWrite(n.Entry) {
			k.reportAppendTo(c, &n)
		}
	case n.Entry.Type() == tree.TypeFolder && len(n.Path) > MaxRedirect && c.isRenamingToOtherDir(path.Base(n.Path)):
		(*w).MovesDeep(c.threadID, n.Path)
	case n.Entry.Type() == tree.TypeFolder && k.owner.mayWrite(n.Entry):
		call := c.currentPathSyscall()
		if name := c.createdName(call, n.Path); name != "" {
			(*w).Creates(c.threadID, path.Join(n.Path, name), call.mode, false)
		}
	}
	return 0, fuse.Status(unix.EOPNOTSUPP)
}

// isRenamingToOtherDir reports whether the thread is renaming an entry with this name into another directory.
func (c caller) isRenamingToOtherDir(name string) bool {
	call, args, _ := c.currentSyscall()
	if call == "rename" {
		args = [4]uint64{0, args[0], 0, args[1]}
	} else if call != "renameat" && call != "renameat2" {
		return false
	}
	from, to := path.Clean(c.readPath(args[1])), path.Clean(c.readPath(args[3]))
	return path.Base(from) == name && (int32(args[0]) != int32(args[2]) || path.Dir(from) != path.Dir(to))
}
