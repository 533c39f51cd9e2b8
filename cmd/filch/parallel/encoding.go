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

// A textMode selects whether a source is cleaned of what editors and spreadsheets add to text: a byte-order mark, the
// carriage returns of CRLF line endings, and UTF-16 encoding. The values are then the same as those of a plain file.
type textMode uint8

const (
	rawText        textMode = iota // no cleaning: records are the bytes of the file
	textUndetected                 // text that is cleaned; its first line will show whether lines end in CRLF
	textLF                         // lines end in LF
	textCRLF                       // lines end in CRLF
	textCR                         // lines end in CR, as in Excel's format "CSV (Macintosh)"
)

// trimCR removes the carriage return of a CRLF line ending from a record. If the file's first line does not end in
// CRLF, carriage returns are part of the values and are retained.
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

// detectCR makes carriage returns the delimiter if they alone end the lines of the source. This suits only a source
// with a header, which would otherwise be all header and no rows. It waits for no more input than the first record.
func (s *recordReader) detectCR() {
	for size := 1; ; size = min(max(size+1, s.r.Buffered()), readBufferSize) {
		b, err := s.r.Peek(size)
		hasCR, hasLF := lineEndsIn(b)
		if hasLF {
			return
		}
		if err != nil || size == readBufferSize { // the next read will report any error
			if hasCR {
				s.delimiter, s.textMode = "\r", textCR
			}
			return
		}
	}
}

// lineEndsIn reports whether a line of b ends in LF or CRLF and, if none does, whether one ends in CR. After the first
// CR, an LF inside quotes is a part of a value.
func lineEndsIn(b []byte) (hasCR, hasLF bool) {
	quoted := false
	for i, c := range b {
		switch c {
		case '"':
			quoted = !quoted
		case '\r':
			hasCR = hasCR || !quoted
		case '\n':
			if !quoted || !hasCR || b[i-1] == '\r' {
				return false, true
			}
		}
	}
	return hasCR, false
}

const (
	bomUTF8      = "\xEF\xBB\xBF"
	bomUTF16LE   = "\xFF\xFE"
	bomUTF16BE   = "\xFE\xFF"
	maxBOMLength = len(bomUTF8)
)

// handleBOM skips a byte-order mark, and switches to decoding UTF-16 if the mark calls for it. It waits for no more
// input than the length of a mark or, in UTF-16, the first line.
func (s *recordReader) handleBOM() error {
	first, err := s.r.Peek(1)
	if err != nil || first[0] != bomUTF8[0] && first[0] != bomUTF16LE[0] && first[0] != bomUTF16BE[0] {
		return nil // the next read will report any error
	}
	mark, _ := s.r.Peek(2)
	switch {
	case string(mark) == bomUTF16LE || string(mark) == bomUTF16BE:
		if order := s.detectUTF16ByteOrder(); order != nil {
			s.r = utf16Reader(s.r, order)
		}
	default:
		if mark, _ = s.r.Peek(maxBOMLength); string(mark) == bomUTF8 {
			_, err = s.r.Discard(maxBOMLength)
		}
	}
	return err
}

// detectUTF16ByteOrder returns the byte order of a UTF-16 source. It returns nil unless the first line, or a full buffer of
// it, is printable text.
func (s *recordReader) detectUTF16ByteOrder() binary.ByteOrder {
	for size := 2 * len(bomUTF16LE); ; size = min(max(size+2, s.r.Buffered()), readBufferSize) {
		b, err := s.r.Peek(size)
		order, line := detectUTF16(b)
		if order == nil || line || err != nil || size == readBufferSize {
			return order
		}
	}
}

// detectUTF16 returns the byte order of b if b is a byte-order mark followed by printable UTF-16 text, which may be
// truncated. Otherwise it returns nil. line reports whether b contains a newline.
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

// encodingSampleSize is the number of bytes at the start of a stream that are examined for UTF-16.
const encodingSampleSize = 4 << 10

// warnOfUTF16 warns if a stream that is to be split into lines starts with UTF-16 text. With --pipe, the stream is cut
// by bytes and never converted, so its lines would not be found.
func warnOfUTF16(start []byte, name string, warn func(string)) {
	if order, _ := detectUTF16(start); order != nil {
		warn(name + " is encoded in UTF-16, so filch cannot split it into lines: convert it with \"iconv -f UTF-16 -t UTF-8\", or use --raw to read it unchanged")
	}
}

func utf16Reader(r *bufio.Reader, order binary.ByteOrder) *bufio.Reader {
	r.Discard(len(bomUTF16LE)) // cannot fail, because the mark is already buffered
	return bufio.NewReaderSize(&utf16Decoder{r: r, order: order}, readBufferSize)
}

// A utf16Decoder converts a UTF-16 stream to UTF-8.
type utf16Decoder struct {
	r       *bufio.Reader
	order   binary.ByteOrder
	pending []byte // the rest of a character that did not fit into the last Read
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
