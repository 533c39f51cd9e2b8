package machine

import (
	"os"

	"golang.org/x/sys/unix"
)

// TryLock locks f until it is closed, or returns ErrLocked. On macOS, flock(2) conflicts with record locks too.
func TryLock(f *os.File, record, exclusive bool) error {
	how := unix.LOCK_SH
	if exclusive {
		how = unix.LOCK_EX
	}
	err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB)
	if err == unix.EWOULDBLOCK {
		return ErrLocked
	}
	return err
}

// Unlock releases the lock of TryLock.
func Unlock(f *os.File) { _ = unix.Flock(int(f.Fd()), unix.LOCK_UN) }
