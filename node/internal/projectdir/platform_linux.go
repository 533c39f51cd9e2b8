package projectdir

import (
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// examine returns the inode of a directory, and reports whether a file system is mounted at its path.
func examine(dir string) (node inode, isMountPoint bool, err error) {
	var own, parent unix.Stat_t
	if err := unix.Stat(dir, &own); err != nil {
		return node, false, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	node.Number = own.Ino
	isMountPoint = unix.Stat(filepath.Dir(dir), &parent) == nil && parent.Dev != own.Dev
	var disk unix.Statfs_t
	if unix.Statfs(dir, &disk) == nil {
		node.FileSystem = uint64(uint32(disk.Fsid.Val[0]))<<32 | uint64(uint32(disk.Fsid.Val[1]))
	}
	var more unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_BTIME, &more) == nil { // old kernels lack this call
		if more.Mask&unix.STATX_BTIME != 0 {
			node.Created = more.Btime.Sec*1e9 + int64(more.Btime.Nsec)
		}
		// Only this attribute reveals a bind mount within one file system.
		isMountPoint = isMountPoint || more.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
	}
	return node, isMountPoint, nil
}
