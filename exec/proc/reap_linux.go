package proc

import (
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// waitWithJobControl waits for a command to exit. A foreground command forms one shell job with filch, but the shell
// sees only filch. So if the command alone stops, as a program does that reads the suspend key from the terminal
// itself, waitWithJobControl stops filch too, and resumes it when the command resumes. Terminal signals reach both
// without the supervisor's help.
func (s *supervisor) waitWithJobControl(pid int, foreground bool, ws *syscall.WaitStatus, ru *syscall.Rusage) error {
	options := 0
	if foreground {
		options = syscall.WUNTRACED | syscall.WCONTINUED
	}
	for stopped := false; ; {
		_, err := syscall.Wait4(pid, ws, options, ru)
		switch {
		case err == syscall.EINTR:
		case err != nil || ws.Exited() || ws.Signaled():
			return err
		case ws.Continued():
			if stopped && !s.filchIsGone() {
				unix.Kill(s.filchPID, unix.SIGCONT)
			}
			stopped = false
		case ws.Stopped() && isJobControlSignal(ws.StopSignal()):
			// If the command has already resumed, leave filch running.
			if stopped = isStopped(pid); stopped && !s.filchIsGone() {
				unix.Kill(s.filchPID, ws.StopSignal())
			}
		}
	}
}

// isJobControlSignal reports whether sig is a job-control stop signal. SIGSTOP does not count, because users send it to
// stop a single process.
func isJobControlSignal(sig syscall.Signal) bool {
	return sig == syscall.SIGTSTP || sig == syscall.SIGTTIN || sig == syscall.SIGTTOU
}

// A peakRSSCache caches the supervisor's own peak memory, which every child inherits. A child's peak that does not exceed
// the floor may be the supervisor's. getrusage cannot supply the floor, because its figure in turn includes filch's
// peak.
type peakRSSCache struct{ bytes atomic.Int64 }

// toCompareWith returns the supervisor's own peak memory in bytes, for comparison with a child's peak. It refreshes the
// cached value only if that could matter.
func (f *peakRSSCache) toCompareWith(peak int64) int64 {
	known := f.bytes.Load()
	if peak > known && peak < maxSupervisorRSS {
		known = ownPeakRSS()
		f.bytes.Store(known)
	}
	return known
}

// maxSupervisorRSS is more memory than a supervisor has ever been seen to use.
const maxSupervisorRSS = 64 << 20

// ownPeakRSS returns this program's peak resident set size since its exec, in bytes. It delays a command's
// report, so it avoids package os, which may switch threads.
func ownPeakRSS() int64 {
	fd, err := unix.Open("/proc/self/status", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return maxSupervisorRSS // unknown, so assume the worst
	}
	defer unix.Close(fd)
	status := make([]byte, 4096) // more than twice the file's size
	n, _ := unix.Read(fd, status)
	for line := range strings.Lines(string(status[:max(n, 0)])) {
		if rest, ok := strings.CutPrefix(line, "VmHWM:"); ok {
			kib, err := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(rest), "kB")), 10, 64)
			if err == nil {
				return kib << 10
			}
		}
	}
	return maxSupervisorRSS
}
