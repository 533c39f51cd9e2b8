package parallel

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

// Columns configures how a record is split into the values of a row. The zero value leaves each record as a single,
// unchanged value.
type Columns struct {
	Separator string // a regular expression between columns; if empty, the record is a single value
	Quotes    Quotes // how quotes around columns are read; applies only if there is a Separator
	Trim      Trim
	Header    bool   // the first record of each source has the names of its columns
	End       string // if not empty, a record with this text ends its source
	Continued bool   // a record that ends in a blank continues in the next record

	// SeparatorIsDefault reports that the user has not chosen Separator, so Rows.FindColumns may replace it.
	SeparatorIsDefault bool
	// DropsBlank makes a source ignore records that consist only of white space, before they are combined into rows.
	DropsBlank bool
	Empty      EmptyRows
	// Hint, if not nil, is called with a message for the user when a file is probably not read as they intended.
	Hint func(message string)
}

// Quotes selects how double quotes around a column are interpreted.
type Quotes uint8

// The ways to interpret quotes. As in CSV, a quoted column may contain separators, doubled quotes and newlines. If text
// follows the closing quote, the quotes are part of the value.
const (
	QuotesAreText Quotes = iota
	// QuotesWithin follows CSV within one record if the separator is a comma or a semicolon, or if the header is
	// quoted. Otherwise it removes only the quotes that a spreadsheet would have needed. A quote that is not closed
	// within the record is an error.
	QuotesWithin
	// QuotesAcross follows CSV, and a column may span lines.
	QuotesAcross
)

// Trim selects the ends of a value from which white space is removed.
type Trim uint8

// The ends to trim. Use TrimLeft|TrimRight for both.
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
	// The comparisons spare most values the calls, which are slow in a table with many columns.
	if t&TrimLeft != 0 && s != "" && s[0] <= ' ' {
		s = strings.TrimLeft(s, whiteSpace)
	}
	if t&TrimRight != 0 && s != "" && s[len(s)-1] <= ' ' {
		s = strings.TrimRight(s, whiteSpace)
	}
	return s
}

// A columnSplitter splits records into columns.
type columnSplitter struct {
	separator string         // the column separator, if it is plain text
	pattern   *regexp.Regexp // the column separator, if it is a regular expression
	quotes    Quotes
	isCSV     bool // a column may be quoted even if it needs no quotes
}

// newColumnSplitter compiles the separator, which may contain escapes such as \t. A separator that matches only one
// fixed string is treated as plain text.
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
		s.quotes = QuotesAreText // a pattern such as ' +' does not describe a spreadsheet's output
	}
	return s, nil
}

// errUnclosedQuote reports a quoted column without a closing quote.
var errUnclosedQuote = errors.New("a column has an opening double quote but no closing one")

// split splits a record into columns. It returns errUnclosedQuote if a quoted column may continue in the next record.
func (s *columnSplitter) split(record string) ([]string, error) {
	if s.quotes != QuotesAreText && s.separator != "" && strings.IndexByte(record, '"') >= 0 {
		return s.splitQuoted(record)
	}
	if s.separator != "" {
		return strings.Split(record, s.separator), nil
	}
	return s.pattern.Split(record, -1), nil
}

// splitQuoted splits a record as RFC 4180 describes. A column that begins with a quote ends at the next quote that is
// not doubled, which the separator or the end of the record must follow.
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

// unquote returns the quoted column at the start of a record, and the text after it. column is nil if the column is not
// quoted, or if its quotes are part of the value.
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
		// A spreadsheet quotes only the values that need it. Other quotes are part of the value.
		written := s.isCSV || doubled || strings.Contains(value, s.separator) || strings.Contains(value, ",")
		if after = rest; !strings.HasPrefix(after, s.separator) {
			after = strings.TrimLeft(after, " ")
		}
		if !written || after != "" && !strings.HasPrefix(after, s.separator) {
			return nil, "", nil
		}
		return &value, after, nil
	}
}

