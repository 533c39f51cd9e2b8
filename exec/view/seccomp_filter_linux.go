package view

import (
	"encoding/binary"
	"runtime"
	"sync"

	"golang.org/x/sys/unix"
)

// A call is a system call that opens or renames a file. The numbers are those of its arguments; none: there is no such argument.
type pathSyscall struct {
	arch                        uint32
	number                      int32
	dirfdArg, pathArg, flagsArg int // flags none: it renames
}

const noArg = -1

// pathSyscalls lists those of this machine. Files that are opened otherwise (openat2, io_uring) count as changed, however the command writes to them.
var pathSyscalls = map[string][]pathSyscall{
	"amd64": {
		{unix.AUDIT_ARCH_X86_64, 257, 0, 1, 2}, {unix.AUDIT_ARCH_X86_64, 2, noArg, 0, 1},
		{unix.AUDIT_ARCH_X86_64, 82, noArg, 0, noArg}, {unix.AUDIT_ARCH_X86_64, 264, 0, 1, noArg}, {unix.AUDIT_ARCH_X86_64, 316, 0, 1, noArg},
		{unix.AUDIT_ARCH_I386, 295, 0, 1, 2}, {unix.AUDIT_ARCH_I386, 5, noArg, 0, 1},
		{unix.AUDIT_ARCH_I386, 38, noArg, 0, noArg}, {unix.AUDIT_ARCH_I386, 302, 0, 1, noArg}, {unix.AUDIT_ARCH_I386, 353, 0, 1, noArg},
	},
	"arm64": {{unix.AUDIT_ARCH_AARCH64, 56, 0, 1, 2}, {unix.AUDIT_ARCH_AARCH64, 38, 0, 1, noArg}, {unix.AUDIT_ARCH_AARCH64, 276, 0, 1, noArg}},
}[runtime.GOARCH]

// pathSyscallOf returns the call that a notification is about.
func pathSyscallOf(n *seccompNotification) *pathSyscall {
	for i := range pathSyscalls {
		if c := &pathSyscalls[i]; c.arch == n.arch && c.number == n.number {
			return c
		}
	}
	return nil
}

// These are programs that the kernel runs for each system call of a command, as it has them in memory. A call that is
// notified can fail with EINTR if the command handles signals, so a command gets the one that notifies of the least.
var (
	baseFilter   = sync.OnceValue(func() []byte { return filterProgram(false, false) })
	appendFilter = sync.OnceValue(func() []byte { return filterProgram(true, false) }) // also of opens with O_APPEND
	renameFilter = sync.OnceValue(func() []byte { return filterProgram(false, true) }) // also of renames
)

func filterProgram(appends, renames bool) (b []byte) {
	const (
		load     = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		ifEqual  = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		ifAny    = unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K
		end      = unix.BPF_RET | unix.BPF_K
		atNumber = 0 // in struct seccomp_data
		atArch   = 4
		atArgs   = 16 // each has 8 bytes, the lower ones first
	)
	notify := unix.SockFilter{Code: end, K: unix.SECCOMP_RET_USER_NOTIF}
	program := lockFilter()
	for _, c := range pathSyscalls {
		if c.flagsArg == noArg && !renames || c.flagsArg != noArg && !appends {
			continue
		}
		what := []unix.SockFilter{notify}
		if c.flagsArg != noArg {
			what = []unix.SockFilter{{Code: load, K: atArgs + 8*uint32(c.flagsArg)}, {Code: ifAny, K: unix.O_APPEND, Jf: 1}, notify}
		}
		program = append(program,
			unix.SockFilter{Code: load, K: atNumber},
			unix.SockFilter{Code: ifEqual, K: uint32(c.number), Jf: uint8(2 + len(what))},
			unix.SockFilter{Code: load, K: atArch},
			unix.SockFilter{Code: ifEqual, K: c.arch, Jf: uint8(len(what))})
		program = append(program, what...)
	}
	for _, f := range append(program, unix.SockFilter{Code: end, K: unix.SECCOMP_RET_ALLOW}) {
		b = binary.NativeEndian.AppendUint16(b, f.Code)
		b = binary.NativeEndian.AppendUint32(append(b, f.Jt, f.Jf), f.K)
	}
	return b
}
