package node

import (
	"context"
	"os"
	"slices"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/store"
)

// This file tells what is in use of a node's machine: CPUs, memory, disks and devices, by tasks or other programs.

// use returns what is in use now, with all devices still without the tasks that have them.
func (n *Node) use(ctx context.Context) *control.Use {
	u := &control.Use{CPUPercent: n.work.cpus.Percent(ctx), Disks: n.disks(), Devices: []control.Device{}}
	if all, free := proc.MachineMemory(); all > 0 {
		u.MemoryBytes, u.MemoryFreeBytes = all-free, free
	}
	for _, s := range n.config.supplies {
		for _, index := range s.Indices {
			u.Devices = append(u.Devices, control.Device{Name: proc.DeviceName(s.Name, index), Job: -1})
		}
	}
	return u
}

// disks returns those that the node and the commands on it write to.
func (n *Node) disks() []control.Disk {
	all := []control.Disk{}
	for _, d := range []control.Disk{{For: control.DiskOfNode, Path: n.self.dir}, {For: control.DiskOfTasks, Path: os.TempDir()}} {
		var err error
		if d.Path != "" {
			d.SizeBytes, d.FreeBytes, err = store.DiskOf(d.Path)
		}
		const meanwhile = 64 << 20 // bytes that may be written between two looks at one disk
		same := func(o control.Disk) bool {
			return o.SizeBytes == d.SizeBytes && max(o.FreeBytes-d.FreeBytes, d.FreeBytes-o.FreeBytes) < meanwhile
		}
		switch k := slices.IndexFunc(all, same); {
		case d.Path == "" || err != nil || d.SizeBytes == 0:
		case k >= 0:
			all[k].For += ", " + d.For
		default:
			all = append(all, d)
		}
	}
	return all
}

// holds records that a task of Activity.Jobs has devices. seen: the request may know more of the job than its name.
func holds(u *control.Use, t *control.ActiveTask, tenant string, seen bool) {
	for i := range u.Devices {
		if d := &u.Devices[i]; slices.Contains(t.Devices, d.Name) {
			if d.Job = t.Job; seen {
				d.Task, d.Tenant = t.Task, tenant
			}
		}
	}
}

// findOthers looks which devices without a task here other filches on this machine have.
func (n *Node) findOthers(u *control.Use) {
	for _, s := range n.config.supplies {
		var free []int
		for _, index := range s.Indices {
			if k := slices.IndexFunc(u.Devices, func(d control.Device) bool { return d.Name == proc.DeviceName(s.Name, index) }); u.Devices[k].Job < 0 {
				free = append(free, index)
			}
		}
		for _, index := range proc.Taken(s.Name, free) {
			k := slices.IndexFunc(u.Devices, func(d control.Device) bool { return d.Name == proc.DeviceName(s.Name, index) })
			u.Devices[k].Other = true
		}
	}
}
