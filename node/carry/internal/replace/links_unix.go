//go:build unix

package replace

import (
	"io/fs"
	"syscall"
)

// Links returns the number of hard links to a file.
func Links(info fs.FileInfo) int {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return int(st.Nlink)
	}
	return 1
}
