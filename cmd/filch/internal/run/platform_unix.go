//go:build unix

package run

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
)

// umask returns this process's. Nothing else in the process changes it meanwhile.
func umask() *int {
	mask := syscall.Umask(0)
	syscall.Umask(mask)
	return &mask
}

// mkfifo makes a named pipe.
func mkfifo(path string) error { return unix.Mkfifo(path, 0o600) }

// loginSession is the number of the login session, which a terminal has one of.
func loginSession() int {
	id, _ := unix.Getsid(0) // ours is always there
	return id
}

// inheritedFile returns a file that this process was started with, for itself alone.
func inheritedFile(fd int) *os.File {
	unix.CloseOnExec(fd)
	return os.NewFile(uintptr(fd), "inherited")
}

// dupFile returns the same open file again.
func dupFile(f *os.File) (*os.File, error) {
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), f.Name()), nil
}

const (
	// filesPerJob is what a running command may have open in this process:
	// two pipes, two files that output spills to, a process handle, and some air.
	filesPerJob = 8
	// filesReserved are for everything else.
	filesReserved = 64
)

// systemJobLimit returns the largest number of commands that may run at once within the
// limits of this process, and the limit that this comes from.
func systemJobLimit() (most int, limit string) {
	most, limit = proc.MostCommands()
	var l unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &l) == nil {
		files := uint64(l.Cur)
		if n := (max(files, filesReserved+filesPerJob) - filesReserved) / filesPerJob; n < uint64(most) {
			return int(n), fmt.Sprintf("ulimit -n is %d", files)
		}
	}
	return most, limit
}

// listSignals ask a run which commands run.
var listSignals = []os.Signal{syscall.SIGUSR1}

// watchReader returns a writer to out that notices when the reader of a pipe
// goes away, even while there is nothing to write: `filch run … | head -1` has the
// line it wants and should not wait for a command that prints in an hour.
//
// It starts to look after the first write: a run that prints nothing needs no reader.
func watchReader(out *os.File, stop context.CancelCauseFunc) io.Writer {
	info, err := out.Stat()
	if err != nil || info.Mode()&(os.ModeNamedPipe|os.ModeSocket) == 0 {
		return out
	}
	return &pipeWatcher{out: out, stop: stop}
}

type pipeWatcher struct {
	out  *os.File
	stop context.CancelCauseFunc
	once sync.Once
}

func (w *pipeWatcher) Write(p []byte) (int, error) {
	n, err := w.out.Write(p)
	w.once.Do(func() { go w.watch(int(w.out.Fd())) })
	return n, err
}

// watch blocks until the other end is closed. It needs no end of its own: it
// lives as long as the process, on a thread that sleeps in the kernel.
func (w *pipeWatcher) watch(fd int) {
	set := []unix.PollFd{{Fd: int32(fd)}}
	for {
		n, err := unix.Poll(set, -1)
		if err == unix.EINTR {
			continue
		}
		if err == nil && n == 1 && set[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0 {
			w.stop(&parallel.WriteError{Stream: "standard output", Err: unix.EPIPE})
		}
		return
	}
}

const isLinux = runtime.GOOS == "linux" || runtime.GOOS == "android"

// setNice gives this process the nice value n, which its commands inherit.
func setNice(n int) error {
	if isLinux {
		return setNiceOfThreads(n)
	}
	return unix.Setpriority(unix.PRIO_PROCESS, 0, n)
}

// setNiceOfThreads is setNice for Linux, which keeps a nice value for each thread. A new thread has that of its maker; so
// it goes through the threads until there is none that it has not seen.
func setNiceOfThreads(n int) error {
	done := map[int]bool{}
	for again := true; again; {
		again = false
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return fmt.Errorf("cannot list the threads of this process: %w", err)
		}
		for _, t := range threads {
			id, err := strconv.Atoi(t.Name())
			if err != nil || done[id] {
				continue
			}
			again = true
			done[id] = true
			if err := unix.Setpriority(unix.PRIO_PROCESS, id, n); err != nil && err != unix.ESRCH {
				return fmt.Errorf("cannot set the nice value to %d (lowering it requires privileges): %w", n, err)
			}
		}
	}
	return nil
}

// currentNice is the nice value of this process, which commands that run at peers get, too.
func currentNice() int {
	n, err := unix.Getpriority(unix.PRIO_PROCESS, 0)
	switch {
	case err != nil:
		return 0
	case isLinux:
		return 20 - n // what the system call returns there
	}
	return n
}

// forwardJobControl has the commands of a run stop when a terminal or a shell stops filch (Ctrl-Z), and go on with it. Each has a process group of its own, which
// neither of them knows. end returns when no command is signalled any more.
func forwardJobControl(r *proc.Runner) (end func()) {
	if signal.Ignored(syscall.SIGTSTP) {
		return func() {}
	}
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGTSTP, syscall.SIGCONT)
	var passing sync.WaitGroup
	passing.Go(func() {
		stopped := false
		for sig := range signals {
			switch {
			case sig == syscall.SIGTSTP && !stopped:
				stopped = true
				r.Signal(syscall.SIGTSTP)
				syscall.Kill(os.Getpid(), syscall.SIGSTOP)
			case sig == syscall.SIGCONT && stopped:
				stopped = false
				r.Signal(syscall.SIGCONT)
			}
		}
	})
	return func() {
		signal.Stop(signals)
		close(signals)
		passing.Wait()
	}
}

// signalNamed returns the signal of a name such as INT; 0: there is none.
func signalNamed(name string) syscall.Signal { return unix.SignalNum("SIG" + name) }
