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

// strayDelay is how long output is still read after a command has exited, if leftover processes hold its streams open.
// Their writes cannot be distinguished from the command's, so after this delay the output counts as lost.
const strayDelay = time.Second

// drains is empty on Windows, where the goroutines of os/exec copy the output.
type drains struct{}

// attach connects the output streams of cmd.
func attach(cmd *exec.Cmd, l *launch) (*drains, error) {
	cmd.WaitDelay = strayDelay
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

func (*drains) begin()   {}
func (*drains) close()   {}
func (*drains) release() {}

// rest returns an error if err, the result of Wait, shows that output may be missing.
func (*drains) rest(err error) error {
	if errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("the output may be incomplete, because a process that the command left running still has it open: %w", err)
	}
	return nil
}

const sigCONT = syscall.Signal(0)

func ownGroup() *syscall.SysProcAttr { return nil }

// signalOne is equivalent to signalGroup, because Windows has no process groups.
func signalOne(p *os.Process, sig syscall.Signal) bool { return signalGroup(p, sig) }

// signalGroup kills the process if sig is SIGKILL, and reports whether it did. Windows has no process groups and no
// counterpart of SIGTERM.
func signalGroup(p *os.Process, sig syscall.Signal) bool {
	return sig == syscall.SIGKILL && p.Kill() == nil
}

func endedOf(ws syscall.WaitStatus, ru *syscall.Rusage) ended {
	e := ended{exit: ws.ExitStatus()}
	if ru != nil {
		e.user = time.Duration(ru.UserTime.Nanoseconds())
		e.system = time.Duration(ru.KernelTime.Nanoseconds())
	}
	return e
}

// find delegates to os/exec, which handles PATHEXT.
func (e *environment) find(name, dir string) (string, error) { return exec.LookPath(name) }

func isTwin(string) bool { return false }

func findShell() (string, error) { return exec.LookPath("sh") }

func openFiles() int64 { return 0 }

// lockFile opens a file that no other process can open before this one has closed it.
func lockFile(name string) (*os.File, error) {
	path, err := windows.UTF16PtrFromString(filepath.Join(os.Getenv("ProgramData"), name))
	if err != nil {
		return nil, err
	}
	h, err := windows.CreateFile(path, windows.GENERIC_READ, 0, nil, windows.OPEN_ALWAYS, windows.FILE_ATTRIBUTE_NORMAL, 0)
	if errors.Is(err, windows.ERROR_SHARING_VIOLATION) {
		return nil, errTaken
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(h), name), nil
}

// umaskTurn does nothing: this system has no umask.
func umaskTurn(int) (end func()) { return func() {} }
