package render

import (
	"bytes"
	"cmp"
	"math"
	"os"
	"slices"
	"strings"

	"github.com/charmbracelet/x/ansi"
)

// This file fits tables to the width of a terminal. Optional columns are dropped first. Then names are shortened in the
// middle and other texts at the end. Numbers are never shortened.

// A Column describes one column of a table.
type Column struct {
	Head        string
	Shorten     Shortening
	DropOrder   int  // if positive, a narrow terminal may drop the column; the highest goes first
	OmitIfEmpty bool // on a terminal, drop the column if all its cells are "-" or empty
}

// A Shortening selects how the cells of a column are shortened if the column is too narrow.
type Shortening int

// The ways in which a cell can be shortened.
const (
	noShortening Shortening = iota // for numbers and states
	CutMiddle                      // for names and the commands of tasks, which often differ only at the end
	CutEnd                         // for the commands of jobs, and for reasons
)

// A Cell is the text of a table cell, which may contain colours, and its rank. Sorting puts the highest rank first,
// and orders equal ranks alphabetically.
type Cell struct {
	Text string
	Rank float64
}

// NoValue is the cell of a number that is not known. It sorts last.
var NoValue = Cell{"-", math.Inf(-1)}

// TextCell returns the cell for untrusted text, such as a name that a user or another node has chosen.
func TextCell(s string) Cell { return Cell{Text: DashIfBlank(Sanitize(s))} }

// Compare orders cells by descending rank, and then alphabetically.
func (a Cell) Compare(b Cell) int {
	if a.Rank != b.Rank {
		return cmp.Compare(b.Rank, a.Rank)
	}
	return cmp.Compare(ansi.Strip(a.Text), ansi.Strip(b.Text))
}

// These widths are measured in terminal columns.
const (
	columnGap          = 2
	PreferredNameWidth = 14 // optional columns are dropped before names are cut below this width
	MinNameWidth       = 4  // if a table still does not fit at this width, its lines are truncated
	maxPaddedWidth     = 80 // without a terminal, a longer cell shifts the rest of its row instead of widening all rows
)

// ShortenMiddle replaces the middle of s with an ellipsis if s is wider than width.
func ShortenMiddle(s string, width int) string {
	actual := ansi.StringWidth(s)
	if actual <= width || width < 1 {
		return s
	}
	if strings.HasSuffix(s, "…") { // the node has already truncated the text
		return ansi.Truncate(s, width, "…")
	}
	end := ansi.TruncateLeft(s, actual-(width-1)/3, "") // never splits a wide character
	return ansi.Truncate(s, width-1-ansi.StringWidth(end), "") + "…" + end
}

// ColumnWidths returns the width of each column on a terminal of the given width. Columns that are left out have width
// 0. If width is 0, there is no terminal and no cell is shortened.
func ColumnWidths(columns []Column, rows [][]Cell, width int) []int {
	widths := make([]int, len(columns))
	for i, c := range columns {
		if c.OmitIfEmpty && width > 0 && !slices.ContainsFunc(rows, func(r []Cell) bool { return DashIfBlank(r[i].Text) != "-" }) {
			continue
		}
		widths[i] = ansi.StringWidth(c.Head)
		for _, r := range rows {
			widths[i] = max(widths[i], textWidth(r[i].Text))
		}
	}
	if width <= 0 {
		return widths
	}
	limited := func(i, maxWidth int) int {
		if columns[i].Shorten == noShortening {
			return widths[i]
		}
		return min(widths[i], max(maxWidth, ansi.StringWidth(columns[i].Head)))
	}
	fits := func(maxWidth int) bool {
		sum := -columnGap
		for i := range widths {
			if widths[i] > 0 {
				sum += limited(i, maxWidth) + columnGap
			}
		}
		return sum <= width
	}
	for !fits(PreferredNameWidth) {
		next := -1
		for i, c := range columns {
			if widths[i] > 0 && c.DropOrder > 0 && (next < 0 || c.DropOrder >= columns[next].DropOrder) {
				next = i
			}
		}
		if next < 0 {
			break
		}
		widths[next] = 0
	}
	maxWidth := MinNameWidth
	for maxWidth < width && fits(maxWidth+1) {
		maxWidth++
	}
	for i := range widths {
		widths[i] = limited(i, maxWidth)
	}
	return widths
}

