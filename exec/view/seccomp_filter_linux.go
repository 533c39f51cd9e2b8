//go:build amd64 || arm64

package view

import (
	"encoding/binary"
	"runtime"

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

// seccompFilterProgram returns a seccomp filter for a command, as a BPF program in the kernel's memory layout. It reports file
// locks, the calls that attributeFilter selects for ids and, if asked, opens with O_APPEND and renames. A reported
// system call can fail with EINTR if the command handles signals, so a filter should report as few calls as possible.
func seccompFilterProgram(ids *mappedIDs, appends, renames bool) (b []byte) {
	program := append(lockFilter(), attributeFilter(ids)...)
	for _, c := range pathSyscalls {
		if c.flagsArg == noArg && !renames || c.flagsArg != noArg && !appends {
			continue
		}
		tests := []unix.SockFilter{bpfNotify}
		if c.flagsArg != noArg {
			tests = []unix.SockFilter{bpfLoadArg(c.flagsArg), {Code: bpfIfAnyBitSet, K: unix.O_APPEND, Jf: 1}, bpfNotify}
		}
		program = append(program, bpfIfSyscall(c.arch, c.number, tests)...)
	}
	for _, f := range append(program, unix.SockFilter{Code: bpfReturn, K: unix.SECCOMP_RET_ALLOW}) {
		b = binary.NativeEndian.AppendUint16(b, f.Code)
		b = binary.NativeEndian.AppendUint32(append(b, f.Jt, f.Jf), f.K)
	}
	return b
}

// These are the BPF operations of the filters.
const (
	bpfLoad        = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
	bpfIfEqual     = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	bpfIfAnyBitSet = unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K
	bpfReturn      = unix.BPF_RET | unix.BPF_K
)

// bpfNotify is the instruction that reports a system call.
var bpfNotify = unix.SockFilter{Code: bpfReturn, K: unix.SECCOMP_RET_USER_NOTIF}

// bpfLoadArg returns the instruction that loads the low half of a system call's argument.
func bpfLoadArg(arg int) unix.SockFilter {
	const atArgs = 16 // the offset in struct seccomp_data; each argument has 8 bytes, the low half first
	return unix.SockFilter{Code: bpfLoad, K: atArgs + 8*uint32(arg)}
}

// bpfIfSyscall returns instructions that run body for one system call, and skip it for all others.
func bpfIfSyscall(arch uint32, number int32, body []unix.SockFilter) []unix.SockFilter {
	const atNumber, atArch = 0, 4 // offsets in struct seccomp_data
	return append([]unix.SockFilter{
		{Code: bpfLoad, K: atNumber},
		{Code: bpfIfEqual, K: uint32(number), Jf: uint8(2 + len(body))},
		{Code: bpfLoad, K: atArch},
		{Code: bpfIfEqual, K: arch, Jf: uint8(len(body))},
	}, body...)
}
