package wasm

import (
	"io/fs"

	"github.com/tetratelabs/wazero/experimental"
)

func isPrivateDir(string, fs.FileInfo) bool { return true }

// A mappedMemory allocates a new heap for each instance on Windows.
type mappedMemory struct{}

// Allocate implements experimental.MemoryAllocator.
func (*mappedMemory) Allocate(uint64, uint64) experimental.LinearMemory { return &heapMemory{} }

func diskSize(string) uint64 { return 0 }
