package parallel

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"
)

// DefaultBlock is the size of a block, in bytes.
const DefaultBlock = 1 << 20

// Blocks says how a stream is divided among commands, each of which reads a block on its standard input.
type Blocks struct {
	Marks          // between records
	Size    int    // bytes in a block, at most, unless a record is longer; 0 is DefaultBlock
	Records int    // in a block; 0: as many as fit
	Lines   int    // marks in a record; 0 means 1
	Remove  bool   // blocks have no marks
	Text    bool   // lines are expected: Warn tells of text in UTF-16, in which none are found
	Header  string // an expression for the start of the stream, which each block begins with; "" is none
	Jobs    int    // blocks that are read at a time
	Warn    func(string)

	Patience time.Duration // after which a block that is not full is passed on; 0: it waits
}

// ParseHeader returns the expression of --header: a number of lines, : for one, or itself.
func ParseHeader(s string) string {
	if s == ":" {
		s = "1"
	}
	if n, err := strconv.ParseUint(s, 10, 16); err == nil {
		if n == 0 {
			return ""
		}
		return fmt.Sprintf(`(?:.*\n){%d}`, n)
	}
	return s
}

// Pipe is a Feed of rows that have the blocks of a stream on their standard inputs. Next waits while enough blocks are in memory.
type Pipe struct {
	cutter            *blockCutter
	removesSeparators bool
	headerPattern     *regexp.Regexp // of the header; nil: it has been read
	header            []byte
	jobs              int
	seq               uint64
	checksEncoding    bool // the start of the stream is looked at for UTF-16

	mu          sync.Mutex // guards what follows
	hasRoom     sync.Cond  // a block was freed
	blocksInUse int        // blocks
	bytesInUse  int        // in them
	closed      bool
}

// OpenPipe returns the rows of a stream, which the caller closes.
func OpenPipe(r io.Reader, b Blocks) (*Pipe, error) {
	m, err := newRecordSeparator(b.Marks)
	if err != nil {
		return nil, err
	}
	if b.Patience > 0 {
		r = newTimeoutReader(r, b.Patience)
	}
	p := &Pipe{removesSeparators: b.Remove, jobs: max(1, b.Jobs), checksEncoding: b.Text}
	p.hasRoom.L = &p.mu
	p.cutter = &blockCutter{r: r, separator: m, blockSize: cmp.Or(b.Size, DefaultBlock), recordsPerBlock: b.Records, linesPerRecord: max(1, b.Lines), warn: b.Warn, freeBuffers: make(chan []byte, p.jobs+spareBlocks)}
	if b.Header != "" {
		if p.headerPattern, err = regexp.Compile(`\A(?:` + b.Header + ")"); err != nil {
			return nil, fmt.Errorf("--header: %q is not a valid regular expression (filch uses RE2 syntax): %w", b.Header, err)
		}
	}
	return p, nil
}

// What may be in memory beyond the blocks that commands read.
const (
	spareBlocks = 2
	spareBytes  = 1 << 20 // of small blocks
)

// waitForRoom waits for room; false: the pipe was closed.
func (p *Pipe) waitForRoom() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.blocksInUse >= p.jobs+spareBlocks && p.bytesInUse >= spareBytes && !p.closed {
		p.hasRoom.Wait()
	}
	return !p.closed
}

// Next implements Feed.
func (p *Pipe) Next() (Row, error) {
	b, err := p.nextBlock()
	if err != nil {
		return Row{}, err
	}
	p.seq++
	return Row{Seq: p.seq, Stdin: &pipeInput{size: int64(len(b.header) + len(b.data)), write: b.write, free: b.free}}, nil
}

// nextBlock returns the next block, which the caller frees.
func (p *Pipe) nextBlock() (*block, error) {
	if !p.waitForRoom() {
		return nil, os.ErrClosed
	}
	if p.headerPattern != nil {
		header, err := p.cutter.readHeader(p.headerPattern)
		if err != nil {
			return nil, err
		}
		p.header, p.headerPattern = header, nil
	}
	var b *block
	for b == nil || len(b.data) == 0 { // a block of marks alone is none
		data, err := p.cutter.next()
		if err != nil {
			return nil, err
		}
		b = &block{pipe: p, memory: data, size: len(data), header: p.header, data: data}
		if p.checksEncoding {
			p.checksEncoding = false
			warnOfUTF16(slices.Concat(b.header, data[:min(len(data), encodingSampleSize)]), "standard input", p.cutter.warn)
		}
		if p.removesSeparators {
			b.data = p.cutter.separator.remove(data)
		}
	}
	p.mu.Lock()
	p.blocksInUse++
	p.bytesInUse += b.size
	p.mu.Unlock()
	return b, nil
}

// Close has a Next that waits for room return. The blocks stay until their rows free them.
func (p *Pipe) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.hasRoom.Broadcast()
	return nil
}

// A block is a part of a stream, in memory.
type block struct {
	pipe         *Pipe
	memory       []byte
	size         int
	header, data []byte
}

func (b *block) write(w io.Writer) error {
	if len(b.header) > 0 {
		if _, err := w.Write(b.header); err != nil {
			return err
		}
	}
	_, err := w.Write(b.data)
	return err
}

// free makes room for another block.
func (b *block) free() {
	p := b.pipe
	p.cutter.recycle(b.memory)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.blocksInUse--
	p.bytesInUse -= b.size
	p.hasRoom.Broadcast()
}

// WithoutBlank returns a stream without the lines that are white space alone.
func WithoutBlank(r io.Reader) io.Reader {
	return &blankLineFilter{r: bufio.NewReaderSize(r, readBufferSize)}
}

type blankLineFilter struct {
	r       *bufio.Reader
	pending []byte // of what was read last
	midLine bool   // which goes on with the same line
}

func (u *blankLineFilter) Read(p []byte) (int, error) {
	for len(u.pending) == 0 {
		line, err := u.r.ReadSlice('\n')
		if u.midLine || err != nil || len(bytes.TrimSpace(line)) > 0 {
			u.pending = line
		}
		if u.midLine = err == bufio.ErrBufferFull; err != nil && !u.midLine && len(line) == 0 {
			return 0, err
		}
	}
	n := copy(p, u.pending)
	u.pending = u.pending[n:]
	return n, nil
}
