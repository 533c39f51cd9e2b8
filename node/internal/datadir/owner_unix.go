//go:build unix

package datadir

import (
	"io/fs"
	"os"
	"syscall"
)

// fileOwner returns the owner of a file. trusted is true if that is this process's user, or root, which can change any
// file anyway.
func fileOwner(info fs.FileInfo) (uid uint32, trusted bool) {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, true
	}
	return s.Uid, s.Uid == 0 || int(s.Uid) == os.Geteuid()
}
