package proc

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// A mark is a leash as the supervisor sees it: the deadline in Clock nanoseconds, with flags in the lowest bits. Zero
// means that there is no leash.
type mark int64

const (
	markSleeps mark = 1 << iota // expiry suspends commands instead of terminating them
	markFrozen                  // commands are suspended even before the deadline
	markFlags  = markSleeps | markFrozen
)

// until returns the leash's deadline.
func (m mark) until() time.Duration { return time.Duration(m &^ markFlags) }

// mark encodes the leash for the supervisor. The caller must hold l.mu.
func (l *Leash) mark() mark {
	m := mark(max(int64(l.until), int64(markFlags)+1)) &^ markFlags
	if l.sleeps && l.ends == nil {
		m |= markSleeps
	}
	if l.frozen {
		m |= markFrozen
	}
	return m
}

// keepLeashes schedules the next check of the leashes, unless one is already scheduled.
func (s *supervisor) keepLeashes() {
	if s.leashing.CompareAndSwap(false, true) {
		time.AfterFunc(leashLook, s.lookAtLeashes)
	}
}

// lookAtLeashes terminates, suspends or resumes commands according to their leashes. It reschedules itself as long as
// any command has a leash.
func (s *supervisor) lookAtLeashes() {
	now := Clock()
	any := false
	s.mu.Lock()
	for pid, r := range s.running {
		m := s.board.leash(r.slot)
		if m == 0 {
			continue
		}
		any = true
		switch over := now >= m.until(); {
		case over && m&markSleeps == 0:
			s.lookAtEnd(pid, r, now, m)
		default:
			s.lookAtSleep(pid, r, over || m&markFrozen != 0)
		}
	}
	s.leashing.Store(false)
	s.mu.Unlock()
	if any {
		s.keepLeashes()
	}
}

// lookAtEnd sends SIGTERM to a command with an expired leash, and SIGKILL after the grace period. The caller must hold
// s.mu.
func (s *supervisor) lookAtEnd(pid int, r *runningCommand, now time.Duration, m mark) {
	first := r.told == 0
	if first {
		if hasEnded(pid) {
			return // it exited by itself, so its result counts
		}
		if m&markFrozen == 0 {
			s.lookAtSleep(pid, r, false)
		}
		r.told, r.left = now, append(r.asleep, pid)
	}
	switch {
	// After a suspend of the machine, this can be true at the first check: the command may be running elsewhere by now.
	case now-m.until() >= grace || r.asleep != nil:
		r.left = append(r.left, descendants(pid, nil)...)
		end(pid, r, unix.SIGKILL)
		r.holds.freeze(false)
	case first:
		r.left = append(r.left, descendants(pid, nil)...)
		end(pid, r, unix.SIGTERM)
		end(pid, r, unix.SIGCONT)
	}
}

// hasEnded reports whether a child has exited, whether or not it has been reaped.
func hasEnded(pid int) bool {
	var info unix.Siginfo
	err := unix.Waitid(unix.P_PID, pid, &info, unix.WEXITED|unix.WNOWAIT|unix.WNOHANG, nil)
	return err == unix.ECHILD || err == nil && siginfoPID(&info) == pid
}

// lookAtSleep suspends or resumes a command and its descendants. The caller must hold s.mu.
//
// A shell with job control that sees a stopped child assumes that the user stopped it, and continues with its next
// line. Parents are therefore stopped before their children and resumed after them.
func (s *supervisor) lookAtSleep(pid int, r *runningCommand, sleep bool) {
	switch {
	case !sleep:
		if len(r.asleep) > 0 && !r.holds.freeze(false) {
			for _, p := range slices.Backward(r.asleep) {
				unix.Kill(p, unix.SIGCONT)
			}
		}
		r.asleep, r.still = nil, false
		return
	case r.asleep == nil:
		if !r.holds.freeze(true) {
			r.holds = s.run.newFreezer(pid)
		}
		r.asleep = stopAll(nil, func() []int { return append([]int{pid}, descendants(pid, nil)...) }, r.holds.stop)
	}
	// A command that is being forked is not yet in running, so it looks like an orphan. Stopping it before its exec
	// would block all other starts.
	if !r.still && s.forking.TryLock() {
		defer s.forking.Unlock()
		r.asleep = stopAll(r.asleep, func() []int { return descendants(s.self, s.others(pid)) }, r.holds.stop)
		r.still = true
	}
}

// others returns the commands other than pid, and the orphans in their process groups. An orphan that has left its
// group cannot be attributed to a command. The caller must hold s.mu.
func (s *supervisor) others(pid int) map[int]bool {
	all := make(map[int]bool)
	eachProcess(func(p processStat) bool {
		if p.parent == s.self && (s.running[p.pid] != nil && p.pid != pid || s.running[p.group] != nil && p.group != pid) {
			all[p.pid] = true
		}
		return true
	})
	return all
}

// end sends sig to a command's process group and to the processes in r.left.
func end(pid int, r *runningCommand, sig unix.Signal) {
	if !r.foreground {
		unix.Kill(-pid, sig)
	}
	for _, p := range r.left {
		unix.Kill(p, sig)
	}
}

// endRest waits for the processes that outlive a terminated command. They share the command's grace period, are then
// killed, and get killSettle to disappear.
func (s *supervisor) endRest(pid int, r *runningCommand) {
	for look := groupLookFirst; Clock()-r.told < grace+killSettle; look = min(2*look, groupLookMax) {
		rest := slices.DeleteFunc(descendants(s.self, nil), func(p int) bool {
			group, err := unix.Getpgid(p)
			return !slices.Contains(r.left, p) && (r.foreground || err != nil || group != pid)
		})
		if len(rest) == 0 {
			return
		}
		if Clock()-r.told >= grace {
			killAll(func() []int { return rest })
		}
		time.Sleep(look)
	}
}

// unlock releases the locks of a command that has exited. It first terminates the leftover processes that still hold
// the locks or are in the command's group.
func (s *supervisor) unlock(pid int, r *runningCommand, locks []int) {
	if len(locks) == 0 {
		return
	}
	r.told, r.left = Clock(), slices.DeleteFunc(descendants(s.self, nil), func(p int) bool { return !hasAny(p, locks) })
	end(pid, r, unix.SIGTERM)
	end(pid, r, unix.SIGCONT)
	s.endRest(pid, r)
	for _, fd := range locks {
		unix.Close(fd)
	}
}

// hasAny reports whether a process has opened any of the files that these descriptors of the caller refer to.
func hasAny(pid int, files []int) bool {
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

// onBoard mirrors the leash into a command's slot on the board until untie is called. It must be called before the
// start request is sent. l may be nil.
func (l *Leash) onBoard(b *board, slot int) (untie func()) {
	if l == nil {
		return func() {}
	}
	l.boarded(1)
	loose := l.tie(func(time.Duration) { b.leashes[slot].Store(int64(l.mark())) })
	return func() {
		loose()
		l.boarded(-1)
	}
}

// boarded adds n to the number of commands for which a supervisor enforces the leash.
func (l *Leash) boarded(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count()
	l.boards += n
}
