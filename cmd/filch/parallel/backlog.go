package parallel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
)

// A backlog holds the output of commands that ended before their turn. In the worst case that is all output:
// the first command hangs and ten million others end. So it uses one byte of memory per row, and holds only as
// much output in memory as the limits below allow; the rest goes to disk, rendered, in the order of its
// arrival. An index file has the position of each row's output; it is as sparse as the rows are and is read
// once, in order, so it stays in the page cache while there is room.
//
// Rejected: a map or heap of all held output (100 bytes and more per row), and a limit on the held output that
// stops new commands (then one slow command would stop all others, which users of a parallel run want to
// avoid).
//
// The owner's lock guards it.
type backlog struct {
	dir    string
	base   uint64 // the row of states[0]; rows before it are released
	states []rowState
	held   map[uint64]Output
	weight int64      // of held, bytes
	data   *blockFile // records: length of stdout, length of stderr, both
	index  *blockFile // 8 bytes per row at row*8: offset of its record in data
	end    int64      // of data
	onDisk int        // records in data that are not released
}

type rowState byte

const (
	running rowState = iota // not ended, as far as known
	silent                  // ended and printed nothing
	inHand                  // in held
	onDisk                  // on disk, in data
)

const (
	// maxHeld bounds the outputs held in memory in number, because each may have files open.
	maxHeld = 256
	// maxHeldBytes bounds them in size.
	maxHeldBytes = 16 << 20
	// maxStreamWeight is the most that one held output counts: a longer one is already in a file, not in memory.
	maxStreamWeight = 1 << 20
	// recordHeader is the length of the two lengths before a record in data.
	recordHeader = 16
)

func newBacklog(dir string) backlog {
	return backlog{dir: dir, base: 1, held: map[uint64]Output{}}
}

// add stores o, which has output to print, until its turn.
func (b *backlog) add(o Output, s *Sequencer) error {
	weight := o.weight()
	if len(b.held) < maxHeld && b.weight+weight <= maxHeldBytes {
		b.held[o.Seq] = o
		b.weight += weight
		b.mark(o.Seq, inHand)
		return nil
	}
	defer o.close()
	if err := b.spill(o, s); err != nil {
		return fmt.Errorf("cannot buffer the output of task %d in %s: %w (set TMPDIR to another directory, or omit --keep-order)", o.Seq, b.place(), err)
	}
	b.mark(o.Seq, onDisk)
	return nil
}

// release writes the output of row seq if the row has ended, through s.
func (b *backlog) release(seq uint64, s *Sequencer) (found bool, err error) {
	state := b.take(seq)
	switch state {
	case running:
		return false, nil
	case inHand:
		o := b.held[seq]
		delete(b.held, seq)
		b.weight -= o.weight()
		err = s.write(o)
	case onDisk:
		err = b.unspill(seq, s)
	}
	return true, err
}

// mark records the state of row seq.
func (b *backlog) mark(seq uint64, state rowState) {
	for i := seq - b.base; uint64(len(b.states)) <= i; {
		b.states = append(b.states, running)
	}
	b.states[seq-b.base] = state
}

// take returns the state of row seq, the lowest not yet released, and removes it unless the row is still running.
func (b *backlog) take(seq uint64) rowState {
	done := seq - b.base
	if done >= uint64(len(b.states)) {
		b.base, b.states = seq, b.states[:0]
		return running
	}
	// Remove released rows when they are half of all: constant work per row.
	if done > uint64(len(b.states))/2 {
		b.states = b.states[:copy(b.states, b.states[done:])]
		b.base = seq
	}
	return b.states[seq-b.base]
}

// last returns the highest row with a known state.
func (b *backlog) last() uint64 { return b.base + uint64(len(b.states)) - 1 }

// spill appends o to data and its position to index.
func (b *backlog) spill(o Output, s *Sequencer) error {
	if err := b.open(); err != nil {
		return err
	}
	start := b.end
	w := &appender{f: b.data, at: start + recordHeader}
	if err := s.render(w, o.Stdout, "", &o); err != nil {
		return err
	}
	mid := w.at
	if err := s.render(w, o.Stderr, o.Note, &o); err != nil {
		return err
	}
	var header [recordHeader]byte
	binary.NativeEndian.PutUint64(header[:8], uint64(mid-start-recordHeader))
	binary.NativeEndian.PutUint64(header[8:], uint64(w.at-mid))
	if err := w.finish(start, header[:]); err != nil {
		return err
	}
	var place [8]byte
	binary.NativeEndian.PutUint64(place[:], uint64(start))
	if _, err := b.index.WriteAt(place[:], int64(o.Seq)*8); err != nil {
		return err
	}
	b.end = w.at
	b.onDisk++
	return nil
}

