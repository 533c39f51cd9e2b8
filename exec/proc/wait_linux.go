package proc

import (
	"runtime"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A pipe carries one output stream to a sink. This process also keeps the write end open, so that closing the stream
// causes no event and the command's exit causes one wake-up instead of three.
type pipe struct {
	r, w int // -1 when closed, or if the command writes directly to a file
	outlet
}

// streams holds a running command's output pipes and the descriptor that signals its exit.
type streams struct {
	end      int // a descriptor that is readable when the command has ended
	paused   bool
	joined   bool // standard error goes where standard output goes
	out, err pipe
}

func newStreams(l *launch) streams {
	return streams{end: -1, joined: l.joined, out: pipe{-1, -1, l.out}, err: pipe{-1, -1, l.err}}
}

// open creates the pipes. If u is not nil, it becomes their owner, so that the command can open /dev/stdout and
// /dev/stderr. After an error, the caller must still call release.
func (s *streams) open(u *User) error {
	for _, p := range []*pipe{&s.out, &s.err} {
		if p.file != nil {
			continue
		}
		var fds [2]int
		if err := unix.Pipe2(fds[:], unix.O_CLOEXEC); err != nil {
			return err
		}
		p.r, p.w = fds[0], fds[1]
		if u != nil {
			if err := unix.Fchown(p.w, int(u.UID), int(u.GID)); err != nil {
				return err
			}
		}
	}
	return nil
}

// passed returns the descriptor to pass to the command.
func (p *pipe) passed() int {
	if p.file != nil {
		return int(p.file.Fd())
	}
	return p.w
}

// passedErr returns the descriptor to pass to the command as its standard error.
func (s *streams) passedErr() int {
	if s.joined {
		return s.out.passed()
	}
	return s.err.passed()
}

// shut closes the pipe, so that the command gets SIGPIPE if it keeps writing.
func (p *pipe) shut() {
	unix.Close(p.r)
	unix.Close(p.w)
	p.r, p.w = -1, -1
}

// release closes everything.
func (s *streams) release() {
	if leaves.Load() {
		s.out.leave()
		s.err.leave()
	}
	for _, fd := range []int{s.end, s.out.r, s.out.w, s.err.r, s.err.w} {
		if fd >= 0 {
			unix.Close(fd)
		}
	}
}

func cannotPipe(err error) error {
	return &Failure{Op: "cannot open a pipe for a command: " + exhaustedHint(err), Err: err}
}

func cannotWait(err error) error {
	return &Failure{Op: "cannot wait for a command (it was killed)", Err: err}
}

// move copies the command's output to the sinks until the command has exited, sleeping in ppoll in between.
//
// After each read it pauses, watching only for the exit, so that output can accumulate. The pause adapts to how full
// the pipes were. Without it, every line of a chatty command would wake this process and take the core from the
// command.
func (s *streams) move() error {
	fds := [3]unix.PollFd{
		{Fd: int32(s.end), Events: unix.POLLIN},
		{Events: unix.POLLIN},
		{Events: unix.POLLIN},
	}
	for pause := pauseFirst; ; {
		fds[1].Fd, fds[2].Fd = int32(s.out.r), int32(s.err.r)
		err := s.pause(fds[:1], pause)
		if err == nil && fds[0].Revents == 0 {
			err = poll(fds[:], forever)
		}
		if err != nil {
			return err
		}
		if fds[0].Revents != 0 {
			break
		}
		most := 0
		if fds[1].Revents != 0 {
			most = s.out.move()
		}
		if fds[2].Revents != 0 {
			most = max(most, s.err.move())
		}
		pause = nextPause(pause, most)
	}
	s.out.moveRest()
	s.err.moveRest()
	return nil
}

const (
	// pauseFirst covers the whole life of a short command that shares its core with another.
	pauseFirst = 3 * time.Millisecond
	// pauseMax limits how long output waits in the pipe before it is read.
	pauseMax = 4 * time.Millisecond
	// pauseMin is the shortest pause for which sleeping is worth its overhead.
	pauseMin = 50 * time.Microsecond

	forever = time.Duration(-1)
)

// pause waits up to d for the command's exit alone. The first pause uses pollInPlace.
func (s *streams) pause(fds []unix.PollFd, d time.Duration) error {
	if s.paused {
		return poll(fds, d)
	}
	s.paused = true
	return pollInPlace(fds, d)
}

// nextPause returns the next pause after got bytes were read. It shrinks if the pipe was nearly full, because the
// command may have blocked, and grows if the pipe was nearly empty.
func nextPause(pause time.Duration, got int) time.Duration {
	switch {
	case got >= scratchSize*15/16:
		pause /= 4
	case got < scratchSize/4:
		pause = min(pauseMax, pause*2+pauseMin)
	}
	return pause
}

// poll waits for an event on fds, for at most d. Below pauseMin it returns at once.
func poll(fds []unix.PollFd, d time.Duration) error {
	var timeout *unix.Timespec
	if d != forever {
		if d < pauseMin {
			return nil
		}
		ts := unix.NsecToTimespec(int64(d))
		timeout = &ts
	}
	for {
		_, err := unix.Ppoll(fds, timeout, nil)
		if err != unix.EINTR {
			return err
		}
		if timeout != nil {
			return nil // a signal cut the pause short, which does no harm
		}
	}
}

// move copies up to scratchSize bytes from the pipe to the sink and returns their number. It does not block if poll has
// reported data.
func (s *pipe) move() int {
	buf := scratch.Get().(*[scratchSize]byte)
	defer scratch.Put(buf)
	for {
		n, err := unix.Read(s.r, buf[:])
		if err == unix.EINTR {
			continue
		}
		if n > 0 {
			if _, err := s.to.Write(buf[:n]); err != nil {
				s.shut()
			}
		}
		return max(n, 0)
	}
}

// moveRest copies the data that is in the pipe now. Anything that leftover processes write later is not part of the
// command's output.
func (s *pipe) moveRest() {
	left, err := unix.IoctlGetInt(s.r, unix.TIOCINQ) // FIONREAD
	for err == nil && left > 0 && s.r >= 0 {
		n := s.move()
		if n == 0 {
			return
		}
		left -= n
	}
}

// inPlace is how many goroutines are in pollInPlace.
var inPlace atomic.Int32

// pollInPlace is like poll for short waits, but uses a raw system call, so the goroutine keeps its processor. It falls
// back to poll if that would occupy more than half of the processors. With an ordinary system call, the runtime would
// retake the processor of every command that runs for 10 ms, which keeps its sysmon thread awake and costs 28 µs of CPU
// time per command.
//
// The garbage collector can still stop the goroutine. Its signal ends the wait like any other signal, which the callers
// of poll tolerate, and it is sent again if it arrives just before the wait.
func pollInPlace(fds []unix.PollFd, d time.Duration) error {
	defer inPlace.Add(-1)
	if int(inPlace.Add(1)) > runtime.GOMAXPROCS(0)/2 {
		return poll(fds, d)
	}
	timeout := unix.NsecToTimespec(int64(d))
	_, _, errno := unix.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&fds[0])), uintptr(len(fds)), uintptr(unsafe.Pointer(&timeout)), 0, 0, 0)
	if errno != 0 && errno != unix.EINTR {
		return errno
	}
	return nil
}
