package proc

import (
	"os"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// residentWord is the first argument of a resident. The second argument names the program, for process lists.
const residentWord = "resident"

// resetPeak, written to /proc/PID/clear_refs, resets the peak memory of a process.
const resetPeak = "5"

// A turn is one command running in a resident. The resident receives it as a request in the supervisor's format, writes
// one byte to its socket when it begins, and reports a finished with its cumulative usage. If the resident exits
// instead, its exit status is the command's, unless it never wrote the byte, in which case another process runs the
// command.
type turn struct {
	streams // streams.end is the report pipe
	in      *resident
	leash   *Leash
	untie   func()
}

// start implements starter: it sends l to h.
func (h *resident) start(l *launch) (process, error) {
	t := &turn{streams: newStreams(l), in: h, leash: l.leash}
	t.untie = l.leash.onBoard(h.process.line.board, h.process.slot)
	h.peak = 0
	if h.spent != (ended{}) {
		_ = os.WriteFile(h.file("clear_refs"), []byte(resetPeak), 0) // otherwise the peak covers all of its commands
	}
	err := t.open(l.user)
	if err == nil {
		err = t.send(l)
	}
	if err != nil {
		h.spoiled.Store(true)
		t.release()
		return nil, err
	}
	if h.confined && h.spent != (ended{}) {
		h.signal(unix.SIGCONT)
	}
	return t, nil
}

func (t *turn) send(l *launch) error {
	var report [2]int
	if err := unix.Pipe2(report[:], unix.O_CLOEXEC); err != nil {
		return err
	}
	t.end = report[0]
	defer unix.Close(report[1])
	defer runtime.KeepAlive(l)
	return (&line{fd: t.in.socket}).ask(l, 0, []int{passedStdin: int(l.stdin.Fd()), passedStdout: t.out.passed(), passedStderr: t.passedErr(), passedReport: report[1]})
}

// wait returns an Errno if the resident has not begun the command.
func (t *turn) wait() (ended, error) {
	h := t.in
	if err := t.move(); err != nil {
		t.signal(unix.SIGKILL)
		return ended{}, cannotWait(err)
	}
	var report [finishedSize]byte
	n, err := unix.Read(t.end, report[:])
	for err == unix.EINTR {
		n, err = unix.Read(t.end, report[:])
	}
	begun, _, _ := unix.Recvfrom(h.socket, make([]byte, 1), unix.MSG_DONTWAIT)
	if n != finishedSize {
		return t.endOfResident(begun > 0)
	}
	var f finished
	if f.decode(report[:]); f.Errno != 0 {
		h.spoiled.Store(true)
		return ended{}, errNotBegun
	}
	all := f.ended()
	e := all.since(h.spent)
	e.leashed, h.spent, h.peak = false, all, e.maxMemory
	return e, nil
}

// endOfResident waits for a resident that has dropped its command without a report.
func (t *turn) endOfResident(begun bool) (ended, error) {
	h := t.in
	_ = unix.Shutdown(h.socket, unix.SHUT_RDWR) // in case it is waiting for another command
	e, err := h.await()
	t.out.moveRest()
	t.err.moveRest()
	switch {
	case !begun && !h.spoiled.Load() && !e.leashed:
		return ended{}, errNotBegun
	case err != nil:
		return ended{}, err
	}
	h.peak = e.maxMemory
	return e.since(h.spent), nil
}

// since returns e with the CPU times and I/O of before subtracted.
func (e ended) since(before ended) ended {
	e.user, e.system = max(0, e.user-before.user), max(0, e.system-before.system)
	e.bytesRead, e.bytesWritten = max(0, e.bytesRead-before.bytesRead), max(0, e.bytesWritten-before.bytesWritten)
	return e
}

func (t *turn) signal(sig syscall.Signal) bool {
	t.in.spoiled.Store(true)
	return t.in.process.signal(sig)
}

func (t *turn) pid() int                      { return t.in.process.pid() }
func (t *turn) lives() bool                   { return t.in.process.lives() }
func (t *turn) wake()                         { t.in.process.wake() }
func (t *turn) told(since time.Duration) bool { return t.in.process.told(since) }

func (t *turn) release() {
	t.streams.release()
	t.untie()
	if h := t.in; t.leash != nil {
		h.launch.leash.Move(Forever) // restore the resident's own mark on the board
		if t.leash.Until() <= Clock() || t.leash.Slept() > 0 {
			h.spoiled.Store(true) // the supervisor may be about to act on the leash
		}
	}
}

// IsResident reports whether a process called WebAssemblyName with these arguments has to call Reside.
func IsResident(args []string) bool { return len(args) == 2 && args[0] == residentWord }

// Reside is the main function of a resident and returns its exit code. For each command, it makes the command's streams
// the standard streams of this process, and calls run with the arguments and environment that a process named
// WebAssemblyName would have.
func Reside(run func(args, env []string) (exit int, after After)) int {
	socket, err := unix.Dup(0)
	if err != nil {
		return ExitFilchFailed
	}
	null, err := unix.Dup(1)
	if err != nil {
		return ExitFilchFailed
	}
	in := inbox{socket: socket, buf: make([]byte, packetMax+1)}
	for {
		q, fds, err := in.next()
		if err != nil || len(q.argv) == 0 || !makeStandard(fds[:passedReport]) {
			return ExitFilchFailed
		}
		for i, fd := range fds {
			if i != passedReport {
				unix.Close(fd)
			}
		}
		if _, err := unix.Write(socket, []byte{1}); err != nil {
			return ExitFilchFailed
		}
		exit, after := run(q.argv[1:], q.env)
		var used unix.Rusage
		if after == Ends || !makeStandard([]int{null, null, null}) || unix.Getrusage(unix.RUSAGE_SELF, &used) != nil {
			return exit
		}
		f := finished{Status: uint32(exit&0xff) << 8, User: used.Utime.Nano(), System: used.Stime.Nano(), MaxRSS: int64(used.Maxrss) * maxrssUnit(),
			BytesRead: int64(used.Inblock) * rusageBlock, BytesWritten: int64(used.Oublock) * rusageBlock}
		if after == Declines {
			f.Errno = uint32(errNotBegun)
		}
		tell(fds[passedReport], f)
		unix.Close(fds[passedReport])
	}
}

// makeStandard copies three descriptors to 0, 1 and 2.
func makeStandard(fds []int) bool {
	for i, fd := range fds {
		if unix.Dup3(fd, i, 0) != nil {
			return false
		}
	}
	return true
}
