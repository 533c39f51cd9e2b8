package top

import (
	"fmt"
	"slices"
	"strings"

	"github.com/charmbracelet/x/ansi"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/node/control"
)

// This file lays the tables of "filch top" out on a screen. It has no clock and asks no node.

// A panel is one table on the screen.
type panel struct {
	columns       []render.Column // the head of the first one names the panel
	rows          []panelRow
	preferredRows int // rows that it shows while other panels lack room; 0: an equal share
}

func (p *panel) name() string { return p.columns[0].Head }

// A panelRow is a row of a panel, with what keys need to know of it.
type panelRow struct {
	id           string // the same from reading to reading, and unique on the screen
	cells        []render.Cell
	detailScreen *screenState    // with Enter; nil: nothing
	job          *control.Job    // for x and R
	homeNode     string          // of job
	node         *control.Member // for c and d
}

// A sorting is the order of a panel's rows.
type sortOrder struct {
	column   string // the head of a column; "": the panel's own order
	reversed bool
}

// filterAndSort keeps the rows that contain a text, and sorts them.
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

// leftMargin is the width left of the rows, for the mark of the chosen one.
const leftMargin = 2

// layoutColumns returns those of the panel's columns on a screen. The sorted column has room for its arrow.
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

// draw returns the heads and so many rows, the chosen one among them. A last line counts the rows that are left out, in place of the blank one between panels.
func (p *panel) draw(width, rows int, selectedID string, s sortOrder) (lines []string) {
	columns, widths := p.layoutColumns(width, s)
	lines = []string{strings.Repeat(" ", leftMargin) + render.Bold.Apply(render.RowLine(columns, widths, render.HeadCells(columns)))}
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

// panelFrameLines is how many lines a panel has beside its rows.
const panelFrameLines = 2

// allocateRows returns how many rows each panel gets of a screen's lines; 0: it is left out. A screen without room for a row of each keeps the panel with the
// chosen row, and then the first ones.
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
				if lines > 0 && rows[i] > 0 && rows[i] < len(p.rows) && (!limited || p.preferredRows == 0 || rows[i] < p.preferredRows) {
					rows[i], lines = rows[i]+1, lines-1
				}
			}
		}
	}
	return rows
}

// drawPanels returns at most so many lines.
func drawPanels(panels []panel, width, lines int, selectedID string, orders map[string]sortOrder) (all []string) {
	for i, rows := range allocateRows(panels, lines, selectedID) {
		if rows > 0 {
			all = append(all, panels[i].draw(width, rows, selectedID, orders[panels[i].name()])...)
		}
	}
	return all
}
