package parallel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
)

// A backlog buffers the output of commands that ended before their turn to print. In the worst case that is all output:
// the first command hangs while ten million others end. The backlog therefore uses one byte of memory per row, and
// buffers only as much output in memory as the limits below allow. The rest is rendered and written to disk in the
// order of arrival. An index file has the position of each row's output. It is as sparse as the rows are and is read
// once, in order, so it stays in the page cache while there is room.
//
// A map or heap of all buffered output was rejected, because it takes 100 bytes or more per row. So was a limit that
// stops new commands from starting, because one slow command would then stall all the others.
//
// Sequencer.mu guards the backlog.
type backlog struct {
	dir          string
	firstRow     uint64 // the row that states[0] describes; the output of earlier rows has been printed
	states       []rowState
	inMemory     map[uint64]Output
	memoryBytes  int64            // the estimated size of the outputs in inMemory
	dataFile     *blockCachedFile // one record per row: the lengths of stdout and stderr, then their contents
	indexFile    *blockCachedFile // at offset row*8, the offset of the row's record in data
	dataEnd      int64            // the offset in data for the next record
	spilledCount int              // how many records in data have not been printed yet
}

type rowState byte

const (
	rowRunning            rowState = iota // the row's command is not known to have ended
	rowEndedWithoutOutput                 // the command ended without output
	rowInMemory                           // the output is in backlog.inMemory
	rowOnDisk                             // the output is in backlog.data
)

const (
	// maxBufferedOutputs limits the number of commands that have their output buffered in memory, because each may have
	// files open.
	maxBufferedOutputs = 256
	// maxBufferedBytes limits the total size of the outputs in memory.
	maxBufferedBytes = 16 << 20
	// maxStreamMemory is the most memory that a command's stdout or stderr is assumed to use. Longer output is already
	// in a file.
	maxStreamMemory = 1 << 20
	// recordHeaderSize is the size of the two lengths that begin a record in backlog.data.
	recordHeaderSize = 16
)

func newBacklog(dir string) backlog {
	return backlog{dir: dir, firstRow: 1, inMemory: map[uint64]Output{}}
}

// add stores the non-empty output o until its turn to print.
func (b *backlog) add(o Output, s *Sequencer) error {
	weight := o.memoryBytes()
	if len(b.inMemory) < maxBufferedOutputs && b.memoryBytes+weight <= maxBufferedBytes {
		b.inMemory[o.Seq] = o
		b.memoryBytes += weight
		b.setState(o.Seq, rowInMemory)
		return nil
	}
	defer o.close()
	if err := b.spill(o, s); err != nil {
		return fmt.Errorf("cannot buffer the output of task %d in %s: %w (set TMPDIR to another directory, or omit --keep-order)", o.Seq, b.spillDir(), err)
	}
	b.setState(o.Seq, rowOnDisk)
	return nil
}

// printIfEnded writes the output of row seq through s. It returns false if the row has not ended yet.
func (b *backlog) printIfEnded(seq uint64, s *Sequencer) (found bool, err error) {
	state := b.takeState(seq)
	switch state {
	case rowRunning:
		return false, nil
	case rowInMemory:
		o := b.inMemory[seq]
		delete(b.inMemory, seq)
		b.memoryBytes -= o.memoryBytes()
		err = s.write(o)
	case rowOnDisk:
		err = b.printSpilled(seq, s)
	}
	return true, err
}

// setState records the state of row seq.
func (b *backlog) setState(seq uint64, state rowState) {
	for i := seq - b.firstRow; uint64(len(b.states)) <= i; {
		b.states = append(b.states, rowRunning)
	}
	b.states[seq-b.firstRow] = state
}

