package parallel

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

// Columns configures how a record becomes the values of a row. The zero value makes one value of it, unchanged.
type Columns struct {
	Separator string // a regular expression; "" is none: the record is one value
	Quotes    Quotes // in a record with a separator
	Trim      Trim
	Header    bool   // the first record of each source has the names of its columns
	End       string // a record that ends its source; "" is none
	Continued bool   // a blank at the end of a record continues it with the next one
}

// Quotes are the meaning of double quotes around a column.
type Quotes uint8

// The meanings. As CSV, a column in quotes may have separators in it, two quotes for one, and newlines. Where text follows the closing quote, the quotes belong to the value.
const (
	QuotesAreText Quotes = iota
	QuotesWithin         // as CSV within a record, if commas or semicolons separate or the header is in quotes; else only those that a spreadsheet needs. A quote that does not end there is an error
	QuotesAcross         // as CSV: a column may have newlines in it
)

// Trim removes white space from a value.
type Trim uint8

// What is trimmed; both ends is TrimLeft|TrimRight.
const (
	TrimLeft Trim = 1 << iota
	TrimRight
)

// ParseTrim reads the argument of --trim.
func ParseTrim(s string) (Trim, error) {
	switch s {
	case "n", "":
		return 0, nil
	case "l":
		return TrimLeft, nil
	case "r":
		return TrimRight, nil
	case "lr", "rl":
		return TrimLeft | TrimRight, nil
	}
	return 0, fmt.Errorf("%q: the value must be n, l, r or lr", s)
}

const whiteSpace = " \t\n\r\f\v"

func (t Trim) apply(s string) string {
	if t&TrimLeft != 0 {
		s = strings.TrimLeft(s, whiteSpace)
	}
	if t&TrimRight != 0 {
		s = strings.TrimRight(s, whiteSpace)
	}
	return s
}

// A splitter cuts records at a separator.
type columnSplitter struct {
	separator string         // the separator, if it is plain text
	pattern   *regexp.Regexp // else
	quotes    Quotes
	isCSV     bool // a column may be in quotes that it does not need
}

// newColumnSplitter reads the separator, of which \t and the like are a part. One character without another meaning is plain text.
func newColumnSplitter(c Columns) (*columnSplitter, error) {
	s := &columnSplitter{quotes: c.Quotes}
	pattern, err := regexp.Compile("(?s)" + c.Separator)
	if err != nil {
		return nil, fmt.Errorf("%q is not a valid regular expression (filch uses RE2 syntax): %w", c.Separator, err)
	}
	if text, whole := pattern.LiteralPrefix(); whole && text != "" {
		s.separator = text
		s.isCSV = c.Quotes == QuotesAcross || text == "," || text == ";"
		return s, nil
	}
	s.pattern = pattern
	if c.Quotes == QuotesWithin {
		s.quotes = QuotesAreText // such as ' +': no table of a spreadsheet
	}
	return s, nil
}

// errUnclosedQuote reports a quote without an end.
var errUnclosedQuote = errors.New("a column has an opening double quote but no closing one")

// split splits a record. errUnclosedQuote: it may go on in the next one.
func (s *columnSplitter) split(record string) ([]string, error) {
	if s.quotes != QuotesAreText && s.separator != "" && strings.IndexByte(record, '"') >= 0 {
		return s.splitQuoted(record)
	}
	if s.separator != "" {
		return strings.Split(record, s.separator), nil
	}
	return s.pattern.Split(record, -1), nil
}

// splitQuoted follows RFC 4180: a column that begins with a quote ends at the next one that is not doubled, and there the separator or the end follows.
func (s *columnSplitter) splitQuoted(record string) (columns []string, _ error) {
	for rest, more := record, true; more; {
		column, after, err := s.unquote(rest)
		if err != nil {
			return nil, err
		}
		if column == nil {
			text, _, _ := strings.Cut(rest, s.separator)
			column, after = &text, rest[len(text):]
		}
		columns = append(columns, *column)
		rest, more = strings.CutPrefix(after, s.separator)
	}
	return columns, nil
}

