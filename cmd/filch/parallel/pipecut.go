package parallel

import (
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
)

// maxBlockSize bounds a block, in bytes, since it is in memory: a stream without a single mark would otherwise fill that.
const maxBlockSize = min(2<<30, math.MaxInt/4)

// A cutter cuts a stream into blocks that end where a record does. The blocks together are the stream. One goroutine uses it at a time.
type blockCutter struct {
	r               io.Reader
	separator       *recordSeparator
	blockSize       int // bytes of a block, at most, unless a record is longer
	recordsPerBlock int // in each block; 0: as many as fit
	linesPerRecord  int // a record has so many marks
	warn            func(string)

	buf             []byte          // read, and not yet returned
	search          separatorSearch // in buf
	checkedPreamble bool            // the start of the stream was searched for what is before the first record
	readErr         error           // what r has returned at its end
	freeBuffers     chan []byte
}

// next returns the next block, which the caller owns; io.EOF after the last.
func (c *blockCutter) next() ([]byte, error) {
	for {
		if n := c.nextBoundary(); n > 0 {
			return c.take(n), nil
		}
		if c.readErr != nil && (c.readErr != io.EOF || len(c.buf) == 0) {
			return nil, c.readErr
		}
		if c.readErr != nil {
			return c.take(len(c.buf)), nil
		}
		err := c.fill()
		if errors.Is(err, errReadTimeout) {
			if n := c.separator.lastBoundary(c.buf); n > 0 {
				return c.take(n), nil
			}
			err = nil
		}
		if err != nil {
			return nil, err
		}
	}
}

// nextBoundary is where the next block ends; 0: that is not known yet, or the stream has no further mark.
func (c *blockCutter) nextBoundary() int {
	whole := len(c.buf) >= c.blockSize || c.readErr == io.EOF
	block := c.buf[:min(len(c.buf), c.blockSize)] // behind a long header more may have been read
	switch {
	case c.recordsPerBlock > 0 && whole && c.separator.pattern != nil && !c.checkedPreamble:
		if c.checkedPreamble = true; !c.separator.startPattern.Match(c.buf) { // a block of its own, as in parallel
			if n := c.separator.boundaryAfter(c.buf, 1, &c.search); n > 0 {
				return n
			}
		}
		return c.nextBoundary()
	case c.recordsPerBlock > 0 && (whole || c.separator.pattern == nil):
		return c.separator.boundaryAfter(c.buf, c.recordsPerBlock*c.linesPerRecord, &c.search)
	case c.recordsPerBlock > 0 || !whole:
		return 0
	case c.linesPerRecord > 1:
		return c.separator.lastGroupBoundary(block, c.linesPerRecord)
	case c.readErr == io.EOF && len(block) == len(c.buf):
		return len(block)
	}
	return c.separator.lastBoundary(block)
}

// take removes n bytes from the buffer. A large block is the buffer itself, and the rest moves.
func (c *blockCutter) take(n int) []byte {
	c.search = separatorSearch{}
	if n < cap(c.buf)/2 {
		block := slices.Clone(c.buf[:n])
		c.buf = c.buf[n:]
		return block
	}
	block, rest := c.buf[:n:n], c.buf[n:]
	c.buf = append(c.newBuffer(), rest...)
	return block
}

// newBuffer returns a buffer of the size of a block.
func (c *blockCutter) newBuffer() []byte {
	select {
	case b := <-c.freeBuffers:
		if cap(b) >= c.blockSize {
			return b[:0]
		}
	default:
	}
	return make([]byte, 0, c.blockSize)
}

// recycle takes back the memory of a block. Any goroutine may call it.
func (c *blockCutter) recycle(b []byte) {
	if cap(b) < readBufferSize {
		return
	}
	select {
	case c.freeBuffers <- b:
	default:
	}
}

// fill reads once. A buffer that is full without a border grows.
func (c *blockCutter) fill() error {
	if len(c.buf) >= c.blockSize {
		before := c.blockSize
		c.blockSize += (3*c.blockSize+9)/10 + 1
		if c.blockSize > maxBlockSize {
			return fmt.Errorf("--pipe: a record is longer than %d bytes: set the record separator with --recend or --recstart, or use --recend '' to split anywhere", before)
		}
		c.warn(fmt.Sprintf("a record was longer than %d bytes: increasing --block to %d", before, c.blockSize))
	}
	if cap(c.buf) < c.blockSize {
		c.buf = append(make([]byte, 0, c.blockSize), c.buf...)
	}
	n, err := c.r.Read(c.buf[len(c.buf):c.blockSize])
	c.buf = c.buf[:len(c.buf)+n]
	if errors.Is(err, errReadTimeout) {
		return err
	}
	c.readErr = err
	return nil
}

// maxHeaderSize bounds the search for a header that is a regular expression, in bytes.
const maxHeaderSize = 1 << 20

// readHeader removes what the expression matches at the start of the stream, and returns it; nil: it matches nothing.
func (c *blockCutter) readHeader(pattern *regexp.Regexp) ([]byte, error) {
	size := c.blockSize
	defer func() { c.blockSize = size }()
	for {
		if c.readErr != nil || len(c.buf) >= c.blockSize {
			if found := pattern.FindIndex(c.buf); found != nil && found[1] > 0 {
				header := slices.Clone(c.buf[:found[1]])
				c.buf = c.buf[found[1]:]
				return header, nil
			}
			if c.readErr != nil || len(c.buf) >= maxHeaderSize {
				return nil, nil
			}
			c.blockSize = 2 * len(c.buf)
		}
		if err := c.fill(); err != nil {
			return nil, err
		}
	}
}
