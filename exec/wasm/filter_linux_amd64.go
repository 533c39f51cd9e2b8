package wasm

import "golang.org/x/sys/unix"

const auditArch, callFcntl = unix.AUDIT_ARCH_X86_64, unix.SYS_FCNTL

var callsOfSystem = []uint32{unix.SYS_MMAP, unix.SYS_LSEEK, unix.SYS_FSTAT, unix.SYS_NEWFSTATAT, unix.SYS_FTRUNCATE, unix.SYS_RENAMEAT, unix.SYS_ARCH_PRCTL}
