package proc

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A search lets a watchedFork find its program, which may be visible only inside the child. Like execvp(3), it tries
// each path and runs a script without a "#!" line with the shell; it runs a WebAssembly program with this program. Like
// all data that the child uses, it is prepared before the fork.
type search struct {
	paths       []*byte
	shell, name *byte     // the shell's path and its argv[0]
	script      []uintptr // the shell's argv; element 1 is the path of the script
	own         *byte     // the path of this program; nil if it does not run WebAssembly programs
	wasm        []uintptr // its argv; element 2 is the path of the WebAssembly program
	texts       [2]*byte  // keeps the first two elements of wasm alive
	head        [512]byte // buffer for the beginning of a possible script
}

// newSearch prepares a search for a program with the arguments argv. The caller must keep argv alive as long as the
// search, which refers to it by uintptrs that the garbage collector does not see.
func newSearch(paths []string, argv []*byte, wasm bool) (*search, error) {
	s := new(search)
	var err error
	if s.shell, err = syscall.BytePtrFromString(insideShell); err != nil {
		return nil, err
	}
	for _, path := range paths {
		if path[0] == '-' || path[0] == '+' { // the shell would take it for an option
			path = "./" + path
		}
		at, err := syscall.BytePtrFromString(path)
		if err != nil {
			return nil, err
		}
		s.paths = append(s.paths, at)
	}
	if s.name, err = syscall.BytePtrFromString("sh"); err != nil {
		return nil, err
	}
	s.script = []uintptr{uintptr(unsafe.Pointer(s.name)), 0}
	for _, arg := range argv[1:] {
		s.script = append(s.script, uintptr(unsafe.Pointer(arg)))
	}
	if wasm {
		s.own, _ = syscall.BytePtrFromString(ownProgram())
		s.texts[0], _ = syscall.BytePtrFromString(WebAssemblyName)
		s.texts[1], _ = syscall.BytePtrFromString("")
		s.wasm = append([]uintptr{uintptr(unsafe.Pointer(s.texts[0])), uintptr(unsafe.Pointer(s.texts[1]))}, s.script[1:]...)
	}
	return s, nil
}

// execute tries to exec each path in turn. It returns only on failure, with the errno and either cannotLoad or 0.
//
//go:nosplit
//go:norace
//go:nocheckptr
func (s *search) execute(i *image) (errno syscall.Errno, what uint32) {
	denied := false
	for _, path := range s.paths {
		at := uintptr(unsafe.Pointer(path))
		_, _, errno = syscall.RawSyscall(unix.SYS_EXECVE, at, uintptr(unsafe.Pointer(&i.argv[0])), uintptr(unsafe.Pointer(&i.env[0])))
		switch errno {
		case unix.ENOEXEC:
			if s.isScript(at) {
				s.script[1] = at
				args, env := uintptr(unsafe.Pointer(&s.script[0])), uintptr(unsafe.Pointer(&i.env[0]))
				_, _, errno = syscall.RawSyscall(unix.SYS_EXECVE, uintptr(unsafe.Pointer(s.shell)), args, env)
			} else if s.own != nil && s.head[0] == webAssemblyMagic[0] && s.head[1] == webAssemblyMagic[1] && s.head[2] == webAssemblyMagic[2] && s.head[3] == webAssemblyMagic[3] {
				s.wasm[2] = at
				args, env := uintptr(unsafe.Pointer(&s.wasm[0])), uintptr(unsafe.Pointer(&i.env[0]))
				_, _, errno = syscall.RawSyscall(unix.SYS_EXECVE, uintptr(unsafe.Pointer(s.own)), args, env)
			}
			return errno, 0
		case unix.EACCES:
			switch folder := s.isFolder(at); {
			case !folder:
				denied = true
			case len(s.paths) == 1:
				return unix.EISDIR, 0
			}
		case unix.ENOENT:
			if _, _, none := syscall.RawSyscall6(unix.SYS_FACCESSAT, atCWD, at, unix.F_OK, 0, 0, 0); none == 0 {
				return errno, cannotLoad
			}
		case unix.ENOTDIR:
			errno = unix.ENOENT
		default:
			return errno, 0
		}
	}
	if denied {
		return unix.EACCES, 0
	}
	return errno, 0
}

// atCWD is unix.AT_FDCWD for a raw system call.
const atCWD = ^uintptr(0) - 99

//go:nosplit
//go:norace
//go:nocheckptr
func (s *search) isFolder(path uintptr) bool {
	fd, _, errno := syscall.RawSyscall6(unix.SYS_OPENAT, atCWD, path, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0, 0, 0)
	if errno == 0 {
		syscall.RawSyscall(unix.SYS_CLOSE, fd, 0, 0)
	}
	return errno == 0
}

// isScript is the version of the function isScript that runs in the child. It reads the beginning of the file into
// s.head.
//
//go:nosplit
//go:norace
//go:nocheckptr
func (s *search) isScript(path uintptr) bool {
	fd, _, errno := syscall.RawSyscall6(unix.SYS_OPENAT, atCWD, path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0, 0, 0)
	if errno != 0 {
		return false
	}
	n, _, errno := syscall.RawSyscall(unix.SYS_READ, fd, uintptr(unsafe.Pointer(&s.head)), unsafe.Sizeof(s.head))
	syscall.RawSyscall(unix.SYS_CLOSE, fd, 0, 0)
	for i := uintptr(0); errno == 0 && i < n && i < uintptr(len(s.head)) && s.head[i] != '\n'; i++ {
		if s.head[i] == 0 {
			return false
		}
	}
	return errno == 0
}
