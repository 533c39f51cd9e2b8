package attendant

import (
	"os"
	"os/signal"
	"syscall"
	"unsafe"

	"github.com/filchsched/filch/internal/base/procstat"
)

func init() {
	args := os.Args
	switch {
	case len(args) == 2 && args[1] == Name:
		// Close the descriptors that were inherited from the client beyond its standard streams, such as a pipe on
		// which a shell is waiting for EOF. This process has not opened anything itself yet.
		syscall.RawSyscall(sysCloseRange, 3, uintptr(^uint32(0)), 0)
	case mayBeCarriedExec(args) && (!isTerminal(0) || isUnderBuildTool()):
		delegateCommand(args)
	}
}

// sysCloseRange is the number of the close_range system call, which is the same on all architectures.
const sysCloseRange = 436

// mayBeCarriedExec reports whether the arguments look like filch exec --carry. The attendant makes the exact check.
func mayBeCarriedExec(args []string) (mayBe bool) {
	if len(args) < 4 || args[1] != "exec" {
		return false
	}
	for _, a := range args[2:] {
		name := a[:indexOrLen(a, "=")]
		if name == "--carry" {
			return true
		}
		for _, flag := range NodeFlags {
			mayBe = mayBe || name == "--"+flag
		}
	}
	for _, a := range args[2:] {
		mayBe = mayBe && a != "--anywhere"
	}
	return mayBe
}

// isTerminal reports whether a descriptor refers to a terminal. An attendant runs in the background, so it could not
// read from one.
func isTerminal(fd int) bool {
	var settings syscall.Termios
	_, _, err := syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), syscall.TCGETS, uintptr(unsafe.Pointer(&settings)))
	return err == 0
}

// isUnderBuildTool reports whether make or ninja started this process, directly or through a shell. Their commands
// never read from the terminal.
func isUnderBuildTool() bool {
	if _, ok := syscall.Getenv("MAKELEVEL"); ok {
		return true
	}
	pid := syscall.Getppid()
	for range 2 {
		parent, ok := procstat.Parse([]byte(readFilePrefix("/proc/" + itoa(pid) + "/stat")))
		if !ok || parent.Name == "ninja" {
			return ok
		}
		pid = parent.Parent
	}
	return false
}

// readFilePrefix returns the first 4 KiB of a file, or "" after an error.
func readFilePrefix(path string) string {
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer syscall.Close(fd)
	text := make([]byte, 4<<10)
	n, _ := syscall.Read(fd, text)
	return string(text[:max(n, 0)])
}

// itoa formats a non-negative number. This package avoids importing strconv, so that it is initialised early.
func itoa(n int) string {
	if n < 10 {
		return string(rune('0' + n))
	}
	return itoa(n/10) + string(rune('0'+n%10))
}

// inheritedAttributes returns what a command inherits from its parent in addition to the directory, environment and
// umask: ignored signals, capabilities, CPU affinity, groups, resource limits, nice value, mount namespace and control
// group.
func inheritedAttributes() []string {
	status := readFilePrefix("/proc/self/status")
	const first, behind = "\nSigIgn:", "\nvoluntary" // the fields outside this range change while a process runs
	from, to := indexOrLen(status, first), indexOrLen(status, behind)
	if from > to {
		from = to
	}
	// The Go runtime has raised the limit on open files. An exec, even a failed one, restores the inherited value.
	_ = syscall.Exec("", nil, nil)
	nice, _ := syscall.Getpriority(syscall.PRIO_PROCESS, 0)
	groups, _ := syscall.Getgroups()
	all := []string{status[from:to], readFilePrefix("/proc/self/limits"), readFilePrefix("/proc/self/cgroup"), itoa(nice), itoa(syscall.Getegid())}
	for _, g := range groups {
		all = append(all, itoa(g))
	}
	mounts := make([]byte, 64)
	n, _ := syscall.Readlink("/proc/self/ns/mnt", mounts)
	return append(all, string(mounts[:max(n, 0)]))
}

// indexOrLen returns the index of part in text, or len(text) if it is absent.
func indexOrLen(text, part string) int {
	for i := 0; i+len(part) <= len(text); i++ {
		if text[i:i+len(part)] == part {
			return i
		}
	}
	return len(text)
}

// socketName returns the start of the abstract socket addresses of the attendants that suit this process. It has a hash of
// the program, user, directory and everything else that a command inherits, except for the environment.
func socketName() (string, bool) {
	var program, folder syscall.Stat_t // the inode matters, because a directory may have been deleted and recreated
	dir, err := syscall.Getwd()
	if err != nil || syscall.Stat("/proc/self/exe", &program) != nil || syscall.Stat(".", &folder) != nil {
		return "", false
	}
	umask := syscall.Umask(0o77)
	syscall.Umask(umask)
	sums := [2]uint64{14695981039346656037, 0x9e3779b97f4a7c15} // FNV-1a with two different seeds
	add := func(text string) {
		for i := range sums {
			for k := range len(text) {
				sums[i] = (sums[i] ^ uint64(text[k])) * 1099511628211
			}
			sums[i] = (sums[i] ^ 0x100) * 1099511628211
		}
	}
	add(dir)
	for _, n := range []int{umask, int(folder.Dev), int(folder.Ino), int(program.Dev), int(program.Ino), int(program.Mtim.Sec), int(program.Mtim.Nsec)} {
		add(itoa(n))
	}
	for _, text := range inheritedAttributes() {
		add(text)
	}
	return "@" + Name + "-" + itoa(syscall.Geteuid()) + "-" + itoa(int(sums[0]>>1)) + "-" + itoa(int(sums[1]>>1)), true
}

