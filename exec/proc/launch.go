package proc

import (
	"errors"
	"os"
	"syscall"
	"time"
)

// A launch is a Command that is ready to start, with a resolved path, a complete environment and destinations for its
// output.
type launch struct {
	path        string   // as the child sees it, so possibly relative to dir
	searchPaths []string // where the child looks for the program, if it has a Watch
	argv        []string
	env         []string
	dir         string // "" to inherit
	umask       int    // -1 to inherit
	nice        int    // 0 to inherit
	user        *User  // nil to inherit
	oomClass    int    // OOM class; see Command.oomClass
	stdin       *os.File

	// cgroupFiles lead into the command's cgroups. If cgroupV2 is set, it is the cgroup's directory. Otherwise it holds
	// a pair per cgroup: its tasks file, and the tasks file of this process's own cgroup.
	cgroupFiles []*os.File
	cgroupV2    bool
	out, err    outlet
	mergeStderr bool // out gets both streams

	locks      []*os.File // locks on the command's indices, which it inherits
	foreground bool       // stay in this process's process group
	leash      *Leash
	watch      *Watch // may be nil
	used       *Used  // may be nil
	signals    <-chan os.Signal
	groupGone  chan struct{} // closed when a stopped command's group is gone or its grace period is over
}

// A starter turns a launch into a running process, which leads its own process group unless it runs in the foreground.
// Different ways of supervising, such as spawning through another process, are different starters. An error is either a
// syscall.Errno, which explainStartError turns into a message, or a *Failure if filch itself is at fault.
//
// start must be safe for concurrent use.
type starter interface {
	start(l *launch) (process, error)
}

// A process is a command that was started.
type process interface {
	// wait copies the command's output to the sinks until the command itself has exited. It then returns, with all
	// output written so far, even if other processes still hold the streams open. It is called once, and owns the sinks
	// until it returns. A syscall.Errno means that the command never started, which start is not required to detect.
	wait() (exitStatus, error)

	// signal sends sig to the command's process group, or only to the command if it runs in the foreground. It reports
	// whether any process was left to signal, including zombies. It may be called at any time before release, even
	// during or after wait.
	signal(sig syscall.Signal) bool

	// pid returns the PID, or a value of 0 or less if the command has not started. It may be called at any time before
	// release.
	pid() int

	// groupAlive reports whether any process of the command's group is still running. It is called after wait.
	groupAlive() bool

	// release frees the process's resources. It is called once, after wait.
	release()
}

// An exitStatus holds a command's exit status and resource usage.
type exitStatus struct {
	code                 int
	sig                  syscall.Signal // the signal that killed it, or 0
	userTime, systemTime time.Duration
	maxMemory            int64 // bytes, 0 where it is not known

	bytesRead, bytesWritten int64 // from and to storage

	leashExpired bool // it was terminated because its leash expired
}

// errNeedsSupervisor returns the error for a feature that is unavailable without a supervisor.
func errNeedsSupervisor(what string) error {
	return &Failure{Op: "cannot give a command " + what + " in a program without a supervisor process", Err: errors.ErrUnsupported}
}
