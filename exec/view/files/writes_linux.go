package files

import (
	"path"
	"runtime"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/view/tree"
)

// This file tells how commands begin to write files, although the writes go to the overlay above this file system.
// Before the overlay creates a file it looks up the name, and before it copies a file up it lists the extended
// attributes. During both requests the thread waits in its system call, whose arguments are in /proc. Unlike a seccomp
// notification, such a request never makes the call fail with EINTR.
//
// The overlay asks once for each name. So the open of a missing file is not seen if the command has looked for that
// file before, or has created its directory.

// A Watcher is told what threads are about to do. They wait until its methods return, which may be called concurrently.
type Watcher interface {
	// Appends reports that a thread opens a file with O_APPEND, and that its command has not written the file before.
	// writeOnly is false if the thread can read the file, too.
	Appends(thread uint32, path string, writeOnly bool)
	// CopiesLinked reports that the overlay copies up a file with several hard links, which separates this name from
	// the others.
	CopiesLinked(thread uint32, path string)
	// MovesDeep reports that a thread moves a directory with a path longer than MaxRedirect to another directory.
	MovesDeep(thread uint32, path string)
}

// MaxRedirect is the length of the longest path from which overlayfs moves a directory, by default. It returns EXDEV
// for longer ones.
const MaxRedirect = 256

// Watch sets the Watcher of the Server.
func (s *Server) Watch(w Watcher) { s.watcher.Store(&w) }

// reportOpen tells the Watcher if a thread opens a path to append to it, and reports whether the call may create the file.
func (s *Server) reportOpen(c caller, path string) (creates bool) {
	w := s.watcher.Load()
	if w == nil {
		return false
	}
	flags := c.openFlags()
	if flags&unix.O_APPEND != 0 && flags&unix.O_TRUNC == 0 && flags&unix.O_ACCMODE != unix.O_RDONLY {
		(*w).Appends(c.pid, path, flags&unix.O_ACCMODE == unix.O_WRONLY)
	}
	return flags&unix.O_CREAT != 0
}

// reportCreation reports whether a thread is about to create a name that is missing from a directory. Then the kernel must
// not remember that it is missing, or the next command would create it unseen.
func (k *fuseHandler) reportCreation(c caller, dir *tree.Node, name string) bool {
	return dir.Path != "" && (dir.Path == "/" || k.owner.mayWrite(dir.Entry)) && k.reportOpen(c, path.Join(dir.Path, name))
}

// ListXAttr says that files have no extended attributes. ENOSYS would keep the kernel from asking again.
func (k *fuseHandler) ListXAttr(cancel <-chan struct{}, in *fuse.InHeader, _ []byte) (uint32, fuse.Status) {
	n, ok := k.node(in.NodeId)
	switch c, w := callerOf(cancel, in), k.watcher.Load(); {
	case !ok || w == nil:
	case n.Entry.Type() == tree.TypeFile:
		if n.Entry.Nlink > 1 {
			(*w).CopiesLinked(c.pid, n.Path)
		}
		if k.owner.mayWrite(n.Entry) {
			k.reportOpen(c, n.Path)
		}
	case n.Entry.Type() == tree.TypeFolder && len(n.Path) > MaxRedirect && c.isMovingOut(path.Base(n.Path)):
		(*w).MovesDeep(c.pid, n.Path)
	}
	return 0, fuse.Status(unix.EOPNOTSUPP)
}

// openFlags returns the flags with which the thread opens a file, or 0 if it is in another call.
func (c caller) openFlags() uint64 {
	const open, open32, openat32 = 2, 5, 295 // on amd64, and in its 32-bit programs
	switch number, args, ok := c.currentSyscall(); {
	case !ok:
	case number == unix.SYS_OPENAT, runtime.GOARCH == "amd64" && number == openat32:
		return args[2]
	case runtime.GOARCH == "amd64" && (number == open || number == open32):
		return args[1]
	}
	return 0
}

// isMovingOut reports whether the thread renames something with this name into another directory.
func (c caller) isMovingOut(name string) bool {
	const rename = 82 // on amd64
	number, args, ok := c.currentSyscall()
	switch {
	case ok && runtime.GOARCH == "amd64" && number == rename:
		args = [4]uint64{0, args[0], 0, args[1]}
	case !ok || number != unix.SYS_RENAMEAT && number != unix.SYS_RENAMEAT2:
		return false
	}
	from, to := path.Clean(c.readPath(args[1])), path.Clean(c.readPath(args[3]))
	return path.Base(from) == name && (int32(args[0]) != int32(args[2]) || path.Dir(from) != path.Dir(to))
}
