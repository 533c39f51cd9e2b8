package main

import (
	"cmp"
	"math"
	"os"
	"slices"
	"strings"

	"github.com/charmbracelet/x/ansi"
)

// This file fits tables to a terminal. Numbers stay whole: spare columns go first, then names lose their middles and texts their ends.

// A column describes one column of a table.
type column struct {
	head  string
	yield yieldKind
	spare int  // above 0: a narrow terminal leaves the column out, the highest first
	ifAny bool // a terminal leaves the column out if all its cells are "-" or empty
}

// A yieldKind is what a cell loses in a narrow column.
type yieldKind int

const (
	nothing   yieldKind = iota // numbers and states
	itsMiddle                  // names, which often differ at their ends
	itsEnd                     // commands and reasons
)

// A cell is a text, perhaps with colours, and its rank: sorting puts the highest rank first, and equal ranks in the order of the alphabet.
type cell struct {
	text string
	rank float64
}

// noValue is the cell of a number that is not known. It sorts last.
var noValue = cell{"-", math.Inf(-1)}

// textCell returns the cell of a text that a user or a member has chosen.
func textCell(s string) cell { return cell{text: dash(plain(s))} }

func (a cell) compare(b cell) int {
	if a.rank != b.rank {
		return cmp.Compare(b.rank, a.rank)
	}
	return cmp.Compare(ansi.Strip(a.text), ansi.Strip(b.text))
}

// Widths in the terminal's columns.
const (
	columnGap = 2
	goodName  = 14 // spare columns go before a name becomes shorter
	leastName = 4  // a table that needs shorter names loses the ends of its lines
)

// shortened returns s with the middle left out if it is wider than width.
func shortened(s string, width int) string {
	is := ansi.StringWidth(s)
	if is <= width || width < 1 {
		return s
	}
	if strings.HasSuffix(s, "…") { // a node has cut its end off already
		return ansi.Truncate(s, width, "…")
	}
	end := ansi.TruncateLeft(s, is-(width-1)/3, "") // a wide character at the border stays whole
	return ansi.Truncate(s, width-1-ansi.StringWidth(end), "") + "…" + end
}

// widthsFor returns the width of each column on a terminal; 0: the column is left out. With width 0 there is no terminal, and all cells are whole.
func widthsFor(columns []column, rows [][]cell, width int) []int {
	widths := make([]int, len(columns))
	for i, c := range columns {
		if c.ifAny && width > 0 && !slices.ContainsFunc(rows, func(r []cell) bool { return dash(r[i].text) != "-" }) {
			continue
		}
		widths[i] = ansi.StringWidth(c.head)
		for _, r := range rows {
			widths[i] = max(widths[i], ansi.StringWidth(r[i].text))
		}
	}
	if width <= 0 {
		return widths
	}
	limited := func(i, most int) int {
		if columns[i].yield == nothing {
			return widths[i]
		}
		return min(widths[i], max(most, ansi.StringWidth(columns[i].head)))
	}
	fits := func(most int) bool {
		sum := -columnGap
		for i := range widths {
			if widths[i] > 0 {
				sum += limited(i, most) + columnGap
			}
		}
		return sum <= width
	}
	for !fits(goodName) {
		next := -1
		for i, c := range columns {
			if widths[i] > 0 && c.spare > 0 && (next < 0 || c.spare >= columns[next].spare) {
				next = i
			}
		}
		if next < 0 {
			break
		}
		widths[next] = 0
	}
	most := leastName
	for most < width && fits(most+1) {
		most++
	}
	for i := range widths {
		widths[i] = limited(i, most)
	}
	return widths
}

// headCells returns the heads of columns as a row.
func headCells(columns []column) []cell {
	heads := make([]cell, len(columns))
	for i, c := range columns {
		heads[i].text = c.head
	}
	return heads
}

// lineOf draws a row in columns of these widths.
func lineOf(columns []column, widths []int, row []cell) string {
	var b strings.Builder
	for i, w := range widths {
		if w == 0 {
			continue
		}
		text := row[i].text
		if columns[i].yield == itsMiddle {
			text = shortened(text, w)
		} else if columns[i].yield == itsEnd {
			text = ansi.Truncate(text, w, "…")
		}
		b.WriteString(text + strings.Repeat(" ", w-ansi.StringWidth(text)+columnGap))
	}
	return strings.TrimRight(b.String(), " ")
}

// A paper is where a verb prints its tables. The zero paper is a pipe or a file.
type paper struct {
	width  int // of the terminal; 0: all columns are printed whole
	colour bool
}

const wideHelp = "print all columns and full names, even if the terminal is too narrow"

// standardPaper describes standard output. With whole, a terminal gets all columns, too.
func standardPaper(whole bool) (p paper) {
	if !isTerminal(os.Stdout) {
		return p
	}
	if p.colour = wantsColour(); !whole {
		p.width, _ = terminalSize(os.Stdout)
	}
	return p
}

// table draws rows under the heads of their columns.
func (p paper) table(columns []column, rows [][]cell) string {
	widths := widthsFor(columns, rows, p.width)
	var b strings.Builder
	for _, row := range append([][]cell{headCells(columns)}, rows...) {
		b.WriteString(cut(lineOf(columns, widths, row), p.width) + "\n")
	}
	if !p.colour {
		return ansi.Strip(b.String())
	}
	return b.String()
}

// cut shortens a line to the screen's width; 0: any.
func cut(line string, width int) string {
	if width <= 0 {
		return line
	}
	return ansi.Truncate(line, width, "")
}
