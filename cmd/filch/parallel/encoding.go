package parallel

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// tidy says what a source of text loses that editors and spreadsheets add to it: a byte-order mark, the carriage returns of
// lines that end in CRLF, and the encoding UTF-16. Values are then the same as of a clean file.
type tidy uint8

const (
	rawText   tidy = iota // nothing: records are the bytes of the file
	tidyText              // whether lines end in CRLF is not known before the first one
	tidyLines             // they end in LF
	tidyCRLF              // they end in CRLF
)

// record returns a record without the carriage return of its CRLF. Those of a file whose first line ends without one stay: they are part of the values.
func (t *tidy) record(s string, terminated bool, number int) string {
	if *t == tidyText {
		*t = tidyLines
		if terminated && strings.HasSuffix(s, "\r") {
			*t = tidyCRLF
		}
	}
	if *t == tidyCRLF {
		return strings.TrimSuffix(s, "\r")
	}
	return s
}

const (
	markUTF8    = "\xEF\xBB\xBF"
	markLittle  = "\xFF\xFE"
	markBig     = "\xFE\xFF"
	longestMark = len(markUTF8)
)

// decode skips a byte-order mark, and has text in UTF-16 be read as UTF-8. It waits for no more bytes than the mark may have, and in UTF-16 the first line.
func (s *records) decode() error {
	first, err := s.r.Peek(1)
	if err != nil || first[0] != markUTF8[0] && first[0] != markLittle[0] && first[0] != markBig[0] {
		return nil // the next read returns an error again
	}
	mark, _ := s.r.Peek(2)
	switch {
	case string(mark) == markLittle || string(mark) == markBig:
		if order := s.firstLineUTF16(); order != nil {
			s.r = utf16Reader(s.r, order)
		}
	default:
		if mark, _ = s.r.Peek(longestMark); string(mark) == markUTF8 {
			_, err = s.r.Discard(longestMark)
		}
	}
	return err
}

// firstLineUTF16 returns the byte order of a source in UTF-16, or nil if its first line, or a whole buffer of it, is not plainly text.
func (s *records) firstLineUTF16() binary.ByteOrder {
	for size := 2 * len(markLittle); ; size = min(max(size+2, s.r.Buffered()), readBuffer) {
		b, err := s.r.Peek(size)
		order, line := plainUTF16(b)
		if order == nil || line || err != nil || size == readBuffer {
			return order
		}
	}
}

// plainUTF16 returns the byte order of b if that is a byte-order mark and printable text in UTF-16, perhaps cut off, and whether it has the end of a line; else nil.
func plainUTF16(b []byte) (order binary.ByteOrder, line bool) {
	switch {
	case bytes.HasPrefix(b, []byte(markLittle)):
		order = binary.LittleEndian
	case bytes.HasPrefix(b, []byte(markBig)):
		order = binary.BigEndian
	default:
		return nil, false
	}
	for i := len(markLittle); i+1 < len(b); i += 2 {
		c := rune(order.Uint16(b[i:]))
		if utf16.IsSurrogate(c) {
			if i += 2; i+1 >= len(b) {
				break
			}
			c = utf16.DecodeRune(c, rune(order.Uint16(b[i:])))
		}
		if line = line || c == '\n'; c == utf8.RuneError || !unicode.IsPrint(c) && !unicode.IsSpace(c) && !unicode.Is(unicode.Cf, c) {
			return nil, false
		}
	}
	return order, line
}

// textSample is how much of a stream of blocks shows whether it is text in UTF-16, in bytes.
const textSample = 4 << 10

// warnOfUTF16 reports text in UTF-16 whose lines are to be found: blocks are cut at bytes, and never changed.
func warnOfUTF16(start []byte, name string, warn func(string)) {
	if order, _ := plainUTF16(start); order != nil {
		warn(name + " is encoded in UTF-16, so filch cannot split it into lines: convert it with \"iconv -f UTF-16 -t UTF-8\", or use --raw to read it unchanged")
	}
}

func utf16Reader(r *bufio.Reader, order binary.ByteOrder) *bufio.Reader {
	r.Discard(len(markLittle)) // in the buffer: cannot fail
	return bufio.NewReaderSize(&utf16Decoder{r: r, order: order}, readBuffer)
}

// A utf16Decoder reads UTF-16 as UTF-8.
type utf16Decoder struct {
	r     *bufio.Reader
	order binary.ByteOrder
	rest  []byte // of a character that did not fit
}

func (d *utf16Decoder) unit() (uint16, error) {
	var b [2]byte
	n, err := io.ReadFull(d.r, b[:])
	if n == 1 {
		return 0, fmt.Errorf("the UTF-16 input ends in the middle of a character: the file is truncated")
	}
	return d.order.Uint16(b[:]), err
}

func (d *utf16Decoder) Read(p []byte) (n int, err error) {
	for {
		m := copy(p[n:], d.rest)
		n += m
		if d.rest = d.rest[m:]; len(d.rest) > 0 || n > 0 && d.r.Buffered() < 4 {
			return n, nil
		}
		unit, err := d.unit()
		if err != nil {
			return n, err
		}
		c := rune(unit)
		if utf16.IsSurrogate(c) {
			low, err := d.unit()
			if err != nil {
				return n, err
			}
			c = utf16.DecodeRune(c, rune(low))
		}
		d.rest = utf8.AppendRune(d.rest[:0], c)
	}
}
