package tree

import (
	"slices"
	"strings"
)

// An Entry is a path as the home's user sees it.
type Entry struct {
	Name         string // within its folder
	Mode         uint32 // type, permissions and special bits, as stat(2) has them
	UID, GID     uint32
	Nlink        uint32
	Size, Blocks int64 // bytes; blocks of 512 bytes
	MTime, CTime int64 // nanoseconds since 1970, by the home's clock
	Ino, Dev     uint64
	Rdev         uint64 // of a device: its number
	Link         string // of a symbolic link
	Withheld     bool   // the path exists, and its contents do not travel: a command that needs them runs at home
}

// Types of files, as Mode has them.
const (
	TypeMask   = 0o170000
	TypeFolder = 0o040000
	TypeFile   = 0o100000
	TypeLink   = 0o120000
	TypeDevice = 0o020000 // a character device
)

// Type returns the type of the file: Mode without permissions.
func (e *Entry) Type() uint32 { return e.Mode & TypeMask }

// Version returns a number that differs after any change to a file, even one that keeps its size and mtime. It is linear
// in the ctime, so the difference between two clocks can be added to it. It is 0 if inode and ctime are.
func Version(inode uint64, ctime int64) uint64 { return inode*0x9e3779b97f4a7c15 + uint64(ctime) }

// Find returns where a name is among entries, which are sorted by name, or where it would be.
func Find(all []Entry, name string) (at int, ok bool) {
	return slices.BinarySearchFunc(all, name, func(e Entry, name string) int { return strings.Compare(e.Name, name) })
}

// A Folder is the answer to a question about a path of the home.
type Folder struct {
	Entries []Entry // sorted by Name
	Own     Entry   // the folder itself; its Ino is 0 where the home does not tell
	Partial bool    // there are other names, which can be looked up and not listed
	Missing bool    // there is no such folder
}
