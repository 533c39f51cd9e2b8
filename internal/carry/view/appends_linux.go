//go:build amd64 || arm64

package view

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/command/proc"
)

// An appendTracker records which files a command has only appended to. For an overlay, package files reports the opens
// with O_APPEND. For an ordinary directory, a seccomp filter reports them.
type appendTracker struct {
	mu           sync.Mutex       // guards sizeByPath
	upperDir     string           // the directory that receives the command's changes
	initialFiles map[string]Entry // the directory's initial contents by path, if the command runs without an overlay
	sizeByPath   map[string]int64
	mayReopen    bool // the command may rewrite any file through a descriptor, unnoticed; see namesDescriptor

	overwrites overwriteTracker
	hollow     *hollowCopies // set before the command starts; may be nil
}

// namesDescriptor reports whether a command line has a path that leads to a descriptor. If the home node's files are not the
// command's root, package files cannot see such a path being opened.
func namesDescriptor(c *proc.Command) bool {
	line := c.Shell + " " + strings.Join(c.Argv, " ")
	return strings.Contains(line, "/dev/stdout") || strings.Contains(line, "/dev/stderr") || strings.Contains(line, "/fd/")
}

// notAppendOnly is the value in appendTracker.sizeByPath for a file that the command has looked at, or has changed in
// another way than by appending. Other values are the size of the file when the command last opened it to append.
const notAppendOnly = -1

// recordAppend records that a command's first write to a path is an append.
func (a *appendTracker) recordAppend(path string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.sizeByPath[path] != notAppendOnly {
		a.sizeByPath[path] = 0
	}
}

// recordLook records that a command may know the size or the contents of a file. Any text that it appends may then
// depend on them, so it cannot be merged with the text of other commands. It waits until a hollow copy has its contents.
func (a *appendTracker) recordLook(path string) {
	a.mu.Lock()
	a.sizeByPath[path] = notAppendOnly
	a.mu.Unlock()
	a.hollow.fillOrAbort(path)
}

// recordRewrite records that a command may change a file in another way than by appending.
func (a *appendTracker) recordRewrite(path string) {
	a.mu.Lock()
	if _, hasAppended := a.sizeByPath[path]; hasAppended {
		a.sizeByPath[path] = notAppendOnly
	}
	a.mu.Unlock()
	a.hollow.fillOrAbort(path)
}

// recordOpen records that a thread is about to open a path for writing, in a directory without an overlay.
func (a *appendTracker) recordOpen(path string, flags uint64) {
	var st unix.Stat_t
	err := unix.Lstat(filepath.Join(a.upperDir, path), &st)
	exists := err == nil
	if e, ok := a.initialFiles[strings.TrimPrefix(path, "/")]; err == nil && ok && e.Size == st.Size && e.MTime == st.Mtim.Nano() {
		err = unix.ENOENT // the command has not written the file yet
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	size, known := a.sizeByPath[path]
	isPlainAppend := flags&(unix.O_ACCMODE|unix.O_APPEND|unix.O_TRUNC) == unix.O_WRONLY|unix.O_APPEND
	wasWritten := size == notAppendOnly || !known && err == nil
	hasShrunk := st.Size < size || known && !exists
	if !isPlainAppend || wasWritten || hasShrunk {
		st.Size = notAppendOnly
	}
	a.sizeByPath[path] = st.Size
}

// isAppendOnly reports whether the command opened a file with O_APPEND, and has not changed it in any other way.
func (a *appendTracker) isAppendOnly(path string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	size, known := a.sizeByPath[path]
	return known && size != notAppendOnly && !a.mayReopen
}

// targetPath returns the path of the file that a system call opens or renames, as the command sees it and with symbolic
// links resolved. It returns "" if the path cannot be determined.
func (c *pathSyscall) targetPath(n *seccompNotification) string {
	path := absolutePathArg(n, c.dirfdArg, c.pathArg)
	if path == "" {
		return ""
	}
	root, err := openRootOf(n)
	if err != nil {
		return ""
	}
	defer unix.Close(root)
	last := 0
	if c.flagsArg == noArg {
		last = unix.O_NOFOLLOW // rename acts on a symbolic link, not on its target
	}
	if at := n.resolveInRoot(root, path, last); at != "" {
		return at
	}
	i := strings.LastIndexByte(path, '/')                             // filepath.Dir would remove "link/.."
	if folder := n.resolveInRoot(root, path[:i+1], 0); folder != "" { // the file is about to be created
		return filepath.Join(folder, path[i+1:])
	}
	return ""
}

// absolutePathArg returns the path in the argument pathArg of an intercepted system call, or "" if it is empty or
// cannot be read. A relative path starts at the descriptor in dirfdArg, or at the working directory for noArg.
func absolutePathArg(n *seccompNotification, dirfdArg, pathArg int) string {
	path, err := readPathFromProcess(int(n.thread), n.args[pathArg])
	if err != unix.ENAMETOOLONG { // the call fails with the same error
		n.noteFailure(err)
	}
	if path == "" {
		return ""
	}
	if path[0] == '/' {
		return path
	}
	var base string
	if dirfdArg != noArg && int32(n.args[dirfdArg]) != unix.AT_FDCWD {
		base = descriptorPath(n, dirfdArg)
	} else {
		base = n.readLink("cwd")
	}
	if base == "" {
		return ""
	}
	return base + "/" + path
}

// descriptorPath returns the path of the descriptor in an argument of an intercepted system call, or "".
func descriptorPath(n *seccompNotification, arg int) string {
	return n.readLink("fd/" + strconv.Itoa(int(int32(n.args[arg]))))
}

// openRootOf opens the root directory of a thread that waits in an intercepted system call. The caller closes the
// descriptor.
func openRootOf(n *seccompNotification) (int, error) {
	root, err := openRootOfThread(n.thread)
	n.noteFailure(err)
	return root, err
}

func openRootOfThread(thread uint32) (int, error) {
	return unix.Open("/proc/"+strconv.Itoa(int(thread))+"/root", unix.O_PATH|unix.O_CLOEXEC, 0)
}

// resolveInRoot resolves the symbolic links in a path as a process would that has the descriptor root as its root
// directory. It returns "" if that process could not open the path either, and the path itself if the lookup fails for
// another reason, such as the permissions of the process that makes it.
func (n *seccompNotification) resolveInRoot(root int, path string, flags int) string {
	file, err := n.openInRoot(root, path, flags)
	switch err {
	case nil:
	case unix.ENOENT, unix.ENOTDIR, unix.ELOOP:
		return ""
	default:
		return filepath.Clean(path)
	}
	defer file.Close()
	at, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(int(file.Fd())))
	n.noteFailure(err)
	return at
}

// useProcMem is set once process_vm_readv has turned out to be forbidden, as it is in some containers. The fallback,
// /proc/PID/mem, takes three system calls instead of one.
var useProcMem atomic.Bool

// readProcessMemory reads up to size bytes from the memory of another process. It stops at the end of the page, because the
// next page may not be mapped.
func readProcessMemory(thread int, at uint64, size int) ([]byte, error) {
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

// readPathFromProcess reads a NUL-terminated path from the memory of another process.
func readPathFromProcess(thread int, at uint64) (string, error) {
	var text strings.Builder
	for text.Len() < unix.PathMax {
		part, err := readProcessMemory(thread, at+uint64(text.Len()), unix.PathMax-text.Len())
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
