package machine

import (
	"os"

	"golang.org/x/sys/unix"
)

// InUse reports whether any process has a regular file open or mapped for writing, or holds an exclusive lock on it. f
// must be open for reading. For another user's file, and on a network file system, only locks are detected.
func InUse(f *os.File) bool { return isInUse(int(f.Fd())) }

func isInUse(fd int) bool {
	if isLocked(fd, unix.F_RDLCK) || unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB) == unix.EWOULDBLOCK {
		return true
	}
	_ = unix.Flock(fd, unix.LOCK_UN)
	var fs unix.Statfs_t
	// NFS refuses file leases for other reasons than a writer.
	if unix.Fstatfs(fd, &fs) != nil || !localFSTypes[int64(fs.Type)] {
		return false
	}
	// The kernel refuses a read lease (see fcntl(2)) while the file has a writer. A writer that arrives during the
	// lease causes a signal to this process, so choose the harmless SIGURG.
	_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETSIG, int(unix.SIGURG))
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_RDLCK)
	if err == nil {
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK)
	}
	return err == unix.EAGAIN
}

// isInUseAt is InUse for a name in a directory.
func isInUseAt(dir int, name string) bool {
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_NOFOLLOW, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return isInUse(fd)
}

// isLocked reports whether a record lock on any part of a file conflicts with a lock of the given kind.
func isLocked(fd int, kind int16) bool {
	lock := unix.Flock_t{Type: kind}
	return unix.FcntlFlock(uintptr(fd), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// TryLock takes a lock without waiting, on behalf of a command on another node. It returns false if another process
// holds a conflicting lock. f must be open for reading, and closing it releases the lock.
//
// A record lock (fcntl) covers the whole file. An exclusive record lock requires that there is no other lock, but then
// blocks only other exclusive locks, because the file is not open for writing.
func TryLock(f *os.File, record, exclusive bool) bool {
	fd := int(f.Fd())
	if !record {
		how := unix.LOCK_SH
		if exclusive {
			how = unix.LOCK_EX
		}
		return unix.Flock(fd, how|unix.LOCK_NB) != unix.EWOULDBLOCK
	}
	if err := unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK}); err == unix.EAGAIN || err == unix.EACCES {
		return false
	}
	return !exclusive || !isLocked(fd, unix.F_WRLCK)
}