// encodeRequest returns the packet for a command, without its descriptors.
func encodeRequest(args []string, inherited []int) (text []byte) {
	for _, n := range inherited {
		text = append(append(text, itoa(n)...), ' ')
	}
	text = append(text, 0)
	for _, kv := range syscall.Environ() {
		text = append(append(text, kv...), 0)
	}
	text = append(text, 0)
	for _, a := range args[2:] {
		text = append(append(text, a...), 0)
	}
	return text
}

// findAttendant returns a connection to the attendant that has accepted the command, or false if none has.
func findAttendant(args []string) (fd int, ok bool) {
	inherited := InheritedFDs()
	text, rights := encodeRequest(args, inherited), syscall.UnixRights(append([]int{0, 1, 2}, inherited...)...)
	name, ok := socketName()
	if !ok || len(text) > MaxRequest {
		return 0, false
	}
	for number := 0; ; number++ {
		if fd, ok = connect(&syscall.SockaddrUnix{Name: name + "-" + itoa(number)}); !ok {
			return 0, false
		}
		var answer byte
		if syscall.Sendmsg(fd, text, rights, nil, syscall.MSG_NOSIGNAL) == nil {
			answer, _ = readByte(fd)
		}
		if answer == Accepts {
			return fd, true
		}
		syscall.Close(fd)
		if answer != IsBusy {
			return 0, false
		}
	}
}

// delegateCommand has an attendant run the command, and exits with its exit code. It returns only if no attendant
// accepts the command.
func delegateCommand(args []string) {
	fd, ok := findAttendant(args)
	if !ok {
		return
	}
	for _, sig := range []syscall.Signal{syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM} {
		restoreDefaultSignalAction(sig) // the Go runtime would print its stacks or ignore the signal
	}
	caught := stopCommandOnSignal(fd)
	code, ok := readByte(fd)
	if len(caught) > 0 {
		exitBySignal(<-caught)
	}
	if !ok {
		const lost = "filch: exec: the helper process that was running the command was killed\n"
		syscall.Write(2, []byte(lost))
		code = 125
	}
	syscall.Exit(int(code))
}

// stopCommandOnSignal makes the attendant stop the command when this process is interrupted or terminated. This process lives
// on until the attendant has copied back the command's files and closed the connection, or until a second signal
// arrives. The first signal is sent to the returned channel.
//
// Under make, a signal ends this process at once, because the files of an interrupted command are not copied back in
// that case.
func stopCommandOnSignal(fd int) <-chan syscall.Signal {
	if level, _ := syscall.Getenv("MAKELEVEL"); level != "" {
		return nil
	}
	signals, caught := make(chan os.Signal, 1), make(chan syscall.Signal, 1)
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGTERM} {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
	go func() { // runs until the process exits
		caught <- (<-signals).(syscall.Signal)
		signal.Stop(signals)
		_ = syscall.Shutdown(fd, syscall.SHUT_WR)
	}()
	return caught
}

// exitBySignal ends this process by a signal, so that a calling shell sees the interruption.
func exitBySignal(sig syscall.Signal) {
	restoreDefaultSignalAction(sig)
	_ = syscall.Tgkill(syscall.Getpid(), syscall.Gettid(), sig)
	syscall.Exit(128 + int(sig))
}

// restoreDefaultSignalAction gives a signal its default action, in place of the Go runtime's handler.
func restoreDefaultSignalAction(sig syscall.Signal) {
	var defaults [8]uint64 // a struct sigaction
	syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(sig), uintptr(unsafe.Pointer(&defaults)), 0, 8, 0, 0)
}

// readByte reads one byte.
func readByte(fd int) (byte, bool) {
	var b [1]byte
	for {
		n, err := syscall.Read(fd, b[:])
		if err != syscall.EINTR {
			return b[0], err == nil && n == 1
		}
	}
}

// connect returns a connection to an attendant that belongs to this user, and starts an attendant if there is none.
func connect(at *syscall.SockaddrUnix) (int, bool) {
	for range 20 {
		fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_SEQPACKET|syscall.SOCK_CLOEXEC, 0)
		if err != nil {
			return 0, false
		}
		if err = syscall.Connect(fd, at); err == nil {
			peer, err := syscall.GetsockoptUcred(fd, syscall.SOL_SOCKET, syscall.SO_PEERCRED)
			if err == nil && int(peer.Uid) == syscall.Geteuid() {
				return fd, true
			}
		}
		syscall.Close(fd)
		if err != syscall.ECONNREFUSED || !startAttendant(at) {
			return 0, false
		}
	}
	return 0, false
}

// startAttendant starts an attendant, unless another process is already doing so. It returns false if that fails.
func startAttendant(at *syscall.SockaddrUnix) bool {
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_SEQPACKET|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(fd)
	if err := syscall.Bind(fd, at); err == syscall.EADDRINUSE {
		moment := syscall.NsecToTimespec(1e6)
		syscall.Nanosleep(&moment, nil) // another process has bound the address and is about to listen
		return true
	} else if err != nil || syscall.Listen(fd, syscall.SOMAXCONN) != nil {
		return false
	}
	null, err := syscall.Open("/dev/null", syscall.O_RDWR|syscall.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(null)
	_, err = syscall.ForkExec("/proc/self/exe", []string{"filch", Name}, &syscall.ProcAttr{
		Env: syscall.Environ(), Files: []uintptr{uintptr(fd), uintptr(null), uintptr(null)}, Sys: &syscall.SysProcAttr{Setpgid: true},
	})
	return err == nil
}
