package proc

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// supervisedStarter starts commands through a supervisor. It starts the supervisor for the first command, and replaces
// it if it is killed. If the process limit is too low for a supervisor, it starts commands as children of this process.
type supervisedStarter struct {
	mu     sync.Mutex // guards the rest
	line   *line      // nil before the first command
	group  *runGroup  // nil before the first command, or if none can be created
	closed bool
	alone  bool // no supervisor could run, so no further attempt is made

	reserved int         // number of commands for which the supervisor creates threads in advance
	one      bool        // one command is expected; see ExpectOne
	strays   atomic.Bool // commands may have left processes behind
}

// A supervisedProcess is a child of the supervisor, or is about to become one. This process holds its output pipes. Its
// exit status or start error arrives as a finished on the pipe streams.end.
type supervisedProcess struct {
	streams
	from       *supervisedStarter
	line       *line
	slot       int  // on the line's board
	foreground bool // it leads no group
	untie      func()
}

func (s *supervisedStarter) start(l *launch) (process, error) {
	p := &supervisedProcess{streams: newStreams(l), from: s, foreground: l.foreground}
	err := p.open(l.watch.owner(l.user))
	if err != nil {
		err = cannotPipe(err)
	} else {
		err = s.request(l, p)
	}
	runtime.KeepAlive(l)
	if err != nil {
		p.release()
		if err == errAlone {
			return startAlone(l)
		}
		return nil, err
	}
	return p, nil
}

// errAlone means that no supervisor can run, because the process limit is too low or the system has no subreapers.
var errAlone = errors.New("the process limit is too low to start the process that supervises commands")

// startAlone starts l as a child of this process, outside of cgroups, which only a supervisor can enter.
func startAlone(l *launch) (process, error) {
	if len(l.entrances) > 0 {
		return nil, errCannotEnter
	}
	return newChildStarter().start(l)
}

// request sends l to the supervisor, and starts a new supervisor if the current one turns out to be dead.
func (s *supervisedStarter) request(l *launch, p *supervisedProcess) error {
	var report [2]int
	if err := unix.Pipe2(report[:], unix.O_CLOEXEC); err != nil {
		return cannotPipe(err)
	}
	p.end = report[0]
	defer unix.Close(report[1])
	fds := []int{passedStdin: int(l.stdin.Fd()), passedStdout: p.out.passed(), passedStderr: p.passedErr(), passedReport: report[1]}
	for _, f := range l.entrances {
		fds = append(fds, int(f.Fd()))
	}
	fds = append(fds, l.watch.descriptors()...)
	for _, f := range l.locks {
		fds = append(fds, int(f.Fd()))
	}
	var first *forkedSupervisor
	if s.one && mayFork(l) {
		first = newForkedSupervisor(l, fds)
	}
	for ; ; first = nil {
		line, err := s.current(first)
		if err == errAlone {
			return err
		}
		if err != nil {
			return &Failure{Op: "cannot start the process that supervises commands" + missingProc(err), Err: err}
		}
		if first.begun() {
			p.line, p.untie = line, func() {}
			return nil
		}
		slot := line.board.take()
		p.untie = l.leash.onBoard(line.board, slot)
		err = line.ask(l, slot, fds)
		if err == nil {
			p.line, p.slot = line, slot
			if line.forked {
				line.wake() // the signal interrupts a forkedSupervisor's wait for its first command
			}
			return nil
		}
		p.untie()
		line.board.giveBack(slot)
		switch err {
		case unix.EPIPE, unix.ECONNRESET, unix.ECONNREFUSED:
			<-line.gone // the command was not started, so retry with a new supervisor
		default:
			return &Failure{Op: "cannot send a command to the supervisor process: " + exhaustedHint(err), Err: err}
		}
	}
}

// missingProc returns a hint if err suggests that /proc is not mounted, and "" otherwise.
func missingProc(err error) string {
	if err == unix.ENOENT {
		return ": filch needs /proc/self/exe to start it (is /proc mounted?)"
	}
	return ""
}

// ask sends one request.
func (l *line) ask(c *launch, slot int, fds []int) error {
	packet, file, err := pack(c, slot)
	if err != nil {
		return err
	}
	if file >= 0 {
		defer unix.Close(file)
		fds = append(fds, file)
	}
	return l.send(packet, fds)
}