// takeState returns the state of row seq, which must be the lowest row that has not been printed, and may discard the
// states of earlier rows.
func (b *backlog) takeState(seq uint64) rowState {
	done := seq - b.firstRow
	if done >= uint64(len(b.states)) {
		b.firstRow, b.states = seq, b.states[:0]
		return rowRunning
	}
	// Discard the states of printed rows once they make up half of the slice, which costs amortised constant time per
	// row.
	if done > uint64(len(b.states))/2 {
		b.states = b.states[:copy(b.states, b.states[done:])]
		b.firstRow = seq
	}
	return b.states[seq-b.firstRow]
}

// lastRow returns the highest row with a known state.
func (b *backlog) lastRow() uint64 { return b.firstRow + uint64(len(b.states)) - 1 }

// spill moves the output o to disk: it adds tags and colours, appends it to the data file and records its position in
// the index.
func (b *backlog) spill(o Output, s *Sequencer) error {
	if err := b.openFiles(); err != nil {
		return err
	}
	start := b.dataEnd
	w := &offsetWriter{file: b.dataFile, offset: start + recordHeaderSize}
	if err := s.render(w, o.Stdout, "", &o); err != nil {
		return err
	}
	mid := w.offset
	if err := s.render(w, o.Stderr, o.Note, &o); err != nil {
		return err
	}
	var header [recordHeaderSize]byte
	binary.NativeEndian.PutUint64(header[:8], uint64(mid-start-recordHeaderSize))
	binary.NativeEndian.PutUint64(header[8:], uint64(w.offset-mid))
	if err := w.finish(start, header[:]); err != nil {
		return err
	}
	var place [8]byte
	binary.NativeEndian.PutUint64(place[:], uint64(start))
	if _, err := b.indexFile.WriteAt(place[:], int64(o.Seq)*8); err != nil {
		return err
	}
	b.dataEnd = w.offset
	b.spilledCount++
	return nil
}

// printSpilled prints the output of row seq, which spill has stored on disk.
func (b *backlog) printSpilled(seq uint64, s *Sequencer) error {
	var place [8]byte
	var header [recordHeaderSize]byte
	if _, err := b.indexFile.ReadAt(place[:], int64(seq)*8); err != nil {
		return fmt.Errorf("cannot read back the output of task %d: %w", seq, err)
	}
	start := int64(binary.NativeEndian.Uint64(place[:]))
	if _, err := b.dataFile.ReadAt(header[:], start); err != nil {
		return fmt.Errorf("cannot read back the output of task %d: %w", seq, err)
	}
	out := int64(binary.NativeEndian.Uint64(header[:8]))
	errs := int64(binary.NativeEndian.Uint64(header[8:]))
	body := start + recordHeaderSize
	if err := s.writeRendered(io.NewSectionReader(b.dataFile, body, out), io.NewSectionReader(b.dataFile, body+out, errs)); err != nil {
		return err
	}
	if b.spilledCount--; b.spilledCount == 0 {
		return b.truncateFiles()
	}
	return nil
}

// truncateFiles empties the data file and the index file. It is called when no row needs them any more.
func (b *backlog) truncateFiles() error {
	b.dataEnd = 0
	return errors.Join(b.dataFile.Truncate(0), b.indexFile.Truncate(0))
}

// openFiles creates the unlinked data and index files, unless they exist.
func (b *backlog) openFiles() (err error) {
	if b.dataFile != nil {
		return nil
	}
	if b.dataFile, err = newBlockCachedFile(b.dir); err != nil {
		return err
	}
	if b.indexFile, err = newBlockCachedFile(b.dir); err != nil {
		b.dataFile.Close()
		b.dataFile = nil
	}
	return err
}

func newBlockCachedFile(dir string) (*blockCachedFile, error) {
	f, err := createUnlinkedFile(dir)
	if err != nil {
		return nil, err
	}
	return &blockCachedFile{File: f}, nil
}

// createUnlinkedFile creates a temporary file and removes its name, so that the file vanishes when it is closed.
func createUnlinkedFile(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "filch-order-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func (b *backlog) spillDir() string {
	if b.dir == "" {
		return os.TempDir()
	}
	return b.dir
}

