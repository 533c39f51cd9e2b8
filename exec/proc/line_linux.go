package proc

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A line is filch's connection to one supervisor process, for that process's lifetime.
type line struct {
	mu    sync.RWMutex // held for reading to use fd, for writing to close it
	fd    int          // filch's end of the socket; -1 when closed
	pid   int
	board *board
	group *runGroup     // may be nil
	gone  chan struct{} // closed when the supervisor and all its descendants have exited

	forked  bool // the supervisor began as a fork with the first command
	crashed bool // it died by itself, such as for lack of threads; valid once gone is closed
}

// lines holds the PIDs of this process's supervisors and helpers, which endOrphans spares. The lock is held while one
// of them is started and while orphans are killed, so that none is mistaken for an orphan.
var lines struct {
	sync.Mutex
	pids map[int]bool
}

// newLine starts a supervisor without waiting until it is ready; requests queue in the socket. The supervisor creates
// threads for reserved commands in advance. If first is not nil, its command gets the first slot, and the supervisor
// begins as that fork if possible.
func newLine(group *runGroup, reserved int, first *forkedSupervisor) (*line, error) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	theirs := os.NewFile(uintptr(ends[1]), "supervisor")
	defer theirs.Close()
	board, file, err := newBoard()
	if err != nil {
		unix.Close(ends[0])
		return nil, err
	}
	defer file.Close()
	if first != nil {
		first.slot = &board.slots[board.take()]
		first.slot.Store(slotForking)
	}
	lines.Lock()
	defer lines.Unlock()
	pid, err := startSupervisor(theirs, file, group, reserved, first)
	if err != nil {
		unix.Close(ends[0])
		board.close()
		return nil, err
	}
	if lines.pids == nil {
		lines.pids = make(map[int]bool)
	}
	lines.pids[pid] = true
	l := &line{fd: ends[0], pid: pid, board: board, group: group, forked: first.begun(), gone: make(chan struct{})}
	go l.watch()
	return l, nil
}

// startSupervisor starts the supervisor and returns its PID. It avoids package os, which spends an extra half
// millisecond probing the kernel's features when it starts its first process.
func startSupervisor(socket, board *os.File, group *runGroup, reserved int, first *forkedSupervisor) (int, error) {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err == unix.EINVAL {
		return 0, errAlone // as under qemu-user
	} else if err != nil {
		return 0, err
	}
	null, err := unix.Open(os.DevNull, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(null)
	// The Go runtime's sysmon thread wakes every 20 µs while a program is busy, to look for threads blocked in the
	// kernel. In the supervisor all threads are blocked and the check is not urgent, so a larger timer slack saves a
	// tenth of the CPU time per command. Threads and programs inherit the slack, so it is set before the fork, and the
	// supervisor restores the original value for commands.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		return 0, err
	}
	if first != nil && first.start(int(socket.Fd()), int(board.Fd()), null, group, slack) {
		return first.pid, nil
	}
	unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(supervisorTimerSlack), 0, 0, 0)
	defer unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(slack), 0, 0, 0)
	// A separate process group keeps terminal signals away from the supervisor.
	pid, err := group.start(&syscall.ProcAttr{
		Env:   supervisorEnv(reserved),
		Files: []uintptr{uintptr(null), uintptr(null), uintptr(null), socket.Fd(), board.Fd()},
		Sys:   &syscall.SysProcAttr{Setpgid: true},
	}, func(attr *syscall.ProcAttr) (int, error) {
		return syscall.ForkExec("/proc/self/exe", []string{supervisorName, strconv.Itoa(slack)}, attr)
	})
	runtime.KeepAlive(socket)
	runtime.KeepAlive(board)
	return pid, err
}

