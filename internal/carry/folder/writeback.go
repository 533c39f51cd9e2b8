package folder

import (
	"io"

	"github.com/filchsched/filch/internal/carry/wire"
)

// writebackBytes is how much of a result file is written before the kernel is told to start flushing it. The final sync
// then has little left to wait for.
const writebackBytes = 8 << 20

// A resultWriter writes a new result file, and flushes it to the disk meanwhile.
type resultWriter struct {
	file           wire.SparseFile
	unflushedBytes int
}

func (w *resultWriter) Write(b []byte) (int, error) {
	n, err := w.file.Write(b)
	w.unflushedBytes += n
	if w.unflushedBytes >= writebackBytes {
		startWriteback(w.file.File)
		w.unflushedBytes = 0
	}
	return n, err
}

// Skip leaves a hole; see wire.WriteZeros.
func (w *resultWriter) Skip(n int64) error { return w.file.Skip(n) }

// ReadFrom implements io.ReaderFrom.
func (w *resultWriter) ReadFrom(r io.Reader) (int64, error) { return copyInBulk(w, r) }
