//go:build !linux

package sandbox

// freeInodes reports no limit: the usual file systems of other platforms allocate inodes on demand.
func freeInodes(string) (n uint64, limited bool) { return 0, false }
