package view

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// appendTracker are the files that a command has opened to append, by the paths that it sees, with their sizes at that moment; changed: it has changed them
// otherwise, too. In an overlay, package files reports them. In an ordinary folder, a seccomp filter does.
type appendTracker struct {
	mu           sync.Mutex       // guards files
	upperDir     string           // the ordinary folder
	initialFiles map[string]Entry // what the folder had, by path
	sizeByPath   map[string]int64
}

const notAppendOnly = -1

// recordAppend records that a command's first write to a path is an append.
func (a *appendTracker) recordAppend(path string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sizeByPath[path] = 0
}

// recordOpen records that a thread is going to open a path in an ordinary folder with these flags, which have O_APPEND.
func (a *appendTracker) recordOpen(path string, flags uint64) {
	var st unix.Stat_t
	err := unix.Lstat(filepath.Join(a.upperDir, path), &st)
	if e, ok := a.initialFiles[strings.TrimPrefix(path, "/")]; err == nil && ok && e.Size == st.Size && e.MTime == st.Mtim.Nano() {
		err = unix.ENOENT // the command has not written it yet
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	size, known := a.sizeByPath[path]
	if flags&unix.O_TRUNC != 0 || !known && err == nil || size == notAppendOnly || st.Size < size {
		st.Size = notAppendOnly
	}
	a.sizeByPath[path] = st.Size
}

// isAppendOnly reports whether the command has opened a file to append, and not changed it otherwise before it did so last. What it does afterwards without that flag
// is not known.
func (a *appendTracker) isAppendOnly(path string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	size, known := a.sizeByPath[path]
	return known && size != notAppendOnly
}

// targetPath returns the path of the file that a call opens or renames, without links, as the command sees it; "": there is none.
func (c *pathSyscall) targetPath(n *seccompNotification) string {
	self := "/proc/" + strconv.Itoa(int(n.thread))
	path, err := readPath(int(n.thread), n.args[c.pathArg])
	if err != nil || path == "" {
		return ""
	}
	if path[0] != '/' {
		base := self + "/cwd"
		if c.dirfdArg != noArg && int32(n.args[c.dirfdArg]) != unix.AT_FDCWD {
			base = self + "/fd/" + strconv.Itoa(int(int32(n.args[c.dirfdArg])))
		}
		from, err := os.Readlink(base)
		if err != nil {
			return ""
		}
		path = from + "/" + path
	}
	root, err := unix.Open(self+"/root", unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer unix.Close(root)
	last := 0
	if c.flagsArg == noArg {
		last = unix.O_NOFOLLOW // a link is renamed itself
	}
	if at := resolveInRoot(root, path, last); at != "" {
		return at
	}
	i := strings.LastIndexByte(path, '/')                           // package filepath would take "link/.." away
	if folder := resolveInRoot(root, path[:i+1], 0); folder != "" { // it is about to be made
		return filepath.Join(folder, path[i+1:])
	}
	return ""
}

// resolveInRoot follows the links of a path below root, as a process does that has it as its root.
func resolveInRoot(root int, path string, flags int) string {
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC | uint64(flags), Resolve: unix.RESOLVE_IN_ROOT}
	fd, err := unix.Openat2(root, path, &how)
	for err == unix.EAGAIN || err == unix.EINTR { // something was renamed meanwhile
		fd, err = unix.Openat2(root, path, &how)
	}
	if err != nil {
		return ""
	}
	defer unix.Close(fd)
	at, _ := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
	return at
}

// useProcMem is set where process_vm_readv is forbidden, as in some containers. /proc/PID/mem takes three calls for one.
var useProcMem atomic.Bool

// readMemory reads up to size bytes of another process, but no further than to the end of their page: the next one may not exist.
func readMemory(thread int, at uint64, size int) ([]byte, error) {
	buf := make([]byte, min(size, os.Getpagesize()-int(at%uint64(os.Getpagesize()))))
	if !useProcMem.Load() {
		n, err := unix.ProcessVMReadv(thread, []unix.Iovec{{Base: &buf[0], Len: uint64(len(buf))}}, []unix.RemoteIovec{{Base: uintptr(at), Len: len(buf)}}, 0)
		if err != unix.EPERM && err != unix.ENOSYS {
			return buf[:max(n, 0)], err
		}
	}
	mem, err := os.Open("/proc/" + strconv.Itoa(thread) + "/mem")
	if err != nil {
		return nil, err
	}
	defer mem.Close()
	n, err := mem.ReadAt(buf, int64(at))
	if n == 0 {
		return nil, err
	}
	useProcMem.Store(true)
	return buf[:n], nil
}

// readPath reads a path, which ends with a NUL byte.
func readPath(thread int, at uint64) (string, error) {
	var text strings.Builder
	for text.Len() < unix.PathMax {
		part, err := readMemory(thread, at+uint64(text.Len()), unix.PathMax-text.Len())
		if err != nil {
			return "", err
		}
		before, _, found := strings.Cut(string(part), "\x00")
		text.WriteString(before)
		if found {
			return text.String(), nil
		}
	}
	return "", unix.ENAMETOOLONG
}
