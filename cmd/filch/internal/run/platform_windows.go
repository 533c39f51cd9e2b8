package run

import (
	"context"
	"errors"
	"io"
	"os"
	"syscall"

	"github.com/filchsched/filch/exec/proc"
)

// mkfifo would make a named pipe.
func mkfifo(string) error {
	return errors.New("named pipes are not supported on this system: use --cat")
}

// loginSession is 0: all of the user.
func loginSession() int { return 0 }

// inheritedFile is for files that no process here is started with.
func inheritedFile(fd int) *os.File { return os.NewFile(uintptr(fd), "inherited") }

// dupFile returns the file itself, which a command has once.
func dupFile(f *os.File) (*os.File, error) { return f, nil }

func umask() *int { return nil }

// systemJobLimit returns the largest number of commands that may run at once, and why.
func systemJobLimit() (most int, limit string) { return 256, "that is the maximum on this system" }

// listSignals ask a run which commands run: there are none.
var listSignals []os.Signal

// watchReader returns out: where there is no poll, the next write tells.
func watchReader(out *os.File, _ context.CancelCauseFunc) io.Writer { return out }

// setNice would give this process the nice value n.
func setNice(int) error { return errors.New("nice values are not supported on this system") }

// signalNamed returns 0: commands cannot be asked to end.
func signalNamed(string) syscall.Signal { return 0 }

// currentNice is 0: that of any node.
func currentNice() int { return 0 }

// forwardJobControl does nothing: there is no Ctrl-Z.
func forwardJobControl(*proc.Runner) (end func()) { return func() {} }
