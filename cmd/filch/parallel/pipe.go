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
	cut    *cutter
	remove bool
	begin  *regexp.Regexp // of the header; nil: it has been read
	header []byte
	jobs   int
	seq    uint64
	text   bool // the start of the stream is looked at for UTF-16

	mu     sync.Mutex // guards what follows
	room   sync.Cond  // a block was freed
	held   int        // blocks
	bytes  int        // in them
	closed bool
}

// OpenPipe returns the rows of a stream, which the caller closes.
func OpenPipe(r io.Reader, b Blocks) (*Pipe, error) {
	m, err := newMarks(b.Marks)
	if err != nil {
		return nil, err
	}
	if b.Patience > 0 {
		r = newHasty(r, b.Patience)
	}
	p := &Pipe{remove: b.Remove, jobs: max(1, b.Jobs), text: b.Text}
	p.room.L = &p.mu
	p.cut = &cutter{r: r, marks: m, size: cmp.Or(b.Size, DefaultBlock), records: b.Records, lines: max(1, b.Lines), warn: b.Warn, free: make(chan []byte, p.jobs+spareBlocks)}
	if b.Header != "" {
		if p.begin, err = regexp.Compile(`\A(?:` + b.Header + ")"); err != nil {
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

// wait waits for room; false: the pipe was closed.
func (p *Pipe) wait() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.held >= p.jobs+spareBlocks && p.bytes >= spareBytes && !p.closed {
		p.room.Wait()
	}
	return !p.closed
}

// Next implements Feed.
func (p *Pipe) Next() (Row, error) {
	b, err := p.next()
	if err != nil {
		return Row{}, err
	}
	p.seq++
	return Row{Seq: p.seq, Stdin: &stream{size: int64(len(b.header) + len(b.data)), write: b.write, free: b.free}}, nil
}

// next returns the next block, which the caller frees.
func (p *Pipe) next() (*block, error) {
	if !p.wait() {
		return nil, os.ErrClosed
	}
	if p.begin != nil {
		header, err := p.cut.header(p.begin)
		if err != nil {
			return nil, err
		}
		p.header, p.begin = header, nil
	}
	var b *block
	for b == nil || len(b.data) == 0 { // a block of marks alone is none
		data, err := p.cut.next()
		if err != nil {
			return nil, err
		}
		b = &block{pipe: p, memory: data, size: len(data), header: p.header, data: data}
		if p.text {
			p.text = false
			warnOfUTF16(slices.Concat(b.header, data[:min(len(data), textSample)]), "standard input", p.cut.warn)
		}
		if p.remove {
			b.data = p.cut.marks.remove(data)
		}
	}
	p.mu.Lock()
	p.held++
	p.bytes += b.size
	p.mu.Unlock()
	return b, nil
}

// Close has a Next that waits for room return. The blocks stay until their rows free them.
func (p *Pipe) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.room.Broadcast()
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
	p.cut.reuse(b.memory)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held--
	p.bytes -= b.size
	p.room.Broadcast()
}

// WithoutBlank returns a stream without the lines that are white space alone.
func WithoutBlank(r io.Reader) io.Reader { return &unblanked{r: bufio.NewReaderSize(r, readBuffer)} }

type unblanked struct {
	r    *bufio.Reader
	rest []byte // of what was read last
	long bool   // which goes on with the same line
}

func (u *unblanked) Read(p []byte) (int, error) {
	for len(u.rest) == 0 {
		line, err := u.r.ReadSlice('\n')
		if u.long || err != nil || len(bytes.TrimSpace(line)) > 0 {
			u.rest = line
		}
		if u.long = err == bufio.ErrBufferFull; err != nil && !u.long && len(line) == 0 {
			return 0, err
		}
	}
	n := copy(p, u.rest)
	u.rest = u.rest[n:]
	return n, nil
}
