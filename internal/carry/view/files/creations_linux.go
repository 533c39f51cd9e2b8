//go:build amd64 || arm64

package files

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/command/proc"
)

// A pathSyscall is a system call that opens a file, or creates, removes or tests a name. The zero pathSyscall stands
// for any other call.
type pathSyscall struct {
	removes        bool // the call is unlink, rmdir or rename
	testsExistence bool // the call is stat or access
	looks          bool // the call may reveal the size or the contents of a file, or it cannot be determined
	mayTruncate    bool // the call is truncate, or its flags cannot be determined
	isHidden       bool // this process is not allowed to inspect the thread

	flags    uint64      // as for open(2); O_CREAT is set for every call that may create a name
	mode     fs.FileMode // the requested type and permissions; a link has no permissions
	dirfd    int32       // descriptor of the directory to which the path is relative
	pathAddr uint64      // the address of the path in the thread's memory
}

// currentPathSyscall returns the system call that the thread is in.
func (c caller) currentPathSyscall() pathSyscall {
	perm := func(arg uint64) fs.FileMode { return fs.FileMode(arg).Perm() }
	mayRead := func(flags uint64) bool { return flags&unix.O_ACCMODE != unix.O_WRONLY }
	name, args, err := c.currentSyscall()
	if err != nil {
		// Without CAP_SYS_PTRACE, a process that has changed its user cannot be inspected until it executes the command.
		isHidden := errors.Is(err, fs.ErrPermission) && !proc.IsSupervisor(int(c.threadID))
		return pathSyscall{looks: true, mayTruncate: true, isHidden: isHidden}
	}
	switch name {
	case "open":
		return pathSyscall{looks: mayRead(args[1]), flags: args[1], mode: perm(args[2]), dirfd: unix.AT_FDCWD, pathAddr: args[0]}
	case "openat":
		return pathSyscall{looks: mayRead(args[2]), flags: args[2], mode: perm(args[3]), dirfd: int32(args[0]), pathAddr: args[1]}
	case "openat2":
		return pathSyscall{looks: true, mayTruncate: !c.requestsOnlyPath(args[2])}
	case "truncate", "truncate64":
		return pathSyscall{mayTruncate: true}
	case "execve", "execveat":
		return pathSyscall{looks: true}
	case "creat":
		return pathSyscall{flags: unix.O_CREAT | unix.O_WRONLY | unix.O_TRUNC, mode: perm(args[1]), dirfd: unix.AT_FDCWD, pathAddr: args[0]}
	case "mkdir":
		return pathSyscall{flags: unix.O_CREAT, mode: fs.ModeDir | perm(args[1]), dirfd: unix.AT_FDCWD, pathAddr: args[0]}
	case "mkdirat":
		return pathSyscall{flags: unix.O_CREAT, mode: fs.ModeDir | perm(args[2]), dirfd: int32(args[0]), pathAddr: args[1]}
	case "link", "symlink":
		return pathSyscall{flags: unix.O_CREAT, dirfd: unix.AT_FDCWD, pathAddr: args[1]}
	case "symlinkat":
		return pathSyscall{flags: unix.O_CREAT, dirfd: int32(args[1]), pathAddr: args[2]}
	case "linkat":
		return pathSyscall{flags: unix.O_CREAT, dirfd: int32(args[2]), pathAddr: args[3]}
	case "unlink", "unlinkat", "rmdir", "rename", "renameat", "renameat2":
		return pathSyscall{removes: true}
	case "stat", "stat64", "lstat", "lstat64", "newfstatat", "fstatat64", "statx", "access", "faccessat", "faccessat2":
		return pathSyscall{testsExistence: true, looks: true}
	}
	return pathSyscall{}
}

func (n pathSyscall) creates() bool { return n.flags&unix.O_CREAT != 0 }

// writesWhetherOrNotItExists reports whether the call opens a file for writing, and creates it only if necessary.
func (n pathSyscall) writesWhetherOrNotItExists() bool {
	return n.creates() && n.flags&unix.O_EXCL == 0 && n.flags&unix.O_ACCMODE == unix.O_WRONLY
}

// appends reports whether the call opens a file so that all writes go to its end.
func (n pathSyscall) appends() bool {
	return n.flags&unix.O_APPEND != 0 && n.flags&unix.O_TRUNC == 0 && n.flags&unix.O_ACCMODE != unix.O_RDONLY
}

// onlyAppends reports whether the call opens a file so that it can neither be read nor rewritten.
func (n pathSyscall) onlyAppends() bool { return n.appends() && !n.mayRewrite() }

// mayRewrite reports whether the call may change a file in another way than by appending, or may give it another name.
func (n pathSyscall) mayRewrite() bool {
	if n.appends() {
		return n.flags&unix.O_ACCMODE != unix.O_WRONLY // a readable file can be mapped
	}
	return n.removes || n.mayTruncate || n.flags&(unix.O_ACCMODE|unix.O_CREAT|unix.O_TRUNC) != 0
}

// createdName returns the name that a call creates directly in the home node's directory dir, or "" if there is none.
// It compares only the end of the path, because the files may be mounted below the root. It does not resolve symbolic
// links, because the thread holds locks in its overlay.
func (c caller) createdName(call pathSyscall, dir string) string {
	if !call.creates() {
		return ""
	}
	at := c.readPath(call.pathAddr)
	if at != "" && !path.IsAbs(at) {
		base := "/cwd"
		if call.dirfd != unix.AT_FDCWD {
			base = "/fd/" + strconv.Itoa(int(call.dirfd))
		}
		from, _ := os.Readlink("/proc/" + strconv.Itoa(int(c.threadID)) + base)
		at = path.Join(from, at)
	}
	if at = path.Clean(at); !strings.HasSuffix(path.Dir(at), dir) {
		return ""
	}
	return path.Base(at)
}

const (
	// maxUncachedMisses is how often commands may test for a missing name, without creating it, before the kernel caches that it
	// is missing. Each such test costs a request, and compilers and shells repeat theirs in every command.
	maxUncachedMisses = 16
	// maxTrackedMissingNames limits the missing names that a missingNameCounter tracks, to bound its memory.
	maxTrackedMissingNames = 1 << 16
)

// A missingNameCounter decides which missing names the kernel may cache. Shells test for a lock file before they create it,
// which hides the creation. The overlay looks the name up once more when it is removed, but that lookup arrives only if
// the name is not cached.
type missingNameCounter struct {
	mu     sync.Mutex
	counts map[string]int // by path, how often it was tested for since it was last created or removed
}

// recordMissAndMayCache records that a call has looked up a missing path, and reports whether the kernel may cache the answer.
func (p *missingNameCounter) recordMissAndMayCache(path string, call pathSyscall) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case call.creates() || call.removes:
		delete(p.counts, path)
		return false
	case !call.testsExistence:
		return true
	case p.counts == nil || len(p.counts) >= maxTrackedMissingNames:
		p.counts = make(map[string]int)
	}
	p.counts[path]++
	return p.counts[path] > maxUncachedMisses
}
