package parallel

import (
	"bytes"
	"fmt"
	"iter"
	"regexp"
)

// Marks defines the separator between the records of a stream. A record ends after End if Start follows it. If both are
// empty, each byte is a record.
type Marks struct {
	Start, End string
	Regexp     bool // Start and End are regular expressions; ^ and $ match at each line
}

// A recordSeparator finds the boundaries between records. It is the compiled form of Marks.
type recordSeparator struct {
	text           []byte // the separator as plain text: Marks.End followed by Marks.Start
	boundaryOffset int    // where in text a record ends, which is the length of Marks.End
	start, end     []byte

	pattern                  *regexp.Regexp // matches Marks.End, an empty group and Marks.Start; nil for plain text
	startPattern, endPattern *regexp.Regexp // match Marks.Start and Marks.End at the ends of a block
}

func newRecordSeparator(m Marks) (*recordSeparator, error) {
	k := &recordSeparator{text: []byte(m.End + m.Start), boundaryOffset: len(m.End), start: []byte(m.Start), end: []byte(m.End)}
	if !m.Regexp || len(k.text) == 0 {
		return k, nil
	}
	for _, p := range []struct {
		re   **regexp.Regexp
		text string
	}{
		{&k.pattern, "(?m)(?:" + m.End + ")()(?:" + m.Start + ")"},
		{&k.startPattern, `(?m)\A(?:` + m.Start + ")"}, {&k.endPattern, "(?m)(?:" + m.End + `)\z`},
	} {
		var err error
		if *p.re, err = regexp.Compile(p.text); err != nil {
			return nil, fmt.Errorf("--regexp: %q or %q is not a valid regular expression (filch uses RE2 syntax): %w", m.End, m.Start, err)
		}
	}
	return k, nil
}

// A separatorSearch records the progress of boundaryAfter in a buffer, so that the search can resume when more data has
// arrived.
type separatorSearch struct {
	recordsSeen int
	nextOffset  int // the earliest offset at which the next separator may begin
}

// boundaryAfter resumes the search c and returns the offset in b after n records, or 0 if the buffer ends before it.
// The first record has at least one byte before its separator.
func (m *recordSeparator) boundaryAfter(b []byte, n int, c *separatorSearch) int {
	if m.pattern != nil {
		found := m.pattern.FindAllSubmatchIndex(b, n+1) // the first match may be at offset 0
		if len(found) > 0 && found[0][2] == 0 {
			found = found[1:]
		}
		if len(found) < n {
			return 0
		}
		return found[n-1][2]
	}
	if len(m.text) == 0 {
		if len(b) < n {
			return 0
		}
		return n
	}
	for c.nextOffset = max(c.nextOffset, 1); c.nextOffset < len(b); {
		i := bytes.Index(b[c.nextOffset:], m.text)
		if i < 0 {
			c.nextOffset = max(c.nextOffset, len(b)-len(m.text)+1)
			return 0
		}
		c.nextOffset += i + 1
		if c.recordsSeen++; c.recordsSeen == n {
			return c.nextOffset - 1 + m.boundaryOffset
		}
	}
	return 0
}

// findBoundary returns the offset of a boundary between records in a buffer that starts in the middle of a record, or
// -1 if there is none. It returns the first boundary for plain text, and the last one for a regular expression.
func (m *recordSeparator) findBoundary(b []byte) int {
	if m.pattern != nil {
		if found := m.pattern.FindAllSubmatchIndex(b, -1); len(found) > 0 {
			return found[len(found)-1][2]
		}
		return -1
	}
	if i := bytes.Index(b, m.text); i >= 0 {
		return i + m.boundaryOffset
	}
	return -1
}

// lastBoundary returns the offset of the last boundary between records in a buffer, or 0 if there is none.
func (m *recordSeparator) lastBoundary(b []byte) int {
	switch {
	case m.pattern != nil:
		return m.lastMatch(b)
	case len(m.text) == 0:
		return len(b)
	}
	if i := bytes.LastIndex(b, m.text); i >= 0 {
		return i + m.boundaryOffset
	}
	return 0
}

// lastMatch is lastBoundary for a regular expression. It searches the end of the buffer first, because matching is
// slow.
func (m *recordSeparator) lastMatch(b []byte) int {
	for size := 4 << 10; ; size *= 8 {
		from := max(0, len(b)-size)
		found := m.pattern.FindAllSubmatchIndex(b[from:], -1)
		if n := len(found); n > 0 && found[n-1][2] > 0 {
			return from + found[n-1][2]
		}
		if from == 0 {
			return 0
		}
	}
}

// lastBoundaryAtMultiple returns the last boundary between records in a buffer that completes a multiple of n separators, or
// 0 if there is none.
func (m *recordSeparator) lastBoundaryAtMultiple(b []byte, n int) (border int) {
	if m.pattern != nil {
		found := m.pattern.FindAllSubmatchIndex(b, -1)
		if whole := len(found) / n * n; whole > 0 {
			return found[whole-1][2]
		}
		return 0
	}
	if len(m.text) == 0 {
		return len(b) / n * n
	}
	for at, marks := 0, 1; ; marks++ {
		i := bytes.Index(b[at:], m.text)
		if i < 0 {
			return border
		}
		if at += i + 1; marks%n == 0 {
			border = at - 1 + m.boundaryOffset
		}
	}
}

// stripFromBlock deletes the separators from a block in place and returns the result. It also deletes Start from the first
// record and End from the last.
func (m *recordSeparator) stripFromBlock(b []byte) []byte {
	if len(m.text) == 0 {
		return b
	}
	records, from := b[:0], 0
	for at, length := range m.matches(b) {
		records = append(records, b[from:at]...)
		from = at + length
	}
	records = append(records, b[from:]...)
	if m.pattern == nil {
		return bytes.TrimSuffix(bytes.TrimPrefix(records, m.start), m.end)
	}
	if first := m.startPattern.FindIndex(records); first != nil {
		records = records[first[1]:]
	}
	if last := m.endPattern.FindIndex(records); last != nil {
		records = records[:last[0]]
	}
	return records
}

// matches yields the offset and length of each separator in a buffer. Once a separator has been yielded, the caller may
// modify the bytes before its end.
func (m *recordSeparator) matches(b []byte) iter.Seq2[int, int] {
	return func(yield func(at, length int) bool) {
		if m.pattern != nil {
			for _, found := range m.pattern.FindAllIndex(b, -1) {
				if !yield(found[0], found[1]-found[0]) {
					return
				}
			}
			return
		}
		for from := 0; ; {
			i := bytes.Index(b[from:], m.text)
			if i < 0 || !yield(from+i, len(m.text)) {
				return
			}
			from += i + len(m.text)
		}
	}
}