// close releases all files and outputs.
func (b *backlog) close() error {
	for _, o := range b.inMemory {
		o.close()
	}
	clear(b.inMemory)
	if b.dataFile == nil {
		return nil
	}
	return errors.Join(b.dataFile.Close(), b.indexFile.Close())
}

// memoryBytes estimates the memory that o uses.
func (o *Output) memoryBytes() int64 {
	n := int64(len(o.Tag) + len(o.Note))
	return n + min(streamLength(o.Stdout), maxStreamMemory) + min(streamLength(o.Stderr), maxStreamMemory)
}

// An offsetWriter writes sequentially from an offset in a file. It buffers small writes, so that a short output costs
// one system call.
type offsetWriter struct {
	file   *blockCachedFile
	offset int64 // the file offset after the last byte written, including the bytes in buf
	buf    []byte
}

const offsetWriterBufferSize = 4 << 10

func (a *offsetWriter) Write(p []byte) (int, error) {
	a.buf = append(a.buf, p...)
	a.offset += int64(len(p))
	if len(a.buf) < offsetWriterBufferSize {
		return len(p), nil
	}
	return len(p), a.flush()
}

func (a *offsetWriter) flush() error {
	_, err := a.file.WriteAt(a.buf, a.offset-int64(len(a.buf)))
	a.buf = a.buf[:0]
	return err
}

// finish writes the buffered data, and writes header at the offset start.
func (a *offsetWriter) finish(start int64, header []byte) error {
	if a.offset-int64(len(a.buf)) == start+int64(len(header)) { // the whole record is still in buf
		_, err := a.file.WriteAt(append(header, a.buf...), start)
		return err
	}
	if err := a.flush(); err != nil {
		return err
	}
	_, err := a.file.WriteAt(header, start)
	return err
}

// A blockCachedFile caches one block of a file in memory. Rows end roughly in order, so about a hundred short outputs are
// written or read with each system call.
type blockCachedFile struct {
	*os.File
	blockOffset int64  // the offset of block in the file, a multiple of blockSize
	block       []byte // the cached part of the file; nil before the first use
	dirty       bool   // block is newer than the file
}

// blockSize is how many bytes a blockCachedFile caches. It is small enough that switching blocks costs no more than the
// system calls for one uncached output.
const blockSize = 8 << 10

// loadBlock caches the block that contains the offset off, and returns the offset within that block.
func (b *blockCachedFile) loadBlock(off int64) (in int, err error) {
	base := off &^ (blockSize - 1)
	if in = int(off - base); b.block != nil && b.blockOffset == base {
		return in, nil
	}
	if b.dirty {
		if _, err := b.File.WriteAt(b.block, b.blockOffset); err != nil {
			return 0, err
		}
		b.dirty = false
	}
	if b.block == nil {
		b.block = make([]byte, blockSize)
	}
	n, err := b.File.ReadAt(b.block[:blockSize], base)
	if err != nil && err != io.EOF {
		b.block = nil
		return 0, err
	}
	b.blockOffset, b.block = base, b.block[:n]
	return in, nil
}

// WriteAt implements io.WriterAt.
func (b *blockCachedFile) WriteAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		in, err := b.loadBlock(off + int64(n))
		if err != nil {
			return n, err
		}
		more := min(len(p)-n, blockSize-in)
		if had := len(b.block); in+more > had {
			b.block = b.block[:in+more]
			clear(b.block[had:])
		}
		copy(b.block[in:], p[n:n+more])
		b.dirty = true
		n += more
	}
	return n, nil
}

// ReadAt implements io.ReaderAt.
func (b *blockCachedFile) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		in, err := b.loadBlock(off + int64(n))
		if err != nil {
			return n, err
		}
		if in >= len(b.block) {
			return n, io.EOF
		}
		n += copy(p[n:], b.block[in:])
	}
	return n, nil
}

// Truncate drops the cached block and truncates the file. It is correct only for size 0.
func (b *blockCachedFile) Truncate(size int64) error {
	b.block, b.dirty = nil, false
	return b.File.Truncate(size)
}
