package hosts

import "syscall"

// detached returns nil, because a process on Windows needs no attributes to outlive its terminal.
func detached() *syscall.SysProcAttr { return nil }
