package attendant

import "syscall"

// InheritedFDs returns the descriptors beyond the standard streams that this process has inherited. All descriptors that
// Go opens are close-on-exec, which tells them apart.
func InheritedFDs() (fds []int) {
	dir, err := syscall.Open("/proc/self/fd", syscall.O_RDONLY|syscall.O_DIRECTORY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer syscall.Close(dir)
	var names []string
	for entries := make([]byte, 2<<10); ; {
		n, _ := syscall.ReadDirent(dir, entries)
		if n <= 0 {
			break
		}
		_, _, names = syscall.ParseDirent(entries[:n], -1, names)
	}
	for _, name := range names {
		fd := 0
		for _, digit := range name {
			fd = 10*fd + int(digit-'0')
		}
		if fd <= 2 || fd == dir || len(fds) == MaxDescriptors {
			continue
		}
		if flags, _, errno := syscall.RawSyscall(syscall.SYS_FCNTL, uintptr(fd), syscall.F_GETFD, 0); errno == 0 && flags&syscall.FD_CLOEXEC == 0 {
			fds = append(fds, fd)
		}
	}
	return fds
}
