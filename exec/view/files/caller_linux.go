package files

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/view/tree"
)

// A caller waits for an answer.
type caller struct {
	pid    uint32          // the thread; 0 if it is not one of this PID namespace
	cancel <-chan struct{} // closed at the first signal. Without pid: the caller has given up
}

func callerOf(cancel <-chan struct{}, h *fuse.InHeader) caller { return caller{h.Pid, cancel} }

var errKilled = errors.New("a process of the command was killed while it waited for a file from another node")

// killPollInterval is how often a thread that has got a signal is looked at: the kernel reports only the first one.
const killPollInterval = 20 * time.Millisecond

// wait returns nil when done is closed, or errKilled. Other signals do not end a request: programs do not expect EINTR or EIO from files.
func (c caller) wait(done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-c.cancel:
	}
	tick := time.NewTicker(killPollInterval)
	defer tick.Stop()
	for {
		if c.isKilled() {
			return errKilled
		}
		select {
		case <-done:
			return nil
		case <-tick.C:
		}
	}
}

// isKilled reports whether SIGKILL is pending. The kernel turns each fatal signal into one.
func (c caller) isKilled() bool {
	if c.pid == 0 {
		return true
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", c.pid))
	if err != nil {
		return true
	}
	_, pending, _ := strings.Cut(string(status), "\nSigPnd:")
	var set uint64
	_, _ = fmt.Sscanf(pending, "%x", &set)
	return set&(1<<(syscall.SIGKILL-1)) != 0
}

// A question to the home is shared by all that wait for the answer, and ends when none does.
type homeRequest struct {
	done    chan struct{}
	err     error
	waiters int
	cancel  context.CancelFunc
}

// singleFlight runs f, unless another caller has f run by the same name. It returns the error of f, or errKilled.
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
	s.waitsByThread[c.pid]++
	s.mu.Unlock()
	err := c.wait(q.done)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waitsByThread[c.pid]--; s.waitsByThread[c.pid] == 0 {
		delete(s.waitsByThread, c.pid)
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

// resolve calls try, with the Tree locked, until there is no question left. It passes questions on to the home.
func (s *Server) resolve(c caller, try func() *tree.Question) error {
	for {
		s.mu.Lock()
		q := try()
		s.mu.Unlock()
		if q == nil {
			return nil
		}
		if err := s.singleFlight(c, fmt.Sprint(q.Name, q.Path), func(ctx context.Context) error { return s.askHome(ctx, q) }); err != nil {
			return &pathError{q.Path, err}
		}
	}
}

// A failure is an error about a path.
type pathError struct {
	path string
	error
}

func (f *pathError) Unwrap() error { return f.error }

func (s *Server) askHome(ctx context.Context, q *tree.Question) error {
	if !q.Name {
		l, err := s.home.List(ctx, q.Path)
		s.mu.Lock()
		defer s.mu.Unlock()
		if err == nil {
			s.tree.Listed(q, l)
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
		s.tree.Looked(q, e)
	}
	return err
}

// reportFailure reports what a process waits for in vain, and returns the status for its request.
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
		s.onNeed(c.pid, path, why)
	})
	_ = c.wait(done)
	return fuse.EIO
}

// sleepWaitTimeout is how long call waits for a thread that has made a request to go to sleep. It takes that long only if the
// kernel is reading ahead for a thread that does not wait for it.
const sleepWaitTimeout = 2 * time.Second

// currentSyscall returns the system call that the thread is in; false: it cannot be seen.
func (c caller) currentSyscall() (number int, args [4]uint64, ok bool) {
	var buf [256]byte
	fd, err := unix.Open("/proc/"+strconv.Itoa(int(c.pid))+"/syscall", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, args, false
	}
	defer unix.Close(fd)
	n, err := unix.Pread(fd, buf[:], 0)
	for began := time.Now(); err == nil && string(buf[:n]) == "running\n" && time.Since(began) < sleepWaitTimeout; {
		pause := unix.NsecToTimespec(int64(time.Since(began)/4 + time.Microsecond))
		_ = unix.Nanosleep(&pause, nil)
		n, err = unix.Pread(fd, buf[:], 0)
	}
	fields := strings.Fields(string(buf[:max(n, 0)]))
	if len(fields) <= len(args) {
		return 0, args, false
	}
	number, err = strconv.Atoi(fields[0])
	for i := 0; i < len(args) && err == nil; i++ {
		args[i], err = strconv.ParseUint(fields[1+i], 0, 64)
	}
	return number, args, err == nil
}

// readPath returns a path in the memory of the thread, or "" if it cannot be read.
func (c caller) readPath(at uint64) string {
	mem, err := os.Open("/proc/" + strconv.Itoa(int(c.pid)) + "/mem")
	if err != nil {
		return ""
	}
	defer mem.Close()
	buf := make([]byte, unix.PathMax)
	n, _ := mem.ReadAt(buf, int64(at)) // the memory may end before the buffer does
	text, _, _ := strings.Cut(string(buf[:n]), "\x00")
	return text
}

// isCopyingUp reports whether the thread is in a call for which an overlay copies a file, and which at home does not need the right to read it.
func (c caller) isCopyingUp() bool {
	number, args, ok := c.currentSyscall()
	if !ok {
		return false
	}
	switch number {
	case unix.SYS_OPENAT:
		return args[2]&unix.O_ACCMODE == unix.O_WRONLY
	case unix.SYS_FCHMODAT, unix.SYS_FCHMODAT2, unix.SYS_FCHOWNAT, unix.SYS_UTIMENSAT, unix.SYS_TRUNCATE, unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2, unix.SYS_LINKAT, unix.SYS_EXECVE, unix.SYS_EXECVEAT:
		return true
	}
	const open, rename, link, chmod, lchown = 2, 82, 86, 90, 94 // where they exist
	return runtime.GOARCH == "amd64" && (number == open && args[1]&unix.O_ACCMODE == unix.O_WRONLY || number == rename || number == link || number >= chmod && number <= lchown)
}

// isOpening reports whether the thread is in a call that opens a file, or connects to a socket. The kernel does that without a request, after it has
// looked up the name. It is true if the thread cannot be seen.
func (c caller) isOpening() bool {
	number, args, ok := c.currentSyscall()
	if !ok {
		return true
	}
	switch number {
	case 2: // open, where it exists
		return runtime.GOARCH == "amd64" && args[1]&unix.O_PATH == 0
	case unix.SYS_OPENAT:
		return args[2]&unix.O_PATH == 0
	case unix.SYS_OPENAT2, unix.SYS_CONNECT, unix.SYS_SENDTO, unix.SYS_SENDMSG, unix.SYS_SENDMMSG:
		return true
	}
	return false
}
