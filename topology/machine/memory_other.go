//go:build !darwin

package machine

// memoryFromSysctl returns 0, which means unknown. Linux has the size of its memory in files.
func memoryFromSysctl() int64 { return 0 }