// supervisorEnv returns the supervisor's environment; each command's environment comes with its request. Passing the Go
// runtime's settings this way saves changing them after the start.
func supervisorEnv(reserved int) []string {
	procs := placesAtFirst
	if reserved > 0 {
		procs = fewProcs(reserved)
	}
	env := []string{
		spawnersVariable + "=" + strconv.Itoa(reserved),
		filchVariable + "=" + strconv.Itoa(os.Getpid()),
		// Low, because a command's peak memory can be measured only above the supervisor's, but high enough for a short
		// run to finish before the first collection, which costs as much as starting the supervisor.
		"GOGC=50",
		// See leaveSignals. No goroutine in the supervisor computes for long.
		"GODEBUG=asyncpreemptoff=1",
		"GOMAXPROCS=" + strconv.Itoa(procs), // see takePlaces
		// Only for builds with the race detector, which by default sleeps for a second before exiting.
		"GORACE=" + os.Getenv("GORACE"),
	}
	if leaves.Load() {
		env = append(env, leavesVariable+"=1")
	}
	return env
}

// supervisorTimerSlack is how late timers in the supervisor may fire. None of them needs more precision.
const supervisorTimerSlack = 2 * time.Millisecond

// watch waits for the supervisor to exit, and kills any processes that it left behind.
func (l *line) watch() {
	defer close(l.gone)
	var status syscall.WaitStatus
	_, err := syscall.Wait4(l.pid, &status, 0, nil)
	for err == syscall.EINTR {
		_, err = syscall.Wait4(l.pid, &status, 0, nil)
	}
	clean := err == nil && status.Exited() && status.ExitStatus() == 0 // it has cleaned up by itself
	if !clean {
		l.crashed = err == nil && status.Signal() != unix.SIGKILL
		l.group.kill() // before locking: the lock's holder may be waiting for these commands, which cannot die frozen
	}
	lines.Lock()
	defer lines.Unlock()
	if delete(lines.pids, l.pid); !clean {
		endOrphans()
	}
}

// endOrphans kills and reaps the processes that this process inherited from a dead supervisor. There is no grace
// period, because their results can no longer be reported. The caller must hold the lock of lines.
func endOrphans() {
	self, spare := os.Getpid(), lines.pids
	find := func() []int { return descendants(self, spare) }
	look := groupLookFirst
	for quiet := 0; quiet < 2; { // the process list is not atomic, so require two empty scans
		killAll(find)
		left := 0
		eachProcess(func(p processStat) bool {
			if p.parent == self && !spare[p.pid] {
				if _, err := syscall.Wait4(p.pid, nil, syscall.WNOHANG, nil); err == nil {
					left++
				}
			}
			return true
		})
		if quiet++; left > 0 || len(find()) > 0 {
			quiet = 0
			time.Sleep(look)
			look = min(2*look, groupLookMax)
		}
	}
}

// send passes a packet and descriptors to the supervisor. EPIPE and ECONNRESET mean that the supervisor is gone and the
// packet had no effect.
func (l *line) send(packet []byte, fds []int) error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.fd < 0 {
		return unix.EPIPE
	}
	rights := unix.UnixRights(fds...)
	for {
		_, err := unix.SendmsgN(l.fd, packet, rights, nil, unix.MSG_NOSIGNAL)
		if err != unix.EINTR {
			return err
		}
	}
}

// wake resumes the supervisor in case it is stopped.
func (l *line) wake() {
	select {
	case <-l.gone:
	default:
		unix.Kill(l.pid, unix.SIGCONT)
	}
}

// close shuts the supervisor down, and waits until it has terminated all leftover processes and exited.
func (l *line) close() error {
	l.mu.Lock()
	if l.fd >= 0 {
		unix.Close(l.fd)
		l.fd = -1
	}
	l.mu.Unlock()
	l.wake()
	late := time.NewTimer(grace + killSettle + supervisorSlack)
	defer late.Stop()
	select {
	case <-l.gone:
		return nil
	case <-late.C:
	}
	unix.Kill(l.pid, unix.SIGKILL)
	select {
	case <-l.gone:
		return nil
	case <-time.After(killSettle):
		return &Failure{Op: fmt.Sprintf("cannot stop the processes that commands left running (look for the descendants of process %d)", os.Getpid()), Err: os.ErrDeadlineExceeded}
	}
}

// supervisorSlack is the time that the supervisor gets to shut down, in addition to the grace period of its commands.
const supervisorSlack = 5 * time.Second
