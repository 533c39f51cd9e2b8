package sandbox

import "golang.org/x/sys/unix"

// freeInodes returns how many more files the disk that holds dir can take. limited is false if the file system reports
// no limit.
func freeInodes(dir string) (n uint64, limited bool) {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	return st.Ffree, err == nil && st.Files > 0
}
