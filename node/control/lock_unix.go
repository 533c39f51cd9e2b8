//go:build unix

package control

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// ErrLocked is returned when another process holds the lock.
var ErrLocked = errors.New("the file is locked by another process")

// TryLock takes an exclusive lock on an open file, or returns ErrLocked without waiting. The lock is released when the
// file is closed or the process exits.
func TryLock(f *os.File) error {
	err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return ErrLocked
	}
	return err
}

// Unlock releases the lock. Closing the file is not always enough, because a forked child also has it open until it
// calls exec.
func Unlock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_UN) }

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
