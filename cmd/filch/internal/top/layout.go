package top

import (
	"fmt"
	"slices"
	"strings"

	"github.com/charmbracelet/x/ansi"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/internal/control"
)

// This file arranges the tables of "filch top" on the terminal. It neither reads the clock nor talks to a node.

// A panel is one table on the screen.
type panel struct {
	columns []render.Column // the header of the first column is also the panel's name
	rows    []panelRow
	// softRowLimit limits the panel's rows as long as other panels need more room. If it is 0, the panel gets an equal
	// share.
	softRowLimit int
}

func (p *panel) name() string { return p.columns[0].Head }

// A panelRow is a row of a panel, together with the objects on which keys act while the row is selected.
type panelRow struct {
	id           string // unique on the screen, and stable across refreshes
	cells        []render.Cell
	detailScreen *screenState    // the screen that Enter opens, or nil
	job          *control.Job    // the job that x cancels and R retries, or nil
	task         *control.Task   // the task that x cancels and R retries, or nil
	homeNode     string          // the name of the job's home node
	node         *control.Member // the node that c cordons and d drains, or nil
}

// A sortOrder is the order of a panel's rows.
type sortOrder struct {
	column   string // the header of the column to sort by; "" keeps the default order
	reversed bool
}

// filterAndSort removes the rows that do not contain filter, ignoring case, and sorts the remaining rows.
func (p *panel) filterAndSort(filter string, s sortOrder) {
	filter = strings.ToLower(filter)
	p.rows = slices.DeleteFunc(p.rows, func(r panelRow) bool {
		return filter != "" && !slices.ContainsFunc(r.cells, func(c render.Cell) bool { return strings.Contains(strings.ToLower(ansi.Strip(c.Text)), filter) })
	})
	if i := slices.IndexFunc(p.columns, func(c render.Column) bool { return c.Head == s.column }); i >= 0 {
		slices.SortStableFunc(p.rows, func(a, b panelRow) int { return a.cells[i].Compare(b.cells[i]) })
	}
	if s.reversed {
		slices.Reverse(p.rows)
	}
}

// leftMargin is the number of columns that are reserved for the marker of the selected row.
const leftMargin = 2

// layoutColumns returns the panel's columns and their widths on a terminal of the given width. The sort column gets an
// arrow in its header and is never dropped for lack of room.
func (p *panel) layoutColumns(width int, s sortOrder) (columns []render.Column, widths []int) {
	columns = slices.Clone(p.columns)
	for i := range columns {
		if c := &columns[i]; c.Head == s.column && s.reversed {
			c.Head, c.DropOrder = c.Head+"↑", 0
		} else if c.Head == s.column {
			c.Head, c.DropOrder = c.Head+"↓", 0
		}
	}
	rows := make([][]render.Cell, len(p.rows))
	for i := range rows {
		rows[i] = p.rows[i].cells
	}
	return columns, render.ColumnWidths(columns, rows, max(1, width-leftMargin))
}

// draw returns the header and the given number of rows, scrolled so that the selected row is visible. The last line is
// a blank separator, or shows the range of visible rows if some are hidden.
func (p *panel) draw(width, rows int, selectedID string, s sortOrder) (lines []string) {
	columns, widths := p.layoutColumns(width, s)
	lines = []string{strings.Repeat(" ", leftMargin) + render.Bold.Apply(render.RowLine(columns, widths, render.HeaderCells(columns)))}
	at := slices.IndexFunc(p.rows, func(r panelRow) bool { return r.id == selectedID })
	first := max(0, min(at-rows/2, len(p.rows)-rows))
	for i := first; i < first+rows; i++ {
		line := render.RowLine(columns, widths, p.rows[i].cells)
		if i == at {
			lines = append(lines, "> "+render.Inverted.Apply(ansi.Strip(line)))
		} else {
			lines = append(lines, "  "+line)
		}
	}
	if rows < len(p.rows) {
		return append(lines, render.Faint.Apply(fmt.Sprintf("  rows %d-%d of %d", first+1, first+rows, len(p.rows))))
	}
	return append(lines, "")
}

// panelFrameLines is the number of lines that a panel needs besides its rows: the header and the separator.
const panelFrameLines = 2

// allocateRows divides the available lines among the panels and returns the number of rows for each. A panel with 0
// rows is hidden. If not all panels fit, the panel with the selected row has priority, followed by the others in order.
func allocateRows(panels []panel, lines int, selectedID string) []int {
	rows := make([]int, len(panels))
	focus := max(0, slices.IndexFunc(panels, func(p panel) bool {
		return slices.ContainsFunc(p.rows, func(r panelRow) bool { return r.id == selectedID })
	}))
	admit := func(i int) {
		if rows[i] == 0 && len(panels[i].rows) > 0 && lines > panelFrameLines {
			rows[i], lines = 1, lines-panelFrameLines-1
		}
	}
	for i := range panels {
		admit(focus)
		admit(i)
	}
	for _, limited := range []bool{true, false} {
		for before := 0; before != lines; {
			before = lines
			for i, p := range panels {
				if lines > 0 && rows[i] > 0 && rows[i] < len(p.rows) && (!limited || p.softRowLimit == 0 || rows[i] < p.softRowLimit) {
					rows[i], lines = rows[i]+1, lines-1
				}
			}
		}
	}
	return rows
}

// drawPanels draws the panels one below the other, using at most the given number of lines.
func drawPanels(panels []panel, width, lines int, selectedID string, orders map[string]sortOrder) (all []string) {
	for i, rows := range allocateRows(panels, lines, selectedID) {
		if rows > 0 {
			all = append(all, panels[i].draw(width, rows, selectedID, orders[panels[i].name()])...)
		}
	}
	return all
}
