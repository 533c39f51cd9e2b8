//go:build unix

package hosts

import "syscall"

// detached has a process go on without this one's terminal.
func detached() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