// pack encodes the request for l. A request that is too long for a packet is written to file, which the caller must
// close. Otherwise file is -1.
func pack(l *launch, slot int) (packet []byte, file int, err error) {
	q := request{path: l.path, dir: l.dir, argv: l.argv, env: l.env, slot: slot, umask: l.umask, nice: l.nice, user: l.user, class: l.class, entering: len(l.entrances), unified: l.unified, locks: len(l.locks), paths: l.paths}
	l.watch.ask(&q)
	if l.foreground {
		q.group = unix.Getpgrp()
	}
	size := len(l.path) + len(l.dir)
	for _, list := range [][]string{l.argv, l.env} {
		for _, s := range list {
			size += len(s) + binary.MaxVarintLen32
		}
	}
	packet = q.append(make([]byte, 0, size+6*binary.MaxVarintLen64))
	switch {
	case len(packet) > requestMax:
		return nil, -1, unix.E2BIG
	case len(packet) <= packetMax:
		return packet, -1, nil
	}
	file, err = unix.MemfdCreate(supervisorName, unix.MFD_CLOEXEC)
	for err == nil && len(packet) > 0 {
		var n int
		n, err = unix.Write(file, packet)
		packet = packet[max(n, 0):]
	}
	if err != nil && file >= 0 {
		unix.Close(file)
	}
	return []byte(oversize), file, err
}

// current returns the line to a supervisor that is not known to be dead, starting a supervisor if necessary, or
// errAlone. If first is not nil, a new supervisor begins as that fork.
func (s *supervisedStarter) current(first *forkedSupervisor) (*line, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errors.New("the Runner is closed")
	}
	if s.line != nil {
		select {
		case <-s.line.gone:
			s.line.close()
			s.group.remove() // after cgroup.kill, the kernel may also kill processes created in the cgroup later
			s.alone = s.line.crashed
			s.line, s.group = nil, nil
		default:
			return s.line, nil
		}
	}
	if s.alone {
		return nil, errAlone
	}
	var err error
	if !leaves.Load() {
		s.group = newRunGroup()
	}
	if s.line, err = newLine(s.group, s.reserved, first); err != nil {
		s.group.remove()
		s.line, s.group = nil, nil
		if err == unix.EAGAIN || err == errAlone {
			s.alone, err = true, errAlone
		}
	}
	return s.line, err
}

// runGroup returns the cgroup that contains the commands, or nil. It starts the supervisor if necessary, because the
// cgroup is created and replaced together with it.
func (s *supervisedStarter) runGroup() *runGroup {
	if _, err := s.current(nil); err != nil {
		return nil // start will report the error
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.group
}

// warmUp starts the supervisor in the background. If that fails, the first command retries and reports the error. After
// ExpectOne it does nothing, because the supervisor starts together with the command.
func (s *supervisedStarter) warmUp() {
	if !s.one {
		go s.current(nil)
	}
}

// early holds the starter that was prepared for the next Runner, or nil.
var early atomic.Pointer[supervisedStarter]

// StartEarly starts the supervisor for the next Runner in the background, so that it starts while the program is still
// initializing. Attributes that commands inherit, such as the nice value, must not change between StartEarly and New.
// The program must call EndEarly before it exits.
func StartEarly() {
	s := new(supervisedStarter)
	early.Store(s)
	go func() {
		if leastProcessLimit().free >= fewProcesses { // else New decides
			s.current(nil)
		}
	}()
}

// EndEarly shuts down the supervisor started by StartEarly, unless a Runner has taken it.
func EndEarly() {
	if s := early.Swap(nil); s != nil {
		s.Close()
	}
}

// Close shuts down the supervisor, which terminates the processes that commands have left behind.
func (s *supervisedStarter) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if s.line == nil {
		return nil
	}
	err := s.line.close()
	s.group.remove()
	return err
}

// wait returns an Errno if the command did not start.
func (p *supervisedProcess) wait() (ended, error) {
	if err := p.move(); err != nil {
		p.signal(unix.SIGKILL)
		return ended{}, cannotWait(err)
	}
	var f finished
	if err := p.read(&f); err != nil {
		return ended{}, err
	}
	if err := f.notStarted(); err != nil {
		return ended{}, err
	}
	if f.Alone == 0 {
		p.from.strays.Store(true)
	}
	return f.ended(), nil
}

// told reports whether the supervisor has received a termination signal since the given Clock time.
func (p *supervisedProcess) told(since time.Duration) bool {
	return time.Duration(p.line.board.told.Load()) >= since
}

