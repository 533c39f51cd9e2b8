//go:build unix

package diskprobe

import "golang.org/x/sys/unix"

// lacksInodes reports whether the disk of dir has no free inodes. A file system without a limit reports a total of 0.
func lacksInodes(dir string) bool {
	var s unix.Statfs_t
	return unix.Statfs(dir, &s) == nil && s.Files > 0 && s.Ffree == 0
}
