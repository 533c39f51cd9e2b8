//go:build amd64 || arm64

package files

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/command/abi"
)

// A caller is the thread that waits for the reply to a FUSE request.
type caller struct {
	threadID      uint32          // the thread ID, or 0 if the thread is outside this PID namespace
	interrupted   <-chan struct{} // closed at the thread's first signal or, if pid is 0, when the caller gives up
	lastInspected *syscallFile    // may be nil
}

func (s *Server) callerOf(cancel <-chan struct{}, h *fuse.InHeader) caller {
	return caller{h.Pid, cancel, &s.lastInspected}
}

// A syscallFile keeps /proc/TID/syscall open for the thread that was inspected last. A program that works through many files
// is inspected for each of them, and opening the file costs more than reading it. The kernel checks permissions at each read,
// and a read fails once the thread has ended, even if its ID is reused.
type syscallFile struct {
	mu       sync.Mutex
	threadID uint32 // 0 if no file is open
	fd       int
}

// take returns the descriptor for a thread if it is open. The caller then owns it. f may be nil.
func (f *syscallFile) take(threadID uint32) (fd int, ok bool) {
	if f == nil || threadID == 0 {
		return -1, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.threadID != threadID {
		return -1, false
	}
	f.threadID = 0
	return f.fd, true
}

// keep takes over the descriptor for a thread, and closes the previous one. f may be nil.
func (f *syscallFile) keep(threadID uint32, fd int) {
	if f == nil {
		_ = unix.Close(fd)
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.threadID != 0 {
		_ = unix.Close(f.fd)
	}
	f.threadID, f.fd = threadID, fd
}

func (f *syscallFile) close() { f.keep(0, -1) }

// openSyscall opens the thread's file /proc/TID/syscall, and reads it into buf. The caller passes fd to syscallFile.keep.
func (c caller) openSyscall(buf []byte) (fd, n int, err error) {
	fd, isOpen := c.lastInspected.take(c.threadID)
	if isOpen {
		if n, err = unix.Pread(fd, buf, 0); err == nil {
			return fd, n, nil
		}
		_ = unix.Close(fd)
	}
	fd, err = unix.Open("/proc/"+strconv.Itoa(int(c.threadID))+"/syscall", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, 0, err
	}
	if n, err = unix.Pread(fd, buf, 0); err != nil {
		_ = unix.Close(fd)
	}
	return fd, n, err
}

var errKilled = errors.New("a process of the command was killed while it waited for a file from another node")

// killPollInterval is how often a signalled thread is checked for SIGKILL. Polling is needed because the kernel reports
// only the first signal.
const killPollInterval = 20 * time.Millisecond

// exitPollInterval is how often the thread of any other request is checked. The kernel never interrupts readahead, which
// would otherwise keep a transfer alive after its command. If another thread needs those pages, the kernel asks again.
const exitPollInterval = 250 * time.Millisecond

// wait returns nil once done is closed, or errKilled if the thread ends first. Other signals do not interrupt a
// request, because programs do not expect EINTR or EIO from files.
func (c caller) wait(done <-chan struct{}) error {
	tick := time.NewTicker(exitPollInterval)
	defer tick.Stop()
	interrupted, isSignalled := c.interrupted, false
	for {
		select {
		case <-done:
			return nil
		case <-interrupted:
			interrupted, isSignalled = nil, true
			tick.Reset(killPollInterval)
		case <-tick.C:
		}
		if c.hasExited() || isSignalled && c.isKilled() {
			return errKilled
		}
	}
}

// hasExited reports whether the thread is known to be gone.
func (c caller) hasExited() bool {
	return c.threadID != 0 && errors.Is(unix.Kill(int(c.threadID), 0), unix.ESRCH)
}

// isKilled reports whether SIGKILL is pending for the thread. The kernel turns every fatal signal into SIGKILL.
func (c caller) isKilled() bool {
	if c.threadID == 0 {
		return true
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", c.threadID))
	if err != nil {
		return true
	}
	_, pending, _ := strings.Cut(string(status), "\nSigPnd:")
	var set uint64
	_, _ = fmt.Sscanf(pending, "%x", &set)
	return set&(1<<(syscall.SIGKILL-1)) != 0
}

// A homeRequest is a request to the home node. All callers that need the answer share it, and it is cancelled when the
// last of them stops waiting.
type homeRequest struct {
	done    chan struct{}
	err     error
	waiters int
	cancel  context.CancelFunc
}

// singleFlight runs f and returns its error, or errKilled if the caller is killed first. If a call with the same name
// is already in progress, it waits for that call instead.
func (s *Server) singleFlight(c caller, name string, f func(context.Context) error) error {
	s.mu.Lock()
	q := s.pendingRequests[name]
	if q == nil {
		ctx, cancel := context.WithCancel(s.ctx)
		q = &homeRequest{done: make(chan struct{}), cancel: cancel}
		s.pendingRequests[name] = q
		s.goroutines.Go(func() {
			defer close(q.done)
			defer cancel()
			q.err = f(ctx)
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.pendingRequests[name] == q {
				delete(s.pendingRequests, name)
			}
		})
	}
	q.waiters++
	s.waitsByThread[c.threadID]++
	s.mu.Unlock()
	err := c.wait(q.done)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waitsByThread[c.threadID]--; s.waitsByThread[c.threadID] == 0 {
		delete(s.waitsByThread, c.threadID)
	}
	if q.waiters--; q.waiters == 0 {
		q.cancel()
		if s.pendingRequests[name] == q {
			delete(s.pendingRequests, name)
		}
	}
	if err != nil {
		return err
	}
	return q.err
}

// askHomeUntilResolved calls try with s.mu held. As long as try returns a question for the home node (tree.Question), resolve asks
// the home node and calls try again.
func (s *Server) askHomeUntilResolved(c caller, try func() *tree.Question) error {
	for {
		s.mu.Lock()
		q := try()
		s.noteLateAnswers()
		s.mu.Unlock()
		if q == nil {
			return nil
		}
		if err := s.singleFlight(c, fmt.Sprint(q.Name, q.Path), func(ctx context.Context) error { return s.askHome(ctx, q) }); err != nil {
			return &pathError{q.Path, err}
		}
	}
}

// A pathError is an error together with the path that caused it.
type pathError struct {
	path string
	error
}

func (f *pathError) Unwrap() error { return f.error }

// askHome sends a question to the home node and gives the answer to the cache of its files, s.tree.
func (s *Server) askHome(ctx context.Context, q *tree.Question) error {
	if !q.Name {
		l, err := s.home.List(ctx, q.Path)
		s.mu.Lock()
		defer s.mu.Unlock()
		if err == nil {
			s.tree.Listed(q, l)
			s.noteLateAnswers()
		}
		return err
	}
	one, err := s.home.Look(ctx, q.Path)
	e := &one
	if errors.Is(err, os.ErrNotExist) {
		e, err = nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.tree.Looked(q, e, one.CTime)
		s.noteLateAnswers()
	}
	return err
}

// reportFailure handles a request that cannot be served, and returns its FUSE status. Unless the thread was killed, the
// server is closing or the error is an ordinary lack of permission, it first reports the failure to s.onMustRunAtHome.
func (s *Server) reportFailure(c caller, path string, why error) fuse.Status {
	var at *pathError
	switch {
	case errors.Is(why, errKilled):
		return fuse.EINTR
	case errors.Is(why, ErrUnreadable) && !c.isCopyingUp():
		return fuse.EACCES
	case s.ctx.Err() != nil:
		return fuse.EIO
	case errors.As(why, &at):
		path, why = at.path, at.error
	}
	done := make(chan struct{})
	s.goroutines.Go(func() {
		defer close(done)
		s.onMustRunAtHome(c.threadID, path, why)
	})
	_ = c.wait(done)
	return fuse.EIO
}

// threadBlockTimeout is how long currentSyscall waits for the thread that made a request to go to sleep. It takes that
// long only if the kernel is reading ahead for a thread that is not waiting for the data.
const threadBlockTimeout = 2 * time.Second

var errNotInSyscall = errors.New("the thread is not waiting in a system call")

// maxYields is how often currentSyscall yields its core to a thread that is still running, before it starts to sleep.
// The thread usually needs a few microseconds, and the shortest sleep takes more than 50.
const maxYields = 4

// currentSyscall returns the system call that the thread is in. name is "" for a call that package abi does not list.
// The error wraps fs.ErrPermission if this process may not inspect the thread.
func (c caller) currentSyscall() (name string, args [4]uint64, err error) {
	var buf [256]byte
	fd, n, err := c.openSyscall(buf[:])
	if err != nil {
		return "", args, err
	}
	defer c.lastInspected.keep(c.threadID, fd)
	for began, try := time.Now(), 0; err == nil && string(buf[:n]) == "running\n" && time.Since(began) < threadBlockTimeout; try++ {
		if try < maxYields {
			_, _, _ = unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0)
		} else {
			pause := unix.NsecToTimespec(int64(time.Since(began)/4 + time.Microsecond))
			_ = unix.Nanosleep(&pause, nil)
		}
		n, err = unix.Pread(fd, buf[:], 0)
	}
	fields := strings.Fields(string(buf[:max(n, 0)]))
	const stackPointer = 7 // it follows the number and six arguments
	if len(fields) <= stackPointer {
		return "", args, cmp.Or(err, errNotInSyscall)
	}
	number, err := strconv.ParseInt(fields[0], 10, 32)
	for i := 0; i < len(args) && err == nil; i++ {
		args[i], err = strconv.ParseUint(fields[1+i], 0, 64)
	}
	stack, _ := strconv.ParseUint(fields[stackPointer], 0, 64)
	program := abi.For(runtime.GOARCH).OfThread("/proc/"+strconv.Itoa(int(c.threadID)), stack)
	return program.Name(int32(number)), args, err
}

// readPath returns the path at an address in the thread's memory, or "" if it cannot be read.
func (c caller) readPath(at uint64) string {
	text, _, _ := strings.Cut(string(c.readMemory(at, unix.PathMax)), "\x00")
	return text
}

// requestsOnlyPath reports whether the open_how at an address in the thread's memory is known to have the flag O_PATH.
// The mount holder opens the mount point /proc in that way for every command.
func (c caller) requestsOnlyPath(how uint64) bool {
	flags := c.readMemory(how, 8)
	return len(flags) == 8 && binary.NativeEndian.Uint64(flags)&unix.O_PATH != 0
}

// readMemory returns up to size bytes of the thread's memory. It returns fewer if the mapping ends or cannot be read.
func (c caller) readMemory(at uint64, size int) []byte {
	mem, err := os.Open("/proc/" + strconv.Itoa(int(c.threadID)) + "/mem")
	if err != nil {
		return nil
	}
	defer mem.Close()
	buf := make([]byte, size)
	n, _ := mem.ReadAt(buf, int64(at))
	return buf[:n]
}

// isCopyingUp reports whether the thread is in a system call that makes the overlay read a file, although the same call
// would not need read permission on the home node.
func (c caller) isCopyingUp() bool {
	switch name, args, _ := c.currentSyscall(); name {
	case "open":
		return args[1]&unix.O_ACCMODE == unix.O_WRONLY
	case "openat":
		return args[2]&unix.O_ACCMODE == unix.O_WRONLY
	case "chmod", "fchmod", "fchmodat", "fchmodat2", "chown", "fchown", "lchown", "chown32", "fchown32", "lchown32", "fchownat",
		"utimensat", "utimensat_time64", "truncate", "truncate64", "rename", "renameat", "renameat2", "link", "linkat", "execve", "execveat":
		return true
	}
	return false
}

// isOpening reports whether the thread is opening a file or connecting to a socket. For special files, the kernel does
// that right after the lookup, without another request. isOpening returns true if the thread's system call cannot be
// determined.
func (c caller) isOpening() bool {
	name, args, err := c.currentSyscall()
	switch name {
	case "open":
		return args[1]&unix.O_PATH == 0
	case "openat":
		return args[2]&unix.O_PATH == 0
	case "openat2", "connect", "sendto", "sendmsg", "sendmmsg", "socketcall":
		return true
	}
	return err != nil
}
