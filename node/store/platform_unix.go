//go:build unix

package store

import (
	"io/fs"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// DiskOf returns the size of the disk with a directory, and how much of it this process may still write, bytes.
func DiskOf(dir string) (total, free int64, err error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, 0, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return int64(s.Blocks) * int64(s.Bsize), int64(s.Bavail) * int64(s.Bsize), nil
}

// create makes a file. It saves the calls with which os.OpenFile finds out that nobody has to wait for a file on a disk.
func create(path string) (*os.File, error) {
	for {
		fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
		if err == nil {
			return os.NewFile(uintptr(fd), path), nil
		}
		if err != unix.EINTR {
			return nil, &os.PathError{Op: "create", Path: path, Err: err}
		}
	}
}

// rename is os.Rename for files, without a look at what has the new name.
func rename(from, to string) error {
	if err := unix.Rename(from, to); err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}

// stampOf returns what changes whenever an open file does, but for writes within the same tick of the clock.
func stampOf(f *os.File) (stamp, error) {
	var s unix.Stat_t
	return readStamp(&s, f.Name(), unix.Fstat(int(f.Fd()), &s))
}

// stampAt is stampOf for the file at a path.
func stampAt(path string) (stamp, error) {
	var s unix.Stat_t
	return readStamp(&s, path, unix.Stat(path, &s))
}

func readStamp(s *unix.Stat_t, path string, err error) (stamp, error) {
	if err != nil {
		return stamp{}, &os.PathError{Op: "stat", Path: path, Err: err}
	}
	return stamp{inode: uint64(s.Ino), size: s.Size, modified: s.Mtim.Nano(), changed: s.Ctim.Nano()}, nil
}

// usedAt returns when a file was used last.
func usedAt(path string) time.Time {
	var s unix.Stat_t
	_ = unix.Stat(path, &s) // then it may go first
	return time.Unix(s.Atim.Unix())
}

// allocated returns how many bytes a file takes.
func allocated(info fs.FileInfo) int64 {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return int64(s.Blocks) * 512
	}
	return info.Size()
}

// An Inode is what the names of one file have in common.
type Inode struct{ device, number uint64 }

// HasNames returns the inode of a file, and whether it has several names.
func HasNames(info fs.FileInfo) (Inode, bool) {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok || s.Nlink < 2 {
		return Inode{}, false
	}
	return Inode{uint64(s.Dev), s.Ino}, true
}

// A Stamp differs after any change of a file, also one that keeps its size and time. Some kernels miss a second change within one tick of their clock.
type Stamp struct {
	inode   uint64
	changed int64
}

// StampOf returns the stamp of a file; the zero value if there is none.
func StampOf(path string) Stamp {
	var s unix.Stat_t
	if unix.Lstat(path, &s) != nil {
		return Stamp{}
	}
	return Stamp{uint64(s.Ino), s.Ctim.Nano()}
}

// boot names the current start of the machine; "" where there is no name for it.
func boot() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return string(id)
}
