package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/filchsched/filch/node/control"
)

// This file renders what members announce of their machines, for "filch nodes" and "filch top". The rank of each cell puts the node in most trouble first.

// presentGauges returns a copy of a member's gauges; none of a member that is gone.
func presentGauges(m *control.Member) control.Gauges {
	if m.Gauges == nil || m.State == control.StateFailed || m.State == control.StateLeft {
		return control.Gauges{}
	}
	return *m.Gauges
}

func cpuCell(g *control.Gauges, meter int) cell {
	if g.CPUPercent == nil {
		return noValue
	}
	return percentCell(float64(*g.CPUPercent)/100, meter, cyan)
}

// memoryShare returns how much of the machine's memory is in use, from 0 to 1.
func memoryShare(g *control.Gauges) (share float64, known bool) {
	return float64(g.MemoryBytes) / float64(max(1, g.MemoryBytes+g.MemoryFreeBytes)), g.MemoryBytes > 0
}

// memoryCell is for the machine's memory in use and all of it, or else what the member offers to tasks.
func memoryCell(m *control.Member, g *control.Gauges) cell {
	share, known := memoryShare(g)
	switch {
	case known:
		return cell{fullnessTint(share).on(inUnits(g.MemoryBytes)) + "/" + inUnits(g.MemoryBytes+g.MemoryFreeBytes), share}
	case m.MemoryBytes > 0:
		return cell{"-/" + inUnits(m.MemoryBytes), noValue.rank}
	}
	return noValue
}

// diskCell is for the free bytes of a disk, with a mark if it fills up.
func diskCell(g *control.Gauges) cell {
	switch free := float64(g.DiskFreeBytes); {
	case g.DiskSizeBytes == 0:
		return noValue
	case g.DiskFilling:
		return cell{red.on(inUnits(g.DiskFreeBytes) + "!"), 1 / (1 + free)}
	default:
		return cell{inUnits(g.DiskFreeBytes), -free}
	}
}

func diskOutlook(g *control.Gauges) string {
	text := inUnits(g.DiskFreeBytes) + " of " + inUnits(g.DiskSizeBytes) + " free"
	if g.DiskFullSeconds != nil {
		text += ", full in about " + roundly(*g.DiskFullSeconds)
	}
	return text
}

func speedCell(g *control.Gauges) cell {
	if g.Speed == nil {
		return noValue
	}
	c := cell{fmt.Sprintf("%.2f", *g.Speed), -*g.Speed}
	if g.Slow {
		c.text = red.on(c.text + "!")
	}
	return c
}

func loadCell(m *control.Member) cell {
	if m.State == control.StateFailed {
		return noValue
	}
	c := cell{text: strings.TrimSuffix(loadOf(*m), " surplus"), rank: noValue.rank}
	if m.Load != nil {
		c.rank = m.Load.QueuedCoreSeconds
	}
	return c
}

// heldCell counts the devices that are held, and all.
func heldCell(g *control.Gauges) cell {
	if len(g.Devices) == 0 {
		return noValue
	}
	held := 0
	for _, d := range g.Devices {
		if d.Held {
			held++
		}
	}
	return cell{fmt.Sprintf("%d/%d", held, len(g.Devices)), float64(held)}
}

// holdings returns a node's devices, with those of one kind and one holder as one entry: gpu=0,1.
func holdings(g *control.Gauges) (all []control.HeldDevice) {
next:
	for _, d := range g.Devices {
		kind, index, _ := strings.Cut(d.Name, "=")
		for i := range all {
			if same := &all[i]; strings.HasPrefix(same.Name, kind+"=") && same.Held == d.Held && same.Job == d.Job && same.For == d.For {
				same.Name += "," + index
				continue next
			}
		}
		all = append(all, d)
	}
	return all
}

// holderOf names the job that has a device.
func holderOf(d control.HeldDevice) string {
	if !d.Held {
		return "free"
	}
	return cmp.Or(d.Job, "held")
}

// holdersCell names the holders of a node's devices: "0,1 train (vision); 2 free".
func holdersCell(g *control.Gauges) cell {
	var parts, free []string
	for _, d := range holdings(g) {
		part := strings.TrimPrefix(d.Name, "gpu=") + " " + holderOf(d)
		if d.For != "" {
			part += " (" + d.For + ")"
		}
		if d.Held {
			parts = append(parts, part)
		} else {
			free = append(free, part)
		}
	}
	return cell{textCell(strings.Join(append(parts, free...), "; ")).text, heldCell(g).rank}
}
