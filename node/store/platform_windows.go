package store

import (
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/windows"
)

// DiskOf returns the size of the disk with a directory, and how much of it this process may still write, bytes.
func DiskOf(dir string) (total, free int64, err error) {
	var t, f uint64
	path, err := windows.UTF16PtrFromString(dir)
	if err == nil {
		err = windows.GetDiskFreeSpaceEx(path, &f, &t, nil)
	}
	return int64(t), int64(f), err
}

// create makes a file.
func create(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

func rename(from, to string) error { return os.Rename(from, to) }

// stampOf returns what changes whenever an open file does, but for writes within the same tick of the clock.
func stampOf(f *os.File) (stamp, error) {
	return readStamp(f.Stat())
}

// stampAt is stampOf for the file at a path.
func stampAt(path string) (stamp, error) { return readStamp(os.Stat(path)) }

func readStamp(st fs.FileInfo, err error) (stamp, error) {
	if err != nil {
		return stamp{}, err
	}
	return stamp{size: st.Size(), modified: st.ModTime().UnixNano()}, nil
}

// usedAt returns when a file was used last.
func usedAt(path string) time.Time {
	st, err := os.Stat(path)
	if err != nil {
		return time.Time{}
	}
	return st.ModTime()
}

// allocated returns how many bytes a file takes. Here that is not known.
func allocated(info fs.FileInfo) int64 { return info.Size() }

// An Inode is what the names of one file have in common.
type Inode struct{}

// HasNames returns the inode of a file, and whether it has several names. Here that is not known.
func HasNames(fs.FileInfo) (Inode, bool) { return Inode{}, false }

// A Stamp differs after any change of a file. Here there is none.
type Stamp struct{}

// StampOf returns the zero value.
func StampOf(string) Stamp { return Stamp{} }

// boot names the current start of the machine; "" where there is no name for it.
func boot() string { return "" }
