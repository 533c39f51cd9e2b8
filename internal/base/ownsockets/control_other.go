//go:build !linux

package ownsockets

import "syscall"

// Control does nothing, because only Linux reports the connections of commands.
func Control(_, _ string, _ syscall.RawConn) error { return nil }
