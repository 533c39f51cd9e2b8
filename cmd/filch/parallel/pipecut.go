package parallel

import (
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
)

// maxBlock bounds a block, in bytes, since it is in memory: a stream without a single mark would otherwise fill that.
const maxBlock = min(2<<30, math.MaxInt/4)

// A cutter cuts a stream into blocks that end where a record does. The blocks together are the stream. One goroutine uses it at a time.
type cutter struct {
	r       io.Reader
	marks   *marks
	size    int // bytes of a block, at most, unless a record is longer
	records int // in each block; 0: as many as fit
	lines   int // a record has so many marks
	warn    func(string)

	buf     []byte // read, and not yet returned
	counted search // in buf
	begun   bool   // the start of the stream was searched for what is before the first record
	over    error  // what r has returned at its end
	free    chan []byte
}

// next returns the next block, which the caller owns; io.EOF after the last.
func (c *cutter) next() ([]byte, error) {
	for {
		if n := c.border(); n > 0 {
			return c.take(n), nil
		}
		if c.over != nil && (c.over != io.EOF || len(c.buf) == 0) {
			return nil, c.over
		}
		if c.over != nil {
			return c.take(len(c.buf)), nil
		}
		err := c.fill()
		if errors.Is(err, errLate) {
			if n := c.marks.last(c.buf); n > 0 {
				return c.take(n), nil
			}
			err = nil
		}
		if err != nil {
			return nil, err
		}
	}
}

// border is where the next block ends; 0: that is not known yet, or the stream has no further mark.
func (c *cutter) border() int {
	whole := len(c.buf) >= c.size || c.over == io.EOF
	block := c.buf[:min(len(c.buf), c.size)] // behind a long header more may have been read
	switch {
	case c.records > 0 && whole && c.marks.pattern != nil && !c.begun:
		if c.begun = true; !c.marks.atStart.Match(c.buf) { // a block of its own, as in parallel
			if n := c.marks.after(c.buf, 1, &c.counted); n > 0 {
				return n
			}
		}
		return c.border()
	case c.records > 0 && (whole || c.marks.pattern == nil):
		return c.marks.after(c.buf, c.records*c.lines, &c.counted)
	case c.records > 0 || !whole:
		return 0
	case c.lines > 1:
		return c.marks.lastOf(block, c.lines)
	case c.over == io.EOF && len(block) == len(c.buf):
		return len(block)
	}
	return c.marks.last(block)
}

// take removes n bytes from the buffer. A large block is the buffer itself, and the rest moves.
func (c *cutter) take(n int) []byte {
	c.counted = search{}
	if n < cap(c.buf)/2 {
		block := slices.Clone(c.buf[:n])
		c.buf = c.buf[n:]
		return block
	}
	block, rest := c.buf[:n:n], c.buf[n:]
	c.buf = append(c.empty(), rest...)
	return block
}

// empty returns a buffer of the size of a block.
func (c *cutter) empty() []byte {
	select {
	case b := <-c.free:
		if cap(b) >= c.size {
			return b[:0]
		}
	default:
	}
	return make([]byte, 0, c.size)
}

// reuse takes back the memory of a block. Any goroutine may call it.
func (c *cutter) reuse(b []byte) {
	if cap(b) < readBuffer {
		return
	}
	select {
	case c.free <- b:
	default:
	}
}

// fill reads once. A buffer that is full without a border grows.
func (c *cutter) fill() error {
	if len(c.buf) >= c.size {
		before := c.size
		c.size += (3*c.size+9)/10 + 1
		if c.size > maxBlock {
			return fmt.Errorf("--pipe: a record is longer than %d bytes: set the record separator with --recend or --recstart, or use --recend '' to split anywhere", before)
		}
		c.warn(fmt.Sprintf("a record was longer than %d bytes: increasing --block to %d", before, c.size))
	}
	if cap(c.buf) < c.size {
		c.buf = append(make([]byte, 0, c.size), c.buf...)
	}
	n, err := c.r.Read(c.buf[len(c.buf):c.size])
	c.buf = c.buf[:len(c.buf)+n]
	if errors.Is(err, errLate) {
		return err
	}
	c.over = err
	return nil
}

// maxHeader bounds the search for a header that is a regular expression, in bytes.
const maxHeader = 1 << 20

// header removes what the expression matches at the start of the stream, and returns it; nil: it matches nothing.
func (c *cutter) header(pattern *regexp.Regexp) ([]byte, error) {
	size := c.size
	defer func() { c.size = size }()
	for {
		if c.over != nil || len(c.buf) >= c.size {
			if found := pattern.FindIndex(c.buf); found != nil && found[1] > 0 {
				header := slices.Clone(c.buf[:found[1]])
				c.buf = c.buf[found[1]:]
				return header, nil
			}
			if c.over != nil || len(c.buf) >= maxHeader {
				return nil, nil
			}
			c.size = 2 * len(c.buf)
		}
		if err := c.fill(); err != nil {
			return nil, err
		}
	}
}