// endStrays asks the supervisor to terminate the processes that commands have left behind, and waits until it has. If
// there may be any, it calls first beforehand. No command may be running.
func (s *supervisedStarter) endStrays(first func()) {
	if !s.strays.Swap(false) {
		return
	}
	first()
	s.mu.Lock()
	line := s.line
	s.mu.Unlock()
	var report [2]int
	if line == nil || unix.Pipe2(report[:], unix.O_CLOEXEC) != nil {
		return // they will be terminated when the supervisor exits
	}
	defer unix.Close(report[0])
	packet := (&request{umask: -1}).append(nil)
	err := line.send(packet, []int{passedStdin: report[1], passedStdout: report[1], passedStderr: report[1], passedReport: report[1]})
	unix.Close(report[1])
	if err != nil {
		return // the supervisor is dead, and filch kills its orphans
	}
	var f finished
	_ = (&supervisedProcess{streams: streams{end: report[0]}, line: line}).read(&f)
}

// read reads the command's report. If there is none, the supervisor has died, and read returns an error once the
// commands are dead too.
func (p *supervisedProcess) read(f *finished) error {
	var buf [finishedSize]byte
	for {
		n, err := unix.Read(p.end, buf[:])
		switch {
		case err == unix.EINTR:
			continue
		case err != nil:
			return &Failure{Op: "cannot read from the supervisor process", Err: err}
		case n == len(buf):
			f.decode(buf[:])
			return nil
		case n != 0:
			return &Failure{Op: "invalid message from the supervisor process", Err: fmt.Errorf("%w: received only %d bytes of %d", io.ErrUnexpectedEOF, n, len(buf))}
		}
		<-p.line.gone
		if p.line.board.refuse(p.slot) {
			return errNotBegun
		}
		return &Failure{Op: "lost track of a command", Err: ErrSupervisorLost}
	}
}

func (f *finished) ended() ended {
	ws := syscall.WaitStatus(f.Status)
	e := ended{
		user: time.Duration(f.User), system: time.Duration(f.System),
		bytesRead: f.BytesRead, bytesWritten: f.BytesWritten,
		leashed: f.Leashed != 0,
	}
	if f.MaxRSS > f.Floor {
		e.maxMemory = f.MaxRSS
	}
	if ws.Signaled() {
		e.sig = ws.Signal()
	} else {
		e.exit = ws.ExitStatus()
	}
	return e
}

// forkPatience is how long signal waits for a fork in progress. The kernel may be loading the program from a slow disk.
const forkPatience = time.Second

// signal uses the group ID. That is safe because an ID is not reused while the group has a member, and an empty group
// is noticed within groupLookMax, too soon for the kernel to cycle through all PIDs. If the command has not started
// yet, signal prevents its start. It also resumes the supervisor, which would not report the exit while it is stopped.
func (p *supervisedProcess) signal(sig syscall.Signal) bool {
	refused := p.line.board.refuse(p.slot)
	p.line.wake()
	if refused {
		return false
	}
	for late := time.Now().Add(forkPatience); ; time.Sleep(groupLookFirst) {
		pid := p.line.board.state(p.slot)
		switch {
		case pid > 0 && p.foreground:
			return !p.ended() && signalled(unix.Kill(pid, sig))
		case pid > 0:
			return signalled(unix.Kill(-pid, sig))
		case pid == slotRefused:
			return false
		case time.Now().After(late):
			return true
		}
	}
}

// wake resumes the supervisor in case it is stopped.
func (p *supervisedProcess) wake() { p.line.wake() }

// ended reports whether the supervisor has reported the exit. From then on, the PID may be reused.
func (p *supervisedProcess) ended() bool {
	fds := []unix.PollFd{{Fd: int32(p.end), Events: unix.POLLIN}}
	n, err := unix.Poll(fds, 0)
	for err == unix.EINTR { // an interrupted poll has not checked the pipe
		n, err = unix.Poll(fds, 0)
	}
	return err != nil || n > 0
}

// signalled reports whether kill found a process.
func signalled(err error) bool { return err == nil || err == unix.EPERM }

func (p *supervisedProcess) lives() bool {
	return !p.foreground && p.signal(0) && groupLives(p.pid())
}

func (p *supervisedProcess) pid() int { return p.line.board.state(p.slot) }

func (p *supervisedProcess) release() {
	p.streams.release()
	if p.line != nil {
		p.untie()
		if !p.line.forked || p.slot != firstSlot {
			p.line.board.giveBack(p.slot)
		}
	}
}
