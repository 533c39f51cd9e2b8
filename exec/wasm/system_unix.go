//go:build unix

package wasm

import (
	"io/fs"
	"os"
	"syscall"
	"unsafe"

	"github.com/tetratelabs/wazero/experimental"
	"golang.org/x/sys/unix"
)

// isOwn reports whether this user, and no other, can write to a folder.
func isOwn(dir string, is fs.FileInfo) bool {
	st, ok := is.Sys().(*syscall.Stat_t)
	return ok && int(st.Uid) == os.Geteuid() && is.Mode().Perm()&0o022 == 0 && unix.Access(dir, unix.W_OK) == nil
}

// keptMemory is how many bytes of a program's memory stay with a resident for the next instance. To clear them takes a tenth of the time of their page faults.
const keptMemory = 8 << 20

// A mapping is the memory of a program: addresses for all that it may ever have, of which the kernel backs what was written to. So it grows without
// being copied. The instances of a program use it one after the other. The zero value is ready.
type mapping struct {
	all  []byte
	size int // how much the last instance had
}

// Allocate implements experimental.MemoryAllocator.
func (m *mapping) Allocate(_, most uint64) experimental.LinearMemory {
	if most == 0 || uint64(int(most)) != most {
		return &heap{}
	}
	if m.all == nil {
		var err error
		if m.all, err = unix.Mmap(-1, 0, int(most), readWrite, anonymous); err != nil { // few addresses, as under ulimit -v
			return &heap{}
		}
	}
	clear(m.all[:m.size])
	m.size = 0
	return m
}

const (
	readWrite = unix.PROT_READ | unix.PROT_WRITE
	anonymous = unix.MAP_PRIVATE | unix.MAP_ANON | noReserve
)

// Reallocate implements experimental.LinearMemory.
func (m *mapping) Reallocate(size uint64) []byte {
	m.size = max(m.size, int(size))
	return m.all[:size:size]
}

// Free implements experimental.LinearMemory. It replaces what is beyond keptMemory by new pages.
func (m *mapping) Free() {
	if m.size <= keptMemory {
		return
	}
	if _, err := unix.MmapPtr(-1, 0, unsafe.Pointer(&m.all[keptMemory]), uintptr(m.size-keptMemory), readWrite, anonymous|unix.MAP_FIXED); err != nil {
		_ = unix.Munmap(m.all)
		*m = mapping{}
		return
	}
	m.size = keptMemory
}
