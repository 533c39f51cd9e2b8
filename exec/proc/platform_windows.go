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

// strayDelay is how long output is read on after a command has ended, when processes that
// it left behind hold its streams open. What is in a pipe cannot be told from what they
// write, and so the output counts as lost then.
const strayDelay = time.Second

// drains are os/exec's goroutines.
type drains struct{}

// attach gives cmd its output.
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

// rest returns an error if output may be missing, from what Wait returned.
func (*drains) rest(err error) error {
	if errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("it may be incomplete, for the command left a process behind that holds it open: %w", err)
	}
	return nil
}

const sigCONT = syscall.Signal(0)

func ownGroup() *syscall.SysProcAttr { return nil }

// signalOne is signalGroup: the group is one process.
func signalOne(p *os.Process, sig syscall.Signal) bool { return signalGroup(p, sig) }

// signalGroup ends the one process at KILL; there are no groups, and TERM has no
// counterpart. Nothing is left that could be seen.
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

// find leaves it to os/exec, which knows PATHEXT.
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