// HeaderCells returns the header row for columns.
func HeaderCells(columns []Column) []Cell {
	heads := make([]Cell, len(columns))
	for i, c := range columns {
		heads[i].Text = c.Head
	}
	return heads
}

// textWidth returns the columns that text occupies on a terminal. A table may have a hundred thousand cells, most of
// them in plain ASCII.
func textWidth(text string) int {
	for i := range len(text) {
		if text[i] < ' ' || text[i] > '~' {
			return ansi.StringWidth(text)
		}
	}
	return len(text)
}

// RowLine draws one row in columns of the given widths.
func RowLine(columns []Column, widths []int, row []Cell) string {
	return string(appendRow(nil, columns, widths, row))
}

// appendRow appends the result of RowLine to line.
func appendRow(line []byte, columns []Column, widths []int, row []Cell) []byte {
	for i, w := range widths {
		if w == 0 {
			continue
		}
		text := row[i].Text
		switch {
		case textWidth(text) <= w:
		case columns[i].Shorten == CutMiddle:
			text = ShortenMiddle(text, w)
		case columns[i].Shorten == CutEnd:
			text = ansi.Truncate(text, w, "…")
		}
		line = append(line, text...)
		line = append(line, strings.Repeat(" ", max(0, w-textWidth(text))+columnGap)...)
	}
	return bytes.TrimRight(line, " ")
}

// A Page describes the terminal on which a command prints its tables. The zero Page stands for a pipe or a file.
type Page struct {
	Width  int // the terminal's width; 0 means that no column is dropped or shortened
	Colour bool
}

// WideHelp is the help text of the flag --wide.
const WideHelp = "print all columns and full names, even if the terminal is too narrow"

// StdoutTerminal returns the Page for standard output. If wide is set, even a narrow terminal gets all columns.
func StdoutTerminal(wide bool) (p Page) {
	if !IsTerminal(os.Stdout) {
		return p
	}
	if p.Colour = WantsColour(); !wide {
		p.Width, _ = TerminalSize(os.Stdout)
	}
	return p
}

// Table draws a header and the rows, fitted to the width of the page. It may change the cells.
func (p Page) Table(columns []Column, rows [][]Cell) string {
	if !p.Colour {
		removeColours(rows)
	}
	widths := ColumnWidths(columns, rows, p.Width)
	if p.Width <= 0 {
		columns = slices.Clone(columns)
		for i := range columns {
			columns[i].Shorten, widths[i] = noShortening, min(widths[i], maxPaddedWidth)
		}
	}
	line := appendRow(nil, columns, widths, HeaderCells(columns))
	var text strings.Builder
	text.Grow((len(rows) + 1) * (len(line) + columnGap)) // most rows are about as long as the header
	writeLine := func() {
		if p.Width > 0 && textWidth(string(line)) > p.Width {
			text.WriteString(TruncateLine(string(line), p.Width))
		} else {
			text.Write(line)
		}
		text.WriteByte('\n')
	}
	writeLine()
	for _, row := range rows {
		line = appendRow(line[:0], columns, widths, row)
		writeLine()
	}
	return text.String()
}

// removeColours replaces the text of each cell with its plain text.
func removeColours(rows [][]Cell) {
	for _, row := range rows {
		for i, cell := range row {
			if strings.ContainsRune(cell.Text, ansi.ESC) {
				row[i].Text = ansi.Strip(cell.Text)
			}
		}
	}
}

// TruncateLine truncates a line to the given width. A width of 0 means no limit.
func TruncateLine(line string, width int) string {
	if width <= 0 {
		return line
	}
	return ansi.Truncate(line, width, "")
}

// IsTerminal reports whether f looks like a terminal: a character device that is not the
// null device.
func IsTerminal(f *os.File) bool {
	info, err := f.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err != nil || !os.SameFile(info, null)
}

// ClearLine is the escape sequence that moves the cursor to the start of the line and erases the line.
const ClearLine = "\r\x1b[K"
