package carry

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
)

// This file preserves the holes of sparse files, such as disk images. Holes in result files are not transferred and
// take no space at home. In files that a command reads, pieces that consist entirely of zeros become holes in the
// sandbox.

// modeSparse is set in the encoded mode of a change if its contents are in the format of sparseEncoder. It is sent only
// to a home that has announced wantsSparse.
const modeSparse = fs.ModeTemporary

// A holeWriter is a writer that can leave a hole instead of writing zeros.
type holeWriter interface{ Skip(n int64) error }

var zeros [64 << 10]byte

// writeZeros writes n zeros to w, or leaves a hole if w is a holeWriter.
func writeZeros(w io.Writer, n int64) error {
	if s, ok := w.(holeWriter); ok {
		return s.Skip(n)
	}
	for n > 0 {
		k, err := w.Write(zeros[:min(n, int64(len(zeros)))])
		if err != nil {
			return err
		}
		n -= int64(k)
	}
	return nil
}

// minHoleSize is the size of the smallest hole, in bytes.
const minHoleSize = 4 << 10

// writeSkippingZeros writes b to w, and turns blocks of zeros into holes.
func writeSkippingZeros(w io.Writer, b []byte) (err error) {
	for at := 0; at < len(b) && err == nil; {
		hole, end := false, at
		for end < len(b) {
			next := b[end:min(end+minHoleSize, len(b))]
			empty := bytes.Equal(next, zeros[:len(next)])
			if end > at && empty != hole {
				break
			}
			hole = empty
			end += len(next)
		}
		if hole {
			err = writeZeros(w, int64(end-at))
		} else {
			_, err = w.Write(b[at:end])
		}
		at = end
	}
	return err
}

// copyPieces copies size bytes of f, starting at offset from, to w and preserves holes. It calls take with each piece
// that it has read.
func copyPieces(w io.Writer, f *os.File, from, size int64, take func(piece []byte)) error {
	holes, buf := store.HasHoles(f), make([]byte, min(size, store.PieceSize))
	for at := int64(0); at < size; at += int64(len(buf)) {
		buf = buf[:min(size-at, store.PieceSize)]
		_, err := f.ReadAt(buf, from+at)
		switch {
		case err == io.EOF:
			err = io.ErrUnexpectedEOF
		case err == nil && holes:
			err = writeSkippingZeros(w, buf)
		case err == nil:
			_, err = w.Write(buf)
		}
		if err != nil {
			return err
		}
		take(buf)
	}
	return nil
}

// copyIfUnchanged copies the file that e describes to w, provided that it still matches e. It returns the number of bytes
// copied.
func (f *Folder) copyIfUnchanged(w sparseFile, e *view.Entry) (int64, error) {
	from, err := f.openIfUnchanged(e)
	if err != nil {
		return 0, err
	}
	defer from.Close()
	return copySparse(w, from, e.Size)
}

// copySparse copies a file of the given size and preserves its holes.
func copySparse(w sparseFile, from *os.File, size int64) (int64, error) {
	if store.HasHoles(from) {
		return size, copyPieces(w, from, 0, size, func([]byte) {})
	}
	return io.Copy(w.File, from) // the kernel may share the blocks
}

// A sparseFile is a newly created file in which Skip leaves holes.
type sparseFile struct{ *os.File }

// Skip implements holeWriter. It extends the file, which may end with the hole.
func (s sparseFile) Skip(n int64) error {
	end, err := s.Seek(n, io.SeekCurrent)
	if err != nil {
		return err
	}
	return s.Truncate(end)
}

// contents returns a reader for the file contents that follow the change in r. The caller has just read the change.
func (c *fileChange) contents(r *bufio.Reader) io.Reader {
	switch {
	case !c.hasContents():
		return io.LimitReader(r, 0)
	case c.isSparse:
		return &sparseDecoder{r: r, remaining: c.Size}
	}
	return io.LimitReader(r, c.Size)
}

// A sparseEncoder encodes file contents without their holes. The encoding is a series of segments, each of which has
// the length of a hole, the length of the data after it, and that data.
type sparseEncoder struct {
	io.Writer
	pendingHole int64 // the length of the hole that precedes the next data
}

// Skip implements holeWriter.
func (p *sparseEncoder) Skip(n int64) error {
	p.pendingHole += n
	return nil
}

func (p *sparseEncoder) Write(b []byte) (int, error) {
	head := binary.AppendUvarint(binary.AppendUvarint(nil, uint64(p.pendingHole)), uint64(len(b)))
	p.pendingHole = 0
	if _, err := p.Writer.Write(head); err != nil {
		return 0, err
	}
	return p.Writer.Write(b)
}

// flush writes the hole at the end of the file, if there is one.
func (p *sparseEncoder) flush() (err error) {
	if p.pendingHole > 0 {
		_, err = p.Write(nil)
	}
	return err
}

// A sparseDecoder decodes the output of a sparseEncoder. Read returns holes as zeros, and WriteTo skips them.
type sparseDecoder struct {
	r          *bufio.Reader
	remaining  int64 // the bytes of the file after the current segment
	hole, data int64 // the unread bytes of the current segment
}

// nextSegment reads the header of the next segment if the current one is exhausted. It returns io.EOF after the last.
func (p *sparseDecoder) nextSegment() error {
	if p.hole+p.data > 0 {
		return nil
	}
	if p.remaining == 0 {
		return io.EOF
	}
	hole, err := binary.ReadUvarint(p.r)
	data := uint64(0)
	if err == nil {
		data, err = binary.ReadUvarint(p.r)
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if left := uint64(p.remaining); err == nil && (hole > left || data > left-hole || hole+data == 0) {
		err = errProtocol
	}
	if err == nil {
		p.hole, p.data = int64(hole), int64(data)
		p.remaining -= p.hole + p.data
	}
	return err
}

func (p *sparseDecoder) Read(b []byte) (n int, err error) {
	if err := p.nextSegment(); err != nil || len(b) == 0 {
		return 0, err
	}
	if p.hole > 0 {
		n = int(min(int64(len(b)), p.hole))
		clear(b[:n])
		p.hole -= int64(n)
		return n, nil
	}
	n, err = p.r.Read(b[:min(int64(len(b)), p.data)])
	if p.data -= int64(n); err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// WriteTo implements io.WriterTo.
func (p *sparseDecoder) WriteTo(w io.Writer) (all int64, err error) {
	for {
		if err = p.nextSegment(); err == io.EOF {
			return all, nil
		}
		if err == nil && p.hole > 0 {
			err = writeZeros(w, p.hole)
		}
		if err != nil {
			return all, err
		}
		n, err := io.CopyN(w, p.r, p.data)
		if all += p.hole + n; err != nil {
			return all, err
		}
		p.hole, p.data = 0, 0
	}
}
