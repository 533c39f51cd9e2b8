//go:build unix

package hosts

import "syscall"

// detachedProcAttr returns attributes that start a process in a new session, so that it outlives the terminal.
func detachedProcAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
