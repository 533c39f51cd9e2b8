package datadir

import "io/fs"

// fileOwner accepts every file, because Windows uses access control lists, which filch does not check.
func fileOwner(fs.FileInfo) (uid uint32, trusted bool) { return 0, true }