// unquote returns the column in quotes at the start of a record, and what follows it; nil: its quotes, if any, belong to the value.
func (s *columnSplitter) unquote(record string) (column *string, after string, _ error) {
	rest, quoted := strings.CutPrefix(record, `"`)
	if !quoted {
		return nil, "", nil
	}
	var text strings.Builder
	for doubled := false; ; doubled = true {
		inside, after, ends := strings.Cut(rest, `"`)
		text.WriteString(inside)
		if !ends {
			return nil, "", errUnclosedQuote
		}
		if rest = after; strings.HasPrefix(rest, `"`) {
			text.WriteByte('"')
			rest = rest[1:]
			continue
		}
		value := text.String()
		written := s.isCSV || doubled || strings.Contains(value, s.separator) || strings.Contains(value, ",") // by a spreadsheet, which quotes nothing else
		if after = rest; !strings.HasPrefix(after, s.separator) {
			after = strings.TrimLeft(after, " ")
		}
		if !written || after != "" && !strings.HasPrefix(after, s.separator) {
			return nil, "", nil
		}
		return &value, after, nil
	}
}

// A table is an open source of which each record has become the values of its columns.
type columnReader struct {
	valueReader
	Columns
	splitter    *columnSplitter // nil: a record is one value
	sourceName  string          // for errors
	columnNames []string        // of the columns, from the header
	atEOF       bool            // next has returned io.EOF
	skipsFirst  bool            // the first record is no input
}

func newColumnReader(v valueReader, name string, c Columns) (*columnReader, error) {
	t := &columnReader{valueReader: v, Columns: c, sourceName: name}
	if c.Separator != "" {
		var err error
		if t.splitter, err = newColumnSplitter(c); err != nil {
			return nil, err
		}
	}
	return t, nil
}

// readHeader takes the names of the columns from the first record.
func (t *columnReader) readHeader() error {
	if !t.Header {
		return nil
	}
	names, err := t.next()
	if err != nil && err != io.EOF {
		return err
	}
	if t.splitter != nil && t.splitter.quotes != QuotesAreText && !slices.ContainsFunc(names, func(name string) bool { return !isQuoted(name) }) {
		t.splitter.isCSV = true // its writer puts all in quotes
		for i, name := range names {
			names[i] = name[1 : len(name)-1]
		}
	}
	t.columnNames, t.atEOF = names, false
	return nil
}

func isQuoted(s string) bool { return len(s) > 1 && s[0] == '"' && s[len(s)-1] == '"' }

// next returns the columns of the next record; io.EOF after the last.
func (t *columnReader) next() ([]string, error) {
	if t.atEOF {
		return nil, io.EOF
	}
	record, err := t.nextRecord()
	if err != nil {
		t.atEOF = err == io.EOF
		return nil, err
	}
	columns := []string{record}
	if t.splitter != nil {
		if columns, err = t.splitRecord(record); err != nil {
			return nil, err
		}
	}
	if t.Trim != 0 {
		for i, c := range columns {
			columns[i] = t.Trim.apply(c)
		}
	}
	return columns, nil
}

// nextRecord is next before the columns.
func (t *columnReader) nextRecord() (string, error) {
	record, err := t.valueReader.next()
	for err == nil && t.Continued && record != strings.TrimRight(record, " \t") {
		var more string
		if more, err = t.valueReader.next(); err != nil {
			break
		}
		record += more
	}
	if err == nil && t.End != "" && record == t.End {
		return "", io.EOF
	}
	if err == io.EOF && record != "" {
		err = nil
	}
	return record, err
}

// maxQuotedLines is how many lines a column in quotes may have: a quote too many would otherwise take the rest of the file.
const maxQuotedLines = 10_000

func (t *columnReader) splitRecord(record string) ([]string, error) {
	columns, err := t.splitter.split(record)
	for lines := 1; err != nil && t.splitter.quotes == QuotesAcross && lines < maxQuotedLines; lines++ {
		more, end := t.valueReader.next()
		if end != nil {
			break
		}
		record += "\n" + more
		columns, err = t.splitter.split(record)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %.60q (use --csv to allow newlines inside quotes, or --raw to treat quotes as ordinary text)", t.sourceName, err, record)
	}
	return columns, nil
}

// restart has next begin anew, after the header.
func (t *columnReader) restart() error {
	t.atEOF = false
	if err := t.valueReader.rewind(); err != nil {
		return err
	}
	var err error
	if t.skipsFirst {
		_, err = t.next()
	}
	if t.Header && err == nil {
		_, err = t.next()
	}
	return err
}
