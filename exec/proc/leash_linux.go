package proc

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/procstat"
)

// An encodedLeash is a leash as the supervisor sees it: the deadline in Clock nanoseconds, with flags in the lowest bits.
// Zero means that there is no leash.
type encodedLeash int64

const (
	leashFlagSuspends encodedLeash = 1 << iota // expiry suspends commands instead of terminating them
	leashFlagFrozen                            // commands are suspended even before the deadline
	leashFlagMask     = leashFlagSuspends | leashFlagFrozen
)

// deadline returns the leash's deadline.
func (m encodedLeash) deadline() time.Duration { return time.Duration(m &^ leashFlagMask) }

// encodeForSupervisor encodes the leash for the supervisor. The caller must hold l.mu.
func (l *Leash) encodeForSupervisor() encodedLeash {
	m := encodedLeash(max(int64(l.deadline), int64(leashFlagMask)+1)) &^ leashFlagMask
	if l.suspendsOnExpiry && l.endCause == nil {
		m |= leashFlagSuspends
	}
	if l.frozen {
		m |= leashFlagFrozen
	}
	return m
}

// scheduleLeashCheck schedules the next check of the leashes, unless one is already scheduled.
func (s *supervisor) scheduleLeashCheck() {
	if s.leashCheckScheduled.CompareAndSwap(false, true) {
		time.AfterFunc(leashPollInterval, s.checkLeashes)
	}
}

// checkLeashes terminates, suspends or resumes commands according to their leashes. It reschedules itself as long as
// any command has a leash.
func (s *supervisor) checkLeashes() {
	now := Clock()
	any := false
	s.mu.Lock()
	for pid, r := range s.running {
		m := s.board.leash(r.slot)
		if m == 0 {
			continue
		}
		any = true
		switch over := now >= m.deadline(); {
		case over && m&leashFlagSuspends == 0:
			s.terminateExpired(pid, r, now, m)
		default:
			s.setSuspended(pid, r, over || m&leashFlagFrozen != 0)
		}
	}
	s.leashCheckScheduled.Store(false)
	s.mu.Unlock()
	if any {
		s.scheduleLeashCheck()
	}
}

// terminateExpired sends SIGTERM to a command with an expired leash, and SIGKILL after the grace period. The caller
// must hold s.mu.
func (s *supervisor) terminateExpired(pid int, r *runningCommand, now time.Duration, m encodedLeash) {
	first := r.terminationBeganAt == 0
	if first {
		if hasExited(pid) {
			return // the command exited by itself, so its result counts
		}
		if m&leashFlagFrozen == 0 {
			s.setSuspended(pid, r, false)
		}
		r.terminationBeganAt, r.leftoverPIDs = now, append(r.suspendedPIDs, pid)
	}
	switch {
	// After a suspend of the machine, the grace period can be over at the first check: the command may be running
	// elsewhere by now.
	case now-m.deadline() >= gracePeriod || r.suspendedPIDs != nil:
		r.leftoverPIDs = append(r.leftoverPIDs, descendants(pid, nil)...)
		signalCommand(pid, r, unix.SIGKILL)
		r.freezer.setFrozen(false)
	case first:
		r.leftoverPIDs = append(r.leftoverPIDs, descendants(pid, nil)...)
		signalCommand(pid, r, unix.SIGTERM)
		signalCommand(pid, r, unix.SIGCONT)
	}
}

// hasExited reports whether a child has exited, whether or not it has been reaped.
func hasExited(pid int) bool {
	var info unix.Siginfo
	err := unix.Waitid(unix.P_PID, pid, &info, unix.WEXITED|unix.WNOWAIT|unix.WNOHANG, nil)
	return err == unix.ECHILD || err == nil && siginfoPID(&info) == pid
}

