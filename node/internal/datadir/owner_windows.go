package datadir

import "io/fs"

// fileOwner is not looked at here: Windows keeps permissions elsewhere.
func fileOwner(fs.FileInfo) (uid uint32, trusted bool) { return 0, true }