// unspill writes the output that spill stored.
func (b *backlog) unspill(seq uint64, s *Sequencer) error {
	var place [8]byte
	var header [recordHeader]byte
	if _, err := b.index.ReadAt(place[:], int64(seq)*8); err != nil {
		return fmt.Errorf("cannot read back the output of task %d: %w", seq, err)
	}
	start := int64(binary.NativeEndian.Uint64(place[:]))
	if _, err := b.data.ReadAt(header[:], start); err != nil {
		return fmt.Errorf("cannot read back the output of task %d: %w", seq, err)
	}
	out := int64(binary.NativeEndian.Uint64(header[:8]))
	errs := int64(binary.NativeEndian.Uint64(header[8:]))
	body := start + recordHeader
	if err := s.copyOut(io.NewSectionReader(b.data, body, out), io.NewSectionReader(b.data, body+out, errs)); err != nil {
		return err
	}
	if b.onDisk--; b.onDisk == 0 {
		return b.rewind()
	}
	return nil
}

// rewind truncates the files when no row needs them.
func (b *backlog) rewind() error {
	b.end = 0
	return errors.Join(b.data.Truncate(0), b.index.Truncate(0))
}

// open creates the two files, and removes their names at once.
func (b *backlog) open() (err error) {
	if b.data != nil {
		return nil
	}
	if b.data, err = nameless(b.dir); err != nil {
		return err
	}
	if b.index, err = nameless(b.dir); err != nil {
		b.data.Close()
		b.data = nil
	}
	return err
}

func nameless(dir string) (*blockFile, error) {
	f, err := namelessFile(dir)
	if err != nil {
		return nil, err
	}
	return &blockFile{File: f}, nil
}

// namelessFile makes a file that is gone when it is closed.
func namelessFile(dir string) (*os.File, error) {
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

func (b *backlog) place() string {
	if b.dir == "" {
		return os.TempDir()
	}
	return b.dir
}

// close releases all files and outputs.
func (b *backlog) close() error {
	for _, o := range b.held {
		o.close()
	}
	clear(b.held)
	if b.data == nil {
		return nil
	}
	return errors.Join(b.data.Close(), b.index.Close())
}

// weight estimates the memory that o holds.
func (o *Output) weight() int64 {
	n := int64(len(o.Tag) + len(o.Note))
	return n + min(length(o.Stdout), maxStreamWeight) + min(length(o.Stderr), maxStreamWeight)
}

// An appender writes to a position in a file. It collects small writes, so that a short output costs one system call.
type appender struct {
	f   *blockFile
	at  int64 // end of the written and collected data
	buf []byte
}

const appenderBuffer = 4 << 10

func (a *appender) Write(p []byte) (int, error) {
	a.buf = append(a.buf, p...)
	a.at += int64(len(p))
	if len(a.buf) < appenderBuffer {
		return len(p), nil
	}
	return len(p), a.flush()
}

func (a *appender) flush() error {
	_, err := a.f.WriteAt(a.buf, a.at-int64(len(a.buf)))
	a.buf = a.buf[:0]
	return err
}

// finish writes the collected data, and the header at start.
func (a *appender) finish(start int64, header []byte) error {
	if a.at-int64(len(a.buf)) == start+int64(len(header)) { // all of it is still in buf
		_, err := a.f.WriteAt(append(header, a.buf...), start)
		return err
	}
	if err := a.flush(); err != nil {
		return err
	}
	_, err := a.f.WriteAt(header, start)
	return err
}

// A blockFile keeps one block of a file in memory. Rows end almost in their order, so that short outputs are
// written and read some hundred at a time.
type blockFile struct {
	*os.File
	base  int64  // of block in the file, a multiple of blockSize
	block []byte // nil before the first use
	dirty bool   // block is newer than the file
}

// blockSize is small enough for a change of blocks to cost no more than the system calls of one output.
const blockSize = 8 << 10

// use loads the block of an offset into memory, and returns the offset within it.
func (b *blockFile) use(off int64) (in int, err error) {
	base := off &^ (blockSize - 1)
	if in = int(off - base); b.block != nil && b.base == base {
		return in, nil
	}
	if b.dirty {
		if _, err := b.File.WriteAt(b.block, b.base); err != nil {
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
	b.base, b.block = base, b.block[:n]
	return in, nil
}

// WriteAt implements io.WriterAt.
func (b *blockFile) WriteAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		in, err := b.use(off + int64(n))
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
func (b *blockFile) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		in, err := b.use(off + int64(n))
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

// Truncate implements os.File's for size 0.
func (b *blockFile) Truncate(size int64) error {
	b.block, b.dirty = nil, false
	return b.File.Truncate(size)
}
