package wasm

import (
	"io/fs"

	"github.com/tetratelabs/wazero/experimental"
)

func isOwn(string, fs.FileInfo) bool { return true }

// A mapping allocates a new heap for each instance on Windows.
type mapping struct{}

// Allocate implements experimental.MemoryAllocator.
func (*mapping) Allocate(uint64, uint64) experimental.LinearMemory { return &heap{} }
