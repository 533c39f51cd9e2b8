//go:build !unix

package replace

import "io/fs"

// Links returns 1, because the number of names is unknown on this system.
func Links(fs.FileInfo) int { return 1 }
