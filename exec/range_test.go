package exec

import (
	"context"
	"unsafe"
)

// A rangeChunk is a range of integers; task i has the argument i. Tests use it for more tasks than fit into memory.
type rangeChunk struct {
	chunk
	bag *Bag[int]
}

// submitRange adds a task for each integer from lo up to, not including, hi. It blocks as Submit does.
func submitRange(ctx context.Context, b *Bag[int], lo, hi int) error {
	h := &rangeChunk{bag: b}
	h.run, h.cores = runRangeArg, b.cores
	h.onEnd = func(*chunk, int64) {}
	return b.j.submitPiece(ctx, piece{&h.chunk, int64(lo), int64(hi)})
}

func runRangeArg(c *Ctx, h *chunk, i int64) {
	(*rangeChunk)(unsafe.Pointer(h)).bag.fn(c, int(i))
}
