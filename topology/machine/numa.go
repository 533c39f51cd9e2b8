package machine

import (
	"slices"
	"strconv"
	"strings"
)

// maxDistanceNodes is the most NUMA nodes for which the table of distances between nodes is read. The table has a
// number for each pair, so a larger one is not worth reading. Linux's MAX_NUMNODES is 1024.
const maxDistanceNodes = 1024

// A numaNode is a NUMA node, a part of the machine's memory, while the machine is being read.
type numaNode struct {
	os        int
	ownCPUs   cpuSet // the online CPUs that the kernel assigns to the NUMA node
	localCPUs cpuSet // the CPUs to which the NUMA node's memory is local
	memory    int64
}

// numaNodes reads the NUMA nodes in ascending order. The memory of a node without CPUs is made local to the nearest
// CPUs according to the firmware's tables.
func (t machineFS) numaNodes(c cpuCensus, info cpuinfo) []*numaNode {
	numbers, ok := t.readList(nodeDir, "online")
	if !ok || numbers.empty() {
		numbers = t.numberedEntries("node", nodeDir)
	}
	hidden := t.gpuNodes(info)
	var nodes []*numaNode
	for n := range numbers.members {
		set, ok := t.readMask(nodePath(n), "cpumap")
		if !ok || hidden.has(n) || t.conflictsWithNodes(nodes, set) {
			continue
		}
		nodes = append(nodes, &numaNode{os: n, ownCPUs: set, localCPUs: set, memory: t.nodeMemory(n)})
	}
	t.widenByInitiators(nodes)
	t.widenByDistance(nodes, numbers.slice())
	for _, n := range nodes {
		n.ownCPUs, n.localCPUs = n.ownCPUs.and(c.described), n.localCPUs.and(c.described)
	}
	return nodes
}

// conflictsWithNodes reports whether a NUMA node's CPUs duplicate or partially overlap the CPUs of an earlier node.
// Some firmware lists every CPU in every node. Duplicates are legitimate only if the kernel's command line enables NUMA
// emulation.
func (t machineFS) conflictsWithNodes(nodes []*numaNode, set cpuSet) bool {
	for _, n := range nodes {
		if !n.ownCPUs.intersects(set) {
			continue
		}
		if n.ownCPUs.equal(set) {
			return !t.emulatesNodes()
		}
		if !n.ownCPUs.subsetOf(set) && !set.subsetOf(n.ownCPUs) {
			return true
		}
	}
	return false
}

// emulatesNodes reports whether the kernel's command line has "numa=fake=<N>U", which splits each NUMA node into N.
func (t machineFS) emulatesNodes() bool {
	line, _ := t.readSmall("proc/cmdline")
	_, arg, ok := strings.Cut(line, "numa=fake=")
	if !ok {
		return false
	}
	rest := strings.TrimLeft(arg, "0123456789")
	return len(rest) < len(arg) && strings.HasPrefix(rest, "U")
}

func (t machineFS) nodeMemory(node int) int64 {
	text, _ := t.readSmall(nodePath(node), "meminfo")
	return memTotal(text)
}

// memTotal reads the MemTotal line of a meminfo file, in bytes.
func memTotal(text string) int64 {
	_, rest, ok := strings.Cut(text, "MemTotal:")
	if !ok {
		return 0
	}
	kib, ok := leadingNumber(rest)
	if !ok || kib < 0 || kib > 1<<50 {
		return 0
	}
	return kib << 10
}

// gpuNodes returns the NUMA nodes that POWER machines make of GPU memory. Programs cannot allocate from them.
func (t machineFS) gpuNodes(info cpuinfo) cpuSet {
	var s cpuSet
	if !t.isPower(info) {
		return s
	}
	const dir = "proc/driver/nvidia/gpus"
	for _, gpu := range t.listDir(dir) {
		text, _ := t.readSmall(dir, gpu, "numa_status")
		if _, rest, ok := strings.Cut(text, "Node:"); ok {
			if n, ok := leadingNumber(rest); ok && n >= 0 && n < maxCPUs {
				s.add(int(n))
			}
		}
	}
	return s
}

// widenByInitiators applies the kernel's HMAT tables, by which a NUMA node's memory is also local to the CPUs of the
// nodes that access it best (its initiators). It prefers access1, which omits initiators that are not CPUs.
func (t machineFS) widenByInitiators(nodes []*numaNode) {
	for _, n := range slices.Concat(withCPUs(nodes), withoutCPUs(nodes)) {
		for _, access := range []string{"access1", "access0"} {
			dir := nodePath(n.os) + "/" + access + "/initiators"
			if !t.exists(dir) {
				continue
			}
			for i := range t.numberedEntries("node", dir).members {
				if k := slices.IndexFunc(nodes, func(o *numaNode) bool { return o.os == i }); k >= 0 && i != n.os {
					n.localCPUs = n.localCPUs.or(nodes[k].localCPUs)
				}
			}
			break
		}
	}
}

func withCPUs(nodes []*numaNode) []*numaNode {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *numaNode) bool { return n.ownCPUs.empty() })
}

func withoutCPUs(nodes []*numaNode) []*numaNode {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *numaNode) bool { return !n.ownCPUs.empty() })
}

// widenByDistance makes memory that is not yet local to any CPU local to the nearest NUMA nodes in the firmware's
// distance table, unless all nodes are equally far. The table has a column for every online node, including nodes that
// were dropped.
func (t machineFS) widenByDistance(nodes []*numaNode, online []int) {
	if len(online) > maxDistanceNodes || len(online) < 2 {
		return
	}
	for _, n := range nodes {
		if !n.localCPUs.empty() {
			continue
		}
		row := t.distanceRow(n.os)
		if len(row) < len(online) {
			continue
		}
		for _, near := range nearestNodes(n.os, nodes, online, row) {
			n.localCPUs = n.localCPUs.or(near.localCPUs)
		}
	}
}

func (t machineFS) distanceRow(node int) []int {
	text, _ := t.readSmall(nodePath(node), "distance")
	var row []int
	for _, f := range strings.Fields(text) {
		d, err := strconv.Atoi(f)
		if err != nil {
			return nil
		}
		row = append(row, d)
	}
	return row
}

func nearestNodes(self int, nodes []*numaNode, online, row []int) []*numaNode {
	var near []*numaNode
	least := 0
	for _, n := range nodes {
		col := slices.Index(online, n.os)
		if n.os == self || col < 0 {
			continue
		}
		switch d := row[col]; {
		case len(near) == 0 || d < least:
			near, least = []*numaNode{n}, d
		case d == least:
			near = append(near, n)
		}
	}
	if col := slices.Index(online, self); col < 0 || least <= row[col] || len(near) == len(online)-1 {
		return nil
	}
	return near
}
