//go:build amd64 || arm64

package view

import (
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/command/proc"
)

// A leftoverReaper ends the processes that a command has left behind. Idle processes, such as servers, are killed,
// because they would serve outdated files to later commands. proc.Runner has already waited for the others, but it
// cannot always tell that a process is only waiting for the home node. Such a process may still finish its work.
type leftoverReaper struct {
	ctx            context.Context // is done when the command's results are no longer wanted
	mountNamespace uint64          // inode of the command's mount namespace
	waitingThreads func() []uint32 // returns the threads that are waiting for the home node's files; may be nil

	killedBusyProcessName string    // name of a process that was killed while it was busy, or ""
	waitStart             time.Time // when the wait for busy processes began; leftoverWorkTimeout counts from here
	firstKillTime         time.Time
	cpuTicks              uint64 // total CPU time of the processes at the last poll
	idlePolls             int    // consecutive polls that found no busy process
}

const (
	// idlePollInterval is the time between two polls, and maxIdlePolls is the number of consecutive idle polls after
	// which the processes are killed. One poll is not enough: on a loaded machine, a process that waits for the home
	// node looks idle until this process has read its request. leftoverWorkTimeout is how long busy processes may go
	// on.
	idlePollInterval    = 100 * time.Millisecond
	maxIdlePolls        = 3
	leftoverWorkTimeout = proc.LeftoverWorkTimeout

	// killTimeout is how long killed processes may take to exit.
	killTimeout = 10 * time.Second
)

// poll checks the leftover processes and kills them once they are idle or out of time. It returns the delay until the
// next poll, and false if killed processes have not exited within killTimeout.
func (r *leftoverReaper) poll() (wait time.Duration, ok bool) {
	hurry := r.ctx.Err() != nil
	if r.waitStart.IsZero() && !hurry { // most leftover processes are just about to exit
		r.waitStart = time.Now()
		return idlePollInterval, true
	}
	all := processesInNamespace(r.mountNamespace)
	if r.firstKillTime.IsZero() && !hurry {
		if r.anyWaitsForHome(all) {
			r.waitStart, r.idlePolls = time.Now(), 0 // the home node may be unreachable for a long time
			return idlePollInterval, true
		}
		works := r.busyProcessName(all)
		if r.idlePolls++; works != "" {
			r.idlePolls = 0
		}
		if works != "" && time.Since(r.waitStart) < leftoverWorkTimeout || works == "" && len(all) > 0 && r.idlePolls < maxIdlePolls {
			return idlePollInterval, true
		}
		r.killedBusyProcessName = works
	}
	if r.firstKillTime.IsZero() {
		r.firstKillTime = time.Now()
	}
	killAll(all) // repeated at every poll, because the processes may have started new ones
	return time.Millisecond, time.Since(r.firstKillTime) < killTimeout
}

// failIfUnfinished fails a successful command if one of its processes was killed while it was busy.
func (r *leftoverReaper) failIfUnfinished(res *proc.Result) {
	if r.killedBusyProcessName != "" && res.State == task.Done {
		res.State, res.Exit, res.Err = task.Failed, proc.ExitFilchFailed, &proc.BackgroundError{Name: r.killedBusyProcessName}
	}
}

// anyWaitsForHome reports whether one of the processes is waiting for the home node.
func (r *leftoverReaper) anyWaitsForHome(all []process) bool {
	if r.waitingThreads == nil {
		return false
	}
	for _, thread := range r.waitingThreads() {
		for _, p := range all {
			if _, err := os.Stat(fmt.Sprintf("/proc/%d/task/%d", p.pid, thread)); err == nil {
				return true
			}
		}
	}
	return false
}

// busyProcessName returns the name of a process that has been busy since the last poll, or "" if all were idle.
func (r *leftoverReaper) busyProcessName(all []process) (name string) {
	used := uint64(0)
	for _, p := range all {
		if used += p.cpuTicks; p.isBusy {
			name = p.name
		}
	}
	if name == "" && used != r.cpuTicks && len(all) > 0 {
		name = all[0].name
	}
	r.cpuTicks = used
	return name
}

// killAll stops all processes before it kills any. Otherwise a shell could run its next command when its child dies.
func killAll(all []process) {
	for _, signal := range []unix.Signal{unix.SIGSTOP, unix.SIGKILL} {
		for _, p := range all {
			_ = unix.Kill(p.pid, signal)
		}
	}
}

func inodeOf(f *os.File) (uint64, error) {
	var st unix.Stat_t
	err := unix.Fstat(int(f.Fd()), &st)
	return st.Ino, err
}
