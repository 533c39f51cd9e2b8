//go:build !linux && !darwin

package carry

import "io/fs"

// inodeAndCtime returns zeros: on this system versions of a file are told apart by their size and time only.
func inodeAndCtime(fs.FileInfo) (inode uint64, ctime int64) { return 0, 0 }

// deviceOf returns 0 for all files.
func deviceOf(fs.FileInfo) uint64 { return 0 }
