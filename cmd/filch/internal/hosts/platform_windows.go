package hosts

import "syscall"

// detachedProcAttr returns nil, because a process on Windows needs no attributes to outlive its terminal.
func detachedProcAttr() *syscall.SysProcAttr { return nil }
