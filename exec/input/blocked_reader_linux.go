package input

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// The system calls in which a thread can wait for input. readSyscalls take the descriptor as their first argument, and
// pollSyscalls wait on several descriptors.
var (
	readSyscalls = []int{unix.SYS_READ, unix.SYS_READV, unix.SYS_SPLICE, unix.SYS_TEE, unix.SYS_COPY_FILE_RANGE}
	pollSyscalls = append([]int{unix.SYS_PPOLL, unix.SYS_PSELECT6, unix.SYS_EPOLL_PWAIT, unix.SYS_EPOLL_PWAIT2}, map[string][]int{"amd64": {7, 23, 232}}[runtime.GOARCH]...)
)

// hasBlockedReader reports whether another process is blocked waiting to read from the pipe. A process that waits on
// several descriptors and has the pipe open is assumed to be waiting for it.
func (p *Pipe) hasBlockedReader() (bool, error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(p.File.Fd()), &st); err != nil {
		return false, err
	}
	pipe := fmt.Sprintf("pipe:[%d]", st.Ino)
	processes, err := os.ReadDir("/proc")
	if err != nil {
		return false, err
	}
	for _, d := range processes {
		if pid, err := strconv.Atoi(d.Name()); err != nil || pid == os.Getpid() {
			continue
		}
		threads, _ := os.ReadDir("/proc/" + d.Name() + "/task") // the process may have exited
		for _, t := range threads {
			if threadWaitsFor(pipe, "/proc/"+d.Name()+"/task/"+t.Name()) {
				return true, nil
			}
		}
	}
	return false, nil
}

// threadWaitsFor reports whether a thread, given by its directory in /proc, is waiting for pipe.
func threadWaitsFor(pipe, thread string) bool {
	text, err := os.ReadFile(thread + "/syscall")
	var call, fd int
	if n, _ := fmt.Sscanf(string(text), "%d 0x%x", &call, &fd); err != nil || n < 2 {
		return false
	}
	if slices.Contains(readSyscalls, call) {
		to, _ := os.Readlink(thread + "/fd/" + strconv.Itoa(fd))
		return to == pipe
	}
	if !slices.Contains(pollSyscalls, call) {
		return false
	}
	files, _ := os.ReadDir(thread + "/fd")
	return slices.ContainsFunc(files, func(f os.DirEntry) bool {
		to, _ := os.Readlink(thread + "/fd/" + f.Name())
		return to == pipe
	})
}
