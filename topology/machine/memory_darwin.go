package machine

import "golang.org/x/sys/unix"

// memoryFromSysctl returns the machine's memory in bytes, or 0 if it is unknown.
func memoryFromSysctl() int64 {
	bytes, err := unix.SysctlUint64("hw.memsize")
	if err != nil {
		return 0
	}
	return int64(bytes)
}
