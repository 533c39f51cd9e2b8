package machine

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/base/fstype"
	"github.com/filchsched/filch/internal/base/openfiles"
)

// InUse reports whether any process has a regular file open or mapped for writing, or holds an exclusive lock on it. f
// must be open for reading. If the file cannot be leased, writers on other machines and those of other users are
// detected only by their locks.
func InUse(f *os.File) bool { return isInUse(int(f.Fd())) }

// HasWriter is like InUse, but ignores locks.
func HasWriter(f *os.File) bool { return hasWriter(int(f.Fd())) }

// IsOpenElsewhere reports whether another process may have a file open.
func IsOpenElsewhere(f *os.File) bool {
	return new(openfiles.Table).AccessTo(int(f.Fd())) != openfiles.Unused
}

// openFiles holds the files that other processes are using, for file systems without leases.
var openFiles openfiles.Table

func isInUse(fd int) bool {
	// Other errors mean that the file system has no locks, so no process can hold one.
	if testLock(fd, unix.F_RDLCK) == ErrLocked || unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB) == unix.EWOULDBLOCK {
		return true
	}
	_ = unix.Flock(fd, unix.LOCK_UN)
	return hasWriter(fd)
}

func hasWriter(fd int) bool {
	var fs unix.Statfs_t
	// NFS refuses file leases for other reasons than a writer.
	if unix.Fstatfs(fd, &fs) != nil || !fstype.IsLocal(fs.Type) {
		return openFiles.AccessTo(fd) == openfiles.Writing
	}
	// The kernel refuses a read lease (see fcntl(2)) while the file has a writer. A writer that arrives during the
	// lease causes a signal to this process, so choose the harmless SIGURG.
	_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETSIG, int(unix.SIGURG))
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_RDLCK)
	if err == nil {
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK)
	}
	if err != nil && err != unix.EAGAIN { // the file belongs to another user, or leases are switched off
		return openFiles.AccessTo(fd) == openfiles.Writing
	}
	return err == unix.EAGAIN
}

// isInUseAt is InUse for a name in a directory. A file that cannot be opened counts as in use.
func isInUseAt(dir int, name string) bool {
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_NOFOLLOW, 0)
	if err != nil {
		return !isGone(err)
	}
	defer unix.Close(fd)
	return isInUse(fd)
}

// testLock returns ErrLocked if a record lock on any part of a file conflicts with a lock of the given kind.
func testLock(fd int, kind int16) error {
	lock := unix.Flock_t{Type: kind}
	err := unix.FcntlFlock(uintptr(fd), unix.F_OFD_GETLK, &lock)
	if err == nil && lock.Type != unix.F_UNLCK {
		return ErrLocked
	}
	return err
}

// TryLock takes a lock without waiting, on behalf of a command on another node. It returns ErrLocked if another process
// holds a conflicting lock, and another error if it cannot tell. f must be open for reading, and closing it releases
// the lock.
//
// A record lock (fcntl) covers the whole file. An exclusive record lock requires that there is no other lock, but then
// blocks only other exclusive locks, because the file is not open for writing. The same holds for flock(2) on NFS, which
// implements it with record locks.
func TryLock(f *os.File, record, exclusive bool) error {
	fd := int(f.Fd())
	if record {
		err := asLockError(unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK}))
		if err != nil || !exclusive {
			return err
		}
		return testLock(fd, unix.F_WRLCK)
	}
	if exclusive {
		if err := flock(fd, unix.LOCK_EX|unix.LOCK_NB); err != unix.EBADF {
			return asLockError(err)
		}
		// This test comes first, because it would find the shared lock below, which has another owner.
		if err := testLock(fd, unix.F_WRLCK); err != nil {
			return err
		}
	}
	return asLockError(flock(fd, unix.LOCK_SH|unix.LOCK_NB))
}

// Unlock releases the locks of TryLock. Closing f does not suffice while a new child process has a copy of the descriptor.
func Unlock(f *os.File) {
	_ = unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_UNLCK}) // the file may have only one kind of lock
	_ = unix.Flock(int(f.Fd()), unix.LOCK_UN)
}

// flock is unix.Flock. Tests replace it to behave as NFS does.
var flock = unix.Flock

// asLockError returns ErrLocked for the errors with which the kernel refuses a lock that is held, and otherwise err.
func asLockError(err error) error {
	if err == unix.EAGAIN || err == unix.EACCES {
		return ErrLocked
	}
	return err
}
