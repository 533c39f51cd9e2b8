//go:build amd64 || arm64

package view

import (
	"context"
	"encoding/binary"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// This file detects the file locks that a command takes. The kernel grants them within the command's own overlay, where
// no other process competes for them, so the caller has to check them against the home node.

// A lockSyscall is flock(2), or fcntl(2) if isFcntl is set. Both take a descriptor and an operation.
type lockSyscall struct {
	arch    uint32
	number  int32
	isFcntl bool
}

var lockSyscalls = map[string][]lockSyscall{
	"amd64": {
		{unix.AUDIT_ARCH_X86_64, 73, false}, {unix.AUDIT_ARCH_X86_64, 72, true},
		{unix.AUDIT_ARCH_I386, 143, false}, {unix.AUDIT_ARCH_I386, 55, true}, {unix.AUDIT_ARCH_I386, 221, true},
	},
	"arm64": {{unix.AUDIT_ARCH_AARCH64, 32, false}, {unix.AUDIT_ARCH_AARCH64, 25, true}},
}[runtime.GOARCH]

// fcntlLockOps lists the operations of fcntl that set a lock: F_SETLK and F_SETLKW, their 64-bit forms for 32-bit
// programs, and the forms for open file descriptions.
var fcntlLockOps = []uint32{6, 7, 13, 14, unix.F_OFD_SETLK, unix.F_OFD_SETLKW}

// lockFilter returns the part of a seccomp filter that reports lockSyscalls. Other calls fall through it.
func lockFilter() (program []unix.SockFilter) {
	const (
		load        = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		ifEqual     = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		ifAny       = unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K
		atNumber    = 0 // this and the following are offsets in struct seccomp_data
		atArch      = 4
		atOperation = 24
	)
	notify := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF}
	for _, c := range lockSyscalls {
		tests := []unix.SockFilter{{Code: load, K: atOperation}}
		if c.isFcntl {
			for _, op := range fcntlLockOps {
				tests = append(tests, unix.SockFilter{Code: ifEqual, K: op, Jf: 1}, notify)
			}
		} else {
			tests = append(tests, unix.SockFilter{Code: ifAny, K: unix.LOCK_UN, Jt: 1}, notify)
		}
		program = append(program,
			unix.SockFilter{Code: load, K: atNumber},
			unix.SockFilter{Code: ifEqual, K: uint32(c.number), Jf: uint8(2 + len(tests))},
			unix.SockFilter{Code: load, K: atArch},
			unix.SockFilter{Code: ifEqual, K: c.arch, Jf: uint8(len(tests))})
		program = append(program, tests...)
	}
	return program
}

// requestedLockOf returns the lock that a thread in an intercepted system call is about to take on one of the home node's files,
// which are mounted at the path at. It returns false for any other system call.
func requestedLockOf(n *seccompNotification, at string) (l Lock, ok bool) {
	i := slices.IndexFunc(lockSyscalls, func(c lockSyscall) bool { return c.arch == n.arch && c.number == n.number })
	if i < 0 {
		return l, false
	}
	l.Record, l.Exclusive = lockSyscalls[i].isFcntl, n.args[1]&unix.LOCK_EX != 0
	if l.Record {
		kind, err := readProcessMemory(int(n.thread), n.args[2], 2) // struct flock begins with its type
		known := err == nil && len(kind) == 2
		if known && binary.NativeEndian.Uint16(kind) == unix.F_UNLCK {
			return l, false
		}
		l.Exclusive = !known || binary.NativeEndian.Uint16(kind) == unix.F_WRLCK
	}
	path, err := os.Readlink("/proc/" + strconv.Itoa(int(n.thread)) + "/fd/" + strconv.Itoa(int(int32(n.args[0]))))
	if err != nil || strings.HasSuffix(path, " (deleted)") {
		return l, false
	}
	if l.Path, ok = strings.CutPrefix(path, at); ok && l.Path == "" {
		l.Path = "/"
	}
	return l, ok && l.Path[0] == '/'
}

// checkLock aborts a command if the home node refuses it a lock. It does not ask about files that the home node did not
// have when the command started. m may be nil.
func (v *View) checkLock(ctx context.Context, m filesAtStart, one *runningCommand, l Lock) {
	if v.locker == nil {
		return
	}
	if m != nil {
		if e, err := m.Find(ctx, l.Path); err == nil && e == nil {
			return
		}
	}
	if err := v.locker.MayLock(ctx, l); err != nil {
		one.abort(l.Path, err)
	}
}
