package parallel

import (
	"fmt"
	"strings"
)

// EmptyRows configures what happens to a record without a value, such as a blank line or the ",,," that a spreadsheet
// writes for an empty row. The zero value treats such a record like any other.
type EmptyRows struct {
	// InTables marks a row as Empty if it includes an empty record of a file that has a header or is read as CSV.
	InTables bool
	// Everywhere marks a row as Empty if it includes an empty record of any source.
	Everywhere bool
	// Kept, if not nil, is called with the position of each empty record of a file that stays an input.
	Kept func(position string)
}

// isTable reports whether the source is a file with a header or in CSV format. Values from the command line are never a
// table, because an empty one was typed on purpose.
func (t *columnReader) isTable() bool {
	return t.file != nil && (t.Header || t.Quotes == QuotesAcross)
}

// omitsEmpty reports whether an empty record of the source makes a row Empty.
func (t *columnReader) omitsEmpty() bool {
	return t.Empty.Everywhere || t.Empty.InTables && t.isTable()
}

// position describes the most recently read record of a file, for messages.
func (t *columnReader) position() string {
	unit := "record"
	if t.file.delimiter == "\n" || t.file.textMode == textCR {
		unit = "line"
	}
	return fmt.Sprintf("%s %d of %s", unit, t.file.recordNumber, t.sourceName)
}

func allBlank(columns []string) bool {
	for _, c := range columns {
		if strings.Trim(c, whiteSpace) != "" {
			return false
		}
	}
	return true
}

// WithoutEmpty returns a Feed of the rows of from that are not Empty. The rows keep their numbers, so that a job log
// from a release that ran the empty rows can still be resumed. Closing the Feed closes from.
func WithoutEmpty(from Feed) Feed { return nonEmptyFeed{from} }

type nonEmptyFeed struct{ Feed }

// Next implements Feed.
func (f nonEmptyFeed) Next() (Row, error) {
	for {
		if row, err := f.Feed.Next(); err != nil || !row.Empty {
			return row, err
		}
	}
}
