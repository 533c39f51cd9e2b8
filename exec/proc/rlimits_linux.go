package proc

import (
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// kernelResources has the kernel's number for each Resource.
var kernelResources = [NumResources]int{
	StackSize: unix.RLIMIT_STACK, OpenFiles: unix.RLIMIT_NOFILE, CPUTime: unix.RLIMIT_CPU, FileSize: unix.RLIMIT_FSIZE,
	DataSize: unix.RLIMIT_DATA, AddressSpace: unix.RLIMIT_AS, CoreSize: unix.RLIMIT_CORE,
}

// inheritedRlimits returns the limits with which this process was started, indexed by Resource.
var inheritedRlimits = sync.OnceValue(func() (all []rlimitSetting) {
	for r, number := range kernelResources {
		var l unix.Rlimit
		if unix.Getrlimit(number, &l) != nil {
			return nil
		}
		if Resource(r) == OpenFiles {
			l = originalOpenFileLimit(l)
		}
		all = append(all, rlimitSetting{Resource(r), l.Cur, l.Max})
	}
	return all
})

// originalOpenFileLimit returns the limit on open files from before the Go runtime raised it to its current value. Only
// an exec, even a failed one, reveals it. The limit is raised again with a raw system call, because after Setrlimit the
// runtime would no longer restore the original for child processes.
func originalOpenFileLimit(current unix.Rlimit) unix.Rlimit {
	original := current
	if current.Cur == current.Max { // the runtime raises the limit to one below the hard limit
		return original
	}
	syscall.ForkLock.Lock()
	defer syscall.ForkLock.Unlock()
	_ = syscall.Exec("", nil, nil)
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &original)
	unix.RawSyscall6(unix.SYS_PRLIMIT64, 0, unix.RLIMIT_NOFILE, uintptr(unsafe.Pointer(&current)), 0, 0, 0)
	return original
}

// A childRlimit is a limit in the form that a forked child passes to prlimit(2).
type childRlimit struct {
	resource uintptr
	limit    unix.Rlimit
}

func childRlimits(settings []rlimitSetting) (all []childRlimit) {
	for _, s := range settings {
		all = append(all, childRlimit{uintptr(kernelResources[s.resource]), unix.Rlimit{Cur: s.soft, Max: s.hard}})
	}
	return all
}
