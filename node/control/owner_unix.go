//go:build unix

package control

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// restrictToOwner sets the socket's mode before it is bound, so that no other user can ever open its file. This works
// only on Linux, which creates the file with the socket's mode. Other systems rely on the umask until Listen calls
// chmod.
func restrictToOwner(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) { _ = unix.Fchmod(int(fd), 0o600) })
}

// ownerOf returns the user ID of a file's owner.
func ownerOf(info os.FileInfo) (uid int, ok bool) {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, false
	}
	return int(s.Uid), true
}
