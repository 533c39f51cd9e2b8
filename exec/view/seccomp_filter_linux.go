package view

import (
	"encoding/binary"
	"runtime"
	"sync"

	"golang.org/x/sys/unix"
)

// A pathSyscall describes a system call that opens or renames a file.
type pathSyscall struct {
	arch                        uint32
	number                      int32
	dirfdArg, pathArg, flagsArg int // positions of these arguments, or noArg; a rename has no flagsArg
}

// noArg stands for an argument that a pathSyscall does not take.
const noArg = -1

// pathSyscalls lists the system calls that open or rename files on this architecture. A file that is opened in another
// way (openat2, io_uring) counts as changed, even if the command only appends to it.
var pathSyscalls = map[string][]pathSyscall{
	"amd64": {
		{unix.AUDIT_ARCH_X86_64, 257, 0, 1, 2}, {unix.AUDIT_ARCH_X86_64, 2, noArg, 0, 1},
		{unix.AUDIT_ARCH_X86_64, 82, noArg, 0, noArg}, {unix.AUDIT_ARCH_X86_64, 264, 0, 1, noArg}, {unix.AUDIT_ARCH_X86_64, 316, 0, 1, noArg},
		{unix.AUDIT_ARCH_I386, 295, 0, 1, 2}, {unix.AUDIT_ARCH_I386, 5, noArg, 0, 1},
		{unix.AUDIT_ARCH_I386, 38, noArg, 0, noArg}, {unix.AUDIT_ARCH_I386, 302, 0, 1, noArg}, {unix.AUDIT_ARCH_I386, 353, 0, 1, noArg},
	},
	"arm64": {{unix.AUDIT_ARCH_AARCH64, 56, 0, 1, 2}, {unix.AUDIT_ARCH_AARCH64, 38, 0, 1, noArg}, {unix.AUDIT_ARCH_AARCH64, 276, 0, 1, noArg}},
}[runtime.GOARCH]

// pathSyscallOf returns the system call that a notification is about, or nil if it neither opens nor renames a file.
func pathSyscallOf(n *seccompNotification) *pathSyscall {
	for i := range pathSyscalls {
		if c := &pathSyscalls[i]; c.arch == n.arch && c.number == n.number {
			return c
		}
	}
	return nil
}

// These functions return the seccomp filters for commands, as BPF programs in the kernel's memory layout. All of them
// report file locks. A reported system call can fail with EINTR if the command handles signals, so each command gets
// the filter that reports the fewest calls.
var (
	baseFilter   = sync.OnceValue(func() []byte { return filterProgram(false, false) })
	appendFilter = sync.OnceValue(func() []byte { return filterProgram(true, false) }) // adds opens with O_APPEND
	renameFilter = sync.OnceValue(func() []byte { return filterProgram(false, true) }) // adds renames
)

// filterProgram assembles a seccomp filter that reports locks and, if asked, opens with O_APPEND and renames.
func filterProgram(appends, renames bool) (b []byte) {
	const (
		load     = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		ifEqual  = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		ifAny    = unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K
		end      = unix.BPF_RET | unix.BPF_K
		atNumber = 0 // offsets in struct seccomp_data
		atArch   = 4
		atArgs   = 16 // each argument has 8 bytes, the low half first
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
