package proc

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/windows"
)

// strayOutputDelay is how long output is still read after a command has exited, if leftover processes hold its streams
// open. Their writes cannot be distinguished from the command's, so after this delay the output counts as lost.
const strayOutputDelay = time.Second

// outputCopiers is empty on Windows, where the goroutines of os/exec copy the output.
type outputCopiers struct{}

// attachOutput connects the output streams of cmd.
func attachOutput(cmd *exec.Cmd, l *launch) (*outputCopiers, error) {
	cmd.WaitDelay = strayOutputDelay
	for _, s := range []struct {
		outlet
		is *io.Writer
	}{{l.out, &cmd.Stdout}, {l.err, &cmd.Stderr}} {
		if *s.is = s.file; s.file == nil {
			*s.is = s.to
		}
	}
	return nil, nil
}

func (*outputCopiers) begin()                 {}
func (*outputCopiers) closeAfterFailedStart() {}
func (*outputCopiers) closeReadEnds()         {}

// finish returns an error if err, the result of Wait, shows that output may be missing.
func (*outputCopiers) finish(err error) error {
	if errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("the output may be incomplete, because a process that the command left running still has it open: %w", err)
	}
	return nil
}

const sigCONT = syscall.Signal(0)

func newProcessGroupAttr() *syscall.SysProcAttr { return nil }

// signalOne is equivalent to signalGroup, because Windows has no process groups.
func signalOne(p *os.Process, sig syscall.Signal) bool { return signalGroup(p, sig) }

// signalGroup kills the process if sig is SIGKILL, and reports whether it did. Windows has no process groups and no
// counterpart of SIGTERM.
func signalGroup(p *os.Process, sig syscall.Signal) bool {
	return sig == syscall.SIGKILL && p.Kill() == nil
}

func exitStatusOf(ws syscall.WaitStatus, ru *syscall.Rusage) exitStatus {
	e := exitStatus{code: ws.ExitStatus()}
	if ru != nil {
		e.userTime = time.Duration(ru.UserTime.Nanoseconds())
		e.systemTime = time.Duration(ru.KernelTime.Nanoseconds())
	}
	return e
}

// lookPath delegates to os/exec, which handles PATHEXT.
func (e *environment) lookPath(name, dir string) (string, error) { return exec.LookPath(name) }

func isSystemProgram(string) bool { return false }

func findShell() (string, error) { return exec.LookPath("sh") }

func maxOpenFiles() int64 { return 0 }

// lockFile opens a file that no other process can open before this one has closed it.
func lockFile(name string) (*os.File, error) {
	path, err := windows.UTF16PtrFromString(filepath.Join(os.Getenv("ProgramData"), name))
	if err != nil {
		return nil, err
	}
	h, err := windows.CreateFile(path, windows.GENERIC_READ, 0, nil, windows.OPEN_ALWAYS, windows.FILE_ATTRIBUTE_NORMAL, 0)
	if errors.Is(err, windows.ERROR_SHARING_VIOLATION) {
		return nil, errLocked
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(h), name), nil
}

// setUmaskForFork does nothing: this system has no umask.
func setUmaskForFork(int) (end func()) { return func() {} }

// setGroupNice does nothing, because Windows has no nice values.
func setGroupNice(pgid, nice int) {}
