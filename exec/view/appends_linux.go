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

// appends are the files that a command has opened to append, by the paths that it sees, with their sizes at that moment; changed: it has changed them
// otherwise, too. In an overlay, package files reports them. In an ordinary folder, a seccomp filter does.
type appends struct {
	mu     sync.Mutex       // guards files
	upper  string           // the ordinary folder
	before map[string]Entry // what the folder had, by path
	files  map[string]int64
}

const changed = -1

// begin records that a command's first write to a path is an append.
func (a *appends) begin(path string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.files[path] = 0
}

// note records that a thread is going to open a path in an ordinary folder with these flags, which have O_APPEND.
func (a *appends) note(path string, flags uint64) {
	var st unix.Stat_t
	err := unix.Lstat(filepath.Join(a.upper, path), &st)
	if e, ok := a.before[strings.TrimPrefix(path, "/")]; err == nil && ok && e.Size == st.Size && e.MTime == st.Mtim.Nano() {
		err = unix.ENOENT // the command has not written it yet
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	size, known := a.files[path]
	if flags&unix.O_TRUNC != 0 || !known && err == nil || size == changed || st.Size < size {
		st.Size = changed
	}
	a.files[path] = st.Size
}

// only reports whether the command has opened a file to append, and not changed it otherwise before it did so last. What it does afterwards without that flag
// is not known.
func (a *appends) only(path string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	size, known := a.files[path]
	return known && size != changed
}

// target returns the path of the file that a call opens or renames, without links, as the command sees it; "": there is none.
func (c *call) target(n *notification) string {
	self := "/proc/" + strconv.Itoa(int(n.thread))
	path, err := readText(int(n.thread), n.args[c.path])
	if err != nil || path == "" {
		return ""
	}
	if path[0] != '/' {
		base := self + "/cwd"
		if c.dirfd != none && int32(n.args[c.dirfd]) != unix.AT_FDCWD {
			base = self + "/fd/" + strconv.Itoa(int(int32(n.args[c.dirfd])))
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
	if c.flags == none {
		last = unix.O_NOFOLLOW // a link is renamed itself
	}
	if at := resolve(root, path, last); at != "" {
		return at
	}
	i := strings.LastIndexByte(path, '/')                     // package filepath would take "link/.." away
	if folder := resolve(root, path[:i+1], 0); folder != "" { // it is about to be made
		return filepath.Join(folder, path[i+1:])
	}
	return ""
}

// resolve follows the links of a path below root, as a process does that has it as its root.
func resolve(root int, path string, flags int) string {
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

// readsMem is set where process_vm_readv is forbidden, as in some containers. /proc/PID/mem takes three calls for one.
var readsMem atomic.Bool

// readMemory reads up to size bytes of another process, but no further than to the end of their page: the next one may not exist.
func readMemory(thread int, at uint64, size int) ([]byte, error) {
	buf := make([]byte, min(size, os.Getpagesize()-int(at%uint64(os.Getpagesize()))))
	if !readsMem.Load() {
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
	readsMem.Store(true)
	return buf[:n], nil
}

// readText reads a path, which ends with a NUL byte.
func readText(thread int, at uint64) (string, error) {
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
