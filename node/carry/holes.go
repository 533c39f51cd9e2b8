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

// This file has files with holes, such as images of disks, keep them. Holes of results neither travel nor take room at home. Of files that a command reads, whole pieces
// of zeros are holes in its sandbox.

// modeSparse is a mode of results on their way: the contents come as sparseEncoder writes them. Only a home that has asked for it gets that (wantsSparse).
const modeSparse = fs.ModeTemporary

// A skipper is a writer that can leave a hole in place of zeros.
type holeWriter interface{ Skip(n int64) error }

var zeros [64 << 10]byte

// writeZeros writes n zeros, or a hole where w can have one.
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

// minHoleSize is the size of the smallest hole.
const minHoleSize = 4 << 10

// writeSkippingZeros writes b to w, and skips blocks of zeros.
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

// copyPieces writes so many bytes of a file to w, but for its holes, and hands over each piece that it has read.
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

// copyUnchanged copies a file that is still as e says, and returns how many bytes that were.
func (f *Folder) copyUnchanged(w sparseFile, e *view.Entry) (int64, error) {
	from, err := f.openUnchanged(e)
	if err != nil {
		return 0, err
	}
	defer from.Close()
	return copySparse(w, from, e.Size)
}

// copySparse copies a file of so many bytes with its holes.
func copySparse(w sparseFile, from *os.File, size int64) (int64, error) {
	if store.HasHoles(from) {
		return size, copyPieces(w, from, 0, size, func([]byte) {})
	}
	return io.Copy(w.File, from) // the kernel may share the blocks
}

// A sparse file is new, and has holes where it was skipped.
type sparseFile struct{ *os.File }

// Skip implements skipper.
func (s sparseFile) Skip(n int64) error {
	_, err := s.Seek(n, io.SeekCurrent)
	return err
}

// contents reads those of a result; the caller has read what is before them.
func (c *fileChange) contents(r *bufio.Reader) io.Reader {
	switch {
	case !c.hasContents():
		return io.LimitReader(r, 0)
	case c.isSparse:
		return &sparseDecoder{r: r, remaining: c.Size}
	}
	return io.LimitReader(r, c.Size)
}

// A sparseEncoder writes contents without their holes: how many zeros come, how many bytes follow, and these, again and again.
type sparseEncoder struct {
	io.Writer
	pendingHole int64 // not written yet
}

// Skip implements skipper.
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

// flush writes the hole at the end, if there is one.
func (p *sparseEncoder) flush() (err error) {
	if p.pendingHole > 0 {
		_, err = p.Write(nil)
	}
	return err
}

// A sparseDecoder reads the contents that a sparseEncoder has written, holes as zeros. io.Copy skips them.
type sparseDecoder struct {
	r          *bufio.Reader
	remaining  int64 // of the file
	hole, data int64 // of the present part
}

// nextSegment has a part begin, if the last one is over; io.EOF: there is none.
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
