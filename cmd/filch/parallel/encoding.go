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

// textMode says what a source of text loses that editors and spreadsheets add to it: a byte-order mark, the carriage returns of
// lines that end in CRLF, and the encoding UTF-16. Values are then the same as of a clean file.
type textMode uint8

const (
	rawText        textMode = iota // nothing: records are the bytes of the file
	textUndetected                 // whether lines end in CRLF is not known before the first one
	textLF                         // they end in LF
	textCRLF                       // they end in CRLF
)

// trimCR returns a record without the carriage return of its CRLF. Those of a file whose first line ends without one stay: they are part of the values.
func (t *textMode) trimCR(s string, terminated bool, number int) string {
	if *t == textUndetected {
		*t = textLF
		if terminated && strings.HasSuffix(s, "\r") {
			*t = textCRLF
		}
	}
	if *t == textCRLF {
		return strings.TrimSuffix(s, "\r")
	}
	return s
}

const (
	bomUTF8      = "\xEF\xBB\xBF"
	bomUTF16LE   = "\xFF\xFE"
	bomUTF16BE   = "\xFE\xFF"
	maxBOMLength = len(bomUTF8)
)

// handleBOM skips a byte-order mark, and has text in UTF-16 be read as UTF-8. It waits for no more bytes than the mark may have, and in UTF-16 the first line.
func (s *recordReader) handleBOM() error {
	first, err := s.r.Peek(1)
	if err != nil || first[0] != bomUTF8[0] && first[0] != bomUTF16LE[0] && first[0] != bomUTF16BE[0] {
		return nil // the next read returns an error again
	}
	mark, _ := s.r.Peek(2)
	switch {
	case string(mark) == bomUTF16LE || string(mark) == bomUTF16BE:
		if order := s.firstLineUTF16(); order != nil {
			s.r = utf16Reader(s.r, order)
		}
	default:
		if mark, _ = s.r.Peek(maxBOMLength); string(mark) == bomUTF8 {
			_, err = s.r.Discard(maxBOMLength)
		}
	}
	return err
}

// firstLineUTF16 returns the byte order of a source in UTF-16, or nil if its first line, or a whole buffer of it, is not plainly text.
func (s *recordReader) firstLineUTF16() binary.ByteOrder {
	for size := 2 * len(bomUTF16LE); ; size = min(max(size+2, s.r.Buffered()), readBufferSize) {
		b, err := s.r.Peek(size)
		order, line := detectUTF16(b)
		if order == nil || line || err != nil || size == readBufferSize {
			return order
		}
	}
}

// detectUTF16 returns the byte order of b if that is a byte-order mark and printable text in UTF-16, perhaps cut off, and whether it has the end of a line; else nil.
func detectUTF16(b []byte) (order binary.ByteOrder, line bool) {
	switch {
	case bytes.HasPrefix(b, []byte(bomUTF16LE)):
		order = binary.LittleEndian
	case bytes.HasPrefix(b, []byte(bomUTF16BE)):
		order = binary.BigEndian
	default:
		return nil, false
	}
	for i := len(bomUTF16LE); i+1 < len(b); i += 2 {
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

// encodingSampleSize is how much of a stream of blocks shows whether it is text in UTF-16, in bytes.
const encodingSampleSize = 4 << 10

// warnOfUTF16 reports text in UTF-16 whose lines are to be found: blocks are cut at bytes, and never changed.
func warnOfUTF16(start []byte, name string, warn func(string)) {
	if order, _ := detectUTF16(start); order != nil {
		warn(name + " is encoded in UTF-16, so filch cannot split it into lines: convert it with \"iconv -f UTF-16 -t UTF-8\", or use --raw to read it unchanged")
	}
}

func utf16Reader(r *bufio.Reader, order binary.ByteOrder) *bufio.Reader {
	r.Discard(len(bomUTF16LE)) // in the buffer: cannot fail
	return bufio.NewReaderSize(&utf16Decoder{r: r, order: order}, readBufferSize)
}

// A utf16Decoder reads UTF-16 as UTF-8.
type utf16Decoder struct {
	r       *bufio.Reader
	order   binary.ByteOrder
	pending []byte // of a character that did not fit
}

func (d *utf16Decoder) readCodeUnit() (uint16, error) {
	var b [2]byte
	n, err := io.ReadFull(d.r, b[:])
	if n == 1 {
		return 0, fmt.Errorf("the UTF-16 input ends in the middle of a character: the file is truncated")
	}
	return d.order.Uint16(b[:]), err
}

func (d *utf16Decoder) Read(p []byte) (n int, err error) {
	for {
		m := copy(p[n:], d.pending)
		n += m
		if d.pending = d.pending[m:]; len(d.pending) > 0 || n > 0 && d.r.Buffered() < 4 {
			return n, nil
		}
		unit, err := d.readCodeUnit()
		if err != nil {
			return n, err
		}
		c := rune(unit)
		if utf16.IsSurrogate(c) {
			low, err := d.readCodeUnit()
			if err != nil {
				return n, err
			}
			c = utf16.DecodeRune(c, rune(low))
		}
		d.pending = utf8.AppendRune(d.pending[:0], c)
	}
}