// A columnReader reads the records of an input source and splits each of them into columns.
type columnReader struct {
	valueReader
	Columns
	file              *recordReader   // the same as valueReader, or nil for values from the command line
	splitter          *columnSplitter // splits records into columns; nil if each record is a single value
	sourceName        string          // the name of the input source, for error messages
	columnNames       []string        // the names of the columns, from the source's header
	atEOF             bool            // next has returned io.EOF
	skipsFirstRecord  bool            // the first record is skipped
	checkedSeparators bool            // checkSeparators has examined a record
	gaveHint          bool            // hintOnce has given a hint
	lastRecord        string          // the most recent record, before it was split
	headerRecord      string          // the record that columnNames come from
	hasSepLine        bool            // a "sep=" line precedes the header
	foundNames        []string        // the names in columnNames that only Rows.FindColumns has found
}

func newColumnReader(v valueReader, name string, c Columns) (*columnReader, error) {
	t := &columnReader{valueReader: v, Columns: c, sourceName: name}
	t.file, _ = v.(*recordReader)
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
	names, err := t.nextHeader()
	if err != nil && err != io.EOF {
		return err
	}
	if t.splitter != nil && t.splitter.quotes != QuotesAreText && !slices.ContainsFunc(names, func(name string) bool { return !isQuoted(name) }) {
		t.splitter.isCSV = true // the program that wrote the file quotes every column
		for i, name := range names {
			names[i] = name[1 : len(name)-1]
		}
	}
	t.columnNames, t.headerRecord, t.atEOF = names, t.lastRecord, false
	return nil
}

// nextHeader returns the columns of the header, which may come after empty records if these are omitted.
func (t *columnReader) nextHeader() ([]string, error) {
	for {
		if names, err := t.next(); err != nil || !t.omitsEmpty() || !allBlank(names) {
			return names, err
		}
	}
}

func isQuoted(s string) bool { return len(s) > 1 && s[0] == '"' && s[len(s)-1] == '"' }

// next returns the columns of the next record, or io.EOF after the last record.
func (t *columnReader) next() ([]string, error) {
	if t.atEOF {
		return nil, io.EOF
	}
	record, err := t.nextRecord()
	for err == nil && t.DropsBlank && allBlank([]string{record}) {
		record, err = t.nextRecord()
	}
	if err != nil {
		t.atEOF = err == io.EOF
		return nil, err
	}
	columns := []string{record}
	t.lastRecord = record
	if !t.Header { // a header is checked after Rows.FindColumns, which may change the separator
		t.checkSeparators(record)
	}
	if t.splitter != nil {
		if columns, err = t.splitRecord(record); err != nil {
			return nil, err
		}
	}
	return t.trim(columns), nil
}

// trim trims columns in place, and returns them.
func (t *columnReader) trim(columns []string) []string {
	if t.Trim != 0 {
		for i, c := range columns {
			columns[i] = t.Trim.apply(c)
		}
	}
	return columns
}

// nextRecord returns the next record before it is split into columns. It joins continued lines and stops at the End
// record.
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

// maxQuotedLines limits the lines of a quoted column, so that a stray quote does not swallow the rest of the file.
const maxQuotedLines = 10_000

func (t *columnReader) splitRecord(record string) ([]string, error) {
	columns, err := t.splitter.split(record)
	for lines := 1; err != nil && t.splitter.quotes == QuotesAcross && lines < maxQuotedLines; lines++ {
		more, end := t.valueReader.next()
		if end != nil {
			break
		}
		record += "\n" + more
		t.lastRecord = record
		columns, err = t.splitter.split(record)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %.60q (use --csv to allow newlines inside quotes, or --raw to treat quotes as ordinary text)", t.sourceName, err, record)
	}
	return columns, nil
}

// restart rewinds the source to its first record after the header.
func (t *columnReader) restart() error {
	t.atEOF = false
	if err := t.valueReader.rewind(); err != nil {
		return err
	}
	var err error
	if t.skipsFirstRecord {
		_, err = t.next()
	}
	if t.hasSepLine && err == nil {
		_, err = t.nextHeader()
	}
	if t.Header && err == nil {
		_, err = t.nextHeader()
	}
	return err
}
