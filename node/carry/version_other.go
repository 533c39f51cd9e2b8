//go:build !linux && !darwin

package carry

import "io/fs"

// identify returns zeros: on this system versions of a file are told apart by their size and time only.
func identify(fs.FileInfo) (inode uint64, ctime int64) { return 0, 0 }
