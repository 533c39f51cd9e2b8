//go:build amd64 && !race && !stepper

package deque

import "syscall"

// useMembarrier reports whether the goroutine that owns a deque may omit memory fences, which thieves then force with
// membarrier(2). That is safe on amd64, which reorders no memory accesses except a store and a later load.
const useMembarrier = true

const (
	sysMembarrier = 324
	// The commands MEMBARRIER_CMD_PRIVATE_EXPEDITED and MEMBARRIER_CMD_REGISTER_PRIVATE_EXPEDITED.
	cmdPrivateExpedited = 1 << 3
	cmdRegister         = 1 << 4
)

// membarrier makes every running thread of the process execute a full fence. Calls must not overlap.
func membarrier() error {
	_, _, e := syscall.RawSyscall(sysMembarrier, cmdPrivateExpedited, 0, 0)
	if e == syscall.EPERM { // the process is not registered yet; registering may take a millisecond
		if _, _, e = syscall.Syscall(sysMembarrier, cmdRegister, 0, 0); e == 0 {
			_, _, e = syscall.RawSyscall(sysMembarrier, cmdPrivateExpedited, 0, 0)
		}
	}
	if e != 0 {
		return e
	}
	return nil
}
