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

// isOwn reports whether this user, and no other, can write to dir.
func isOwn(dir string, is fs.FileInfo) bool {
	st, ok := is.Sys().(*syscall.Stat_t)
	return ok && int(st.Uid) == os.Geteuid() && is.Mode().Perm()&0o022 == 0 && unix.Access(dir, unix.W_OK) == nil
}

// keptMemory is how many bytes of a program's memory a resident keeps for the next instance. Clearing them takes a
// tenth of the time needed to fault in new pages.
const keptMemory = 8 << 20

// A mapping is a program's linear memory. It reserves address space for the maximum size, and the kernel backs only the
// pages that are written, so it grows without being copied. Successive instances of a program reuse it. The zero value
// is ready to use.
type mapping struct {
	all  []byte
	size int // size reached by the last instance
}

// Allocate implements experimental.MemoryAllocator.
func (m *mapping) Allocate(_, most uint64) experimental.LinearMemory {
	if most == 0 || uint64(int(most)) != most {
		return &heap{}
	}
	if m.all == nil {
		var err error
		if m.all, err = unix.Mmap(-1, 0, int(most), readWrite, anonymous); err != nil {
			// Address space is limited, as under ulimit -v.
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

// Free implements experimental.LinearMemory. It replaces the pages beyond keptMemory with fresh pages.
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
