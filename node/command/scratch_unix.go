//go:build unix

package command

import (
	"os"

	"golang.org/x/sys/unix"
)

// lockScratch locks a directory without blocking. The lock is shared for a directory that is in use, and exclusive
// (alone) for its removal. The directory must belong to this user, unless this user is root.
func lockScratch(dir string, alone bool) (unlock func(), err error) {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	if err = unix.Fstat(fd, &st); err == nil && int(st.Uid) != os.Geteuid() && os.Geteuid() != 0 {
		err = unix.EPERM
	}
	how := unix.LOCK_SH
	if alone {
		how = unix.LOCK_EX
	}
	if err == nil {
		err = unix.Flock(fd, how|unix.LOCK_NB)
	}
	if err != nil {
		unix.Close(fd)
		return nil, err
	}
	return func() { unix.Close(fd) }, nil
}

// isOwnDir reports whether path is a directory of this user, and not a symbolic link to one.
func isOwnDir(path string) bool {
	var st unix.Stat_t
	return unix.Lstat(path, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR && int(st.Uid) == os.Geteuid()
}
