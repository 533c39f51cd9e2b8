//go:build unix

package hosts

import "syscall"

// detachedProcAttr has a process go on without this one's terminal.
func detachedProcAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
