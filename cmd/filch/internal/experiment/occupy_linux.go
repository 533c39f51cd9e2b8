package experiment

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// occupyCore stands in for a computation. It uses no CPU, but the Go runtime regards its goroutine as running. With
// time.Sleep, the engine would notice a blocked task and add workers, so that a node of one core ran hundreds of calls
// at once.
func occupyCore(duration time.Duration) {
	for end := time.Now().Add(duration); time.Now().Before(end); { // the runtime's signals end a sleep early
		left := unix.NsecToTimespec(int64(max(0, time.Until(end))))
		unix.RawSyscall(unix.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&left)), 0, 0)
	}
}