// setSuspended suspends or resumes a command and its descendants. The caller must hold s.mu.
//
// A shell with job control that sees a stopped child assumes that the user stopped it, and continues with its next
// line. Parents are therefore stopped before their children and resumed after them.
func (s *supervisor) setSuspended(pid int, r *runningCommand, sleep bool) {
	switch {
	case !sleep:
		if len(r.suspendedPIDs) > 0 && !r.freezer.setFrozen(false) {
			for _, p := range slices.Backward(r.suspendedPIDs) {
				unix.Kill(p, unix.SIGCONT)
			}
		}
		r.suspendedPIDs, r.orphansSuspended = nil, false
		return
	case r.suspendedPIDs == nil:
		if !r.freezer.setFrozen(true) {
			r.freezer = s.runnerCgroup.newFreezer(pid)
		}
		r.suspendedPIDs = suspendAll(nil, func() []int { return append([]int{pid}, descendants(pid, nil)...) }, r.freezer.suspend)
	}
	// A command that is being forked is not yet in s.running, so it looks like an orphan. Stopping it before its exec
	// would block all other starts.
	if !r.orphansSuspended && s.forking.TryLock() {
		defer s.forking.Unlock()
		r.suspendedPIDs = suspendAll(r.suspendedPIDs, func() []int { return descendants(s.pid, s.otherCommandPIDs(pid)) }, r.freezer.suspend)
		r.orphansSuspended = true
	}
}

// otherCommandPIDs returns the commands other than pid, and the orphans in their process groups. An orphan that has
// left its group cannot be attributed to a command. The caller must hold s.mu.
func (s *supervisor) otherCommandPIDs(pid int) map[int]bool {
	all := make(map[int]bool)
	eachProcess(func(p procstat.Stat) bool {
		if p.Parent == s.pid && (s.running[p.PID] != nil && p.PID != pid || s.running[p.Group] != nil && p.Group != pid) {
			all[p.PID] = true
		}
		return true
	})
	return all
}

// signalCommand sends sig to a command's process group and to the processes in r.leftoverPIDs.
func signalCommand(pid int, r *runningCommand, sig unix.Signal) {
	if !r.foreground {
		unix.Kill(-pid, sig)
	}
	for _, p := range r.leftoverPIDs {
		unix.Kill(p, sig)
	}
}

// awaitLeftovers waits for the processes that outlive a terminated command. They share the command's grace period, are
// then killed, and get killTimeout to disappear.
func (s *supervisor) awaitLeftovers(pid int, r *runningCommand) {
	for look := minGroupPollInterval; Clock()-r.terminationBeganAt < gracePeriod+killTimeout; look = min(2*look, maxGroupPollInterval) {
		rest := slices.DeleteFunc(descendants(s.pid, nil), func(p int) bool {
			group, err := unix.Getpgid(p)
			return !slices.Contains(r.leftoverPIDs, p) && (r.foreground || err != nil || group != pid)
		})
		if len(rest) == 0 {
			return
		}
		if Clock()-r.terminationBeganAt >= gracePeriod {
			killAll(func() []int { return rest })
		}
		time.Sleep(look)
	}
}

// releaseLocks releases the device locks of a command that has exited. It first terminates the leftover processes that
// still hold the locks or are in the command's group.
func (s *supervisor) releaseLocks(pid int, r *runningCommand, locks []int) {
	if len(locks) == 0 {
		return
	}
	r.terminationBeganAt, r.leftoverPIDs = Clock(), slices.DeleteFunc(descendants(s.pid, nil), func(p int) bool { return !hasAnyOpen(p, locks) })
	signalCommand(pid, r, unix.SIGTERM)
	signalCommand(pid, r, unix.SIGCONT)
	s.awaitLeftovers(pid, r)
	for _, fd := range locks {
		unix.Close(fd)
	}
}

// hasAnyOpen reports whether a process has opened any of the files that these descriptors of the caller refer to.
func hasAnyOpen(pid int, files []int) bool {
	names := make(map[string]bool)
	for _, fd := range files {
		name, _ := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
		names[name] = true
	}
	open, _ := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/fd/*")
	return slices.ContainsFunc(open, func(path string) bool {
		name, _ := os.Readlink(path)
		return names[name]
	})
}

// mirrorToBoard copies every change of the leash into a command's slot in the memory shared with the supervisor, until
// untie is called. It must be called before the start request is sent. l may be nil.
func (l *Leash) mirrorToBoard(b *sharedBoard, slot int) (untie func()) {
	if l == nil {
		return func() {}
	}
	l.addSupervised(1)
	loose := l.subscribe(func(time.Duration) { b.leashes[slot].Store(int64(l.encodeForSupervisor())) })
	return func() {
		loose()
		l.addSupervised(-1)
	}
}

// addSupervised adds n to the number of commands for which a supervisor enforces the leash.
func (l *Leash) addSupervised(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.updateSlept()
	l.supervised += n
}
