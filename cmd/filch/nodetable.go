package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/filchsched/filch/node/control"
)

var nodeColumns = []column{
	{head: "NAME", yield: itsMiddle}, {head: "STATE"}, {head: "LEVEL", spare: 5}, {head: "RTT", spare: 6}, {head: "CORES"}, {head: "FREE"}, {head: "LOAD", spare: 2},
	{head: "SPEED", spare: 1}, {head: "CPU", spare: 1}, {head: "MEMORY", spare: 1}, {head: "DISK", spare: 1}, {head: "GPUS", spare: 1, ifAny: true},
	{head: "HAS", yield: itsEnd, spare: 7, ifAny: true}, {head: "ARCH", spare: 9}, {head: "KINDS", spare: 8}, {head: "AGE", spare: 10},
	{head: "LABELS", yield: itsEnd, spare: 4, ifAny: true}, {head: "ADDRESS", spare: 7}, {head: "ID", spare: 11},
}

// nodeCells are those of nodeColumns.
func nodeCells(m *control.Member) []cell {
	g := presentGauges(m)
	measured := func(text string, value *float64) cell {
		if value == nil {
			return noValue
		}
		return cell{text, *value}
	}
	free, state := noValue, stateCell(m.State)
	if m.FreeCores != nil {
		free = countCell(*m.FreeCores)
	}
	state.rank = float64(slices.Index([]string{control.StateAlive, control.StateLeft, control.StateSuspect, control.StateFailed}, m.State))
	return []cell{
		textCell(m.Name), state, textCell(levelOf(*m)), measured(rttOf(*m), m.RTTSeconds), {number(m.Cores), float64(m.Cores)}, free, {loadOf(*m), loadCell(m).rank},
		speedCell(&g), cpuCell(&g, 0), memoryCell(m, &g), diskCell(&g), heldCell(&g),
		textCell(strings.Join(m.Has, " ")), textCell(m.Arch), textCell(strings.Join(m.Kinds, ",")), measured(ageOf(*m), m.AgeSeconds),
		textCell(labelsOf(*m)), textCell(addressOf(*m)), textCell(m.ID),
	}
}

// nodeTable draws members: a row for each, their devices with the holders, disks that fill up, and a line of totals.
func (p paper) nodeTable(members []control.Member) string {
	var rows, devices [][]cell
	notes := ""
	for i := range members {
		m := &members[i]
		rows = append(rows, nodeCells(m))
		g := presentGauges(m)
		for _, d := range holdings(&g) {
			devices = append(devices, []cell{textCell(d.Name), textCell(m.Name), textCell(holderOf(d)), textCell(d.For)})
		}
		if g.DiskFilling {
			notes += fmt.Sprintf("the disk of %s is filling up: %s\n", plain(m.Name), diskOutlook(&g))
		}
	}
	text := p.table(nodeColumns, rows)
	if len(devices) > 0 {
		text += "\n" + p.table([]column{{head: "DEVICES", yield: itsEnd}, {head: "NODE", yield: itsMiddle}, {head: "JOB", yield: itsMiddle}, {head: "FOR", yield: itsMiddle}}, devices) + "\n"
	}
	return text + notes + totals(members)
}

// A nodeOrder is the value of --sort: the head of a column in lower case; "": by name.
type nodeOrder string

// nodeOrders lists the values of --sort.
func nodeOrders() (all []string) {
	for _, c := range nodeColumns {
		all = append(all, strings.ToLower(c.head))
	}
	return all
}

// String implements pflag.Value.
func (o *nodeOrder) String() string { return string(*o) }

// Set implements pflag.Value.
func (o *nodeOrder) Set(s string) error {
	if s = strings.ToLower(s); !slices.Contains(nodeOrders(), s) {
		return fmt.Errorf("there is no such column: give one of %s", strings.Join(nodeOrders(), ", "))
	}
	*o = nodeOrder(s)
	return nil
}

// Type implements pflag.Value.
func (*nodeOrder) Type() string { return "column" }

// sort orders members by the column.
func (o nodeOrder) sort(members []control.Member) {
	at := slices.Index(nodeOrders(), string(o))
	if at < 0 {
		return
	}
	keys := make(map[string]cell, len(members))
	for i := range members {
		keys[members[i].ID] = nodeCells(&members[i])[at]
	}
	slices.SortStableFunc(members, func(a, b control.Member) int { return keys[a.ID].compare(keys[b.ID]) })
}
