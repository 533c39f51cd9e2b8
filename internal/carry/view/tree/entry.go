package tree

import (
	"slices"
	"strings"
)

// An Entry describes a file as the job's user sees it on the home node.
type Entry struct {
	Name         string // base name
	Mode         uint32 // type, permissions and special bits, as in stat(2)
	UID, GID     uint32
	Nlink        uint32
	Size, Blocks int64 // the file's length in bytes, and its disk space in blocks of 512 bytes
	MTime, CTime int64 // modification and change times in nanoseconds since 1970, by the home node's clock
	Ino, Dev     uint64
	Rdev         uint64 // device number, for a device file
	Link         string // target of a symbolic link
	Withheld     bool   // the contents are not shared, so a command that needs them runs on the home node
	BirthTime    int64  // when a directory was created, like MTime; 0 if that is unknown, and for other files
}

// The file types in Entry.Mode.
const (
	TypeMask   = 0o170000
	TypeFolder = 0o040000
	TypeFile   = 0o100000
	TypeLink   = 0o120000
	TypeDevice = 0o020000 // a character device
)

// Type returns the type of the file: Mode without permissions.
func (e *Entry) Type() uint32 { return e.Mode & TypeMask }

// Version returns a number that differs after any change to a file, even one that preserves its size and mtime. That
// holds for changes after its contents were read, because the home node waits for the file system's clock before it
// reads them. The number is linear in the ctime, so the difference between two clocks can be added to it. It is 0 if both inode and ctime are 0.
func Version(inode uint64, ctime int64) uint64 { return inode*0x9e3779b97f4a7c15 + uint64(ctime) }

// Find searches entries that are sorted by name. It returns the index at which name is or would be inserted, and
// whether it is present.
func Find(all []Entry, name string) (at int, ok bool) {
	return slices.BinarySearchFunc(all, name, func(e Entry, name string) int { return strings.Compare(e.Name, name) })
}

// MayBeAfter reports whether a file's timestamp may stand for a moment after t. Both are in nanoseconds since 1970. A
// timestamp of whole seconds may come from a file system that rounds down by up to two seconds.
func MayBeAfter(timestamp, t int64) bool {
	const second = 1_000_000_000
	return timestamp > t || timestamp%second == 0 && timestamp+2*second > t
}

// A Folder is the listing of a directory on the home node.
type Folder struct {
	Entries []Entry // the directory's entries, sorted by Name
	Own     Entry   // the directory's own entry; Ino is 0 if the home node does not report it
	Partial bool    // the directory has further names, which can be looked up but not listed
	Missing bool    // the directory does not exist

	// NoRemovalSince is a time, like Entry.CTime, since which the directory has lost no name, and no directory was moved into
	// it. It is 0 if that is unknown.
	NoRemovalSince int64
}
