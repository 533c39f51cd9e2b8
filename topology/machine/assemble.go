package machine

import (
	"cmp"
	"slices"
)

// A machine holds everything that was read from sys and proc, before it becomes a Topology.
type machine struct {
	census      cpuCensus
	regions     *regionFamily
	nodes       []*numaNode
	grantedMems cpuSet // the NUMA nodes that the process may allocate from; nil for all
	usable      cpuSet
	kinds       map[int]CoreKind
	memory      int64
	noCache     bool // the machine's files describe no CPU cache at all
}

// assemble builds the Topology. It numbers the components that the usable CPUs share, and lists the packages (sockets),
// NUMA nodes and caches.
func (m *machine) assemble() *Topology {
	t := &Topology{Memory: m.memory}
	all := m.census.described
	nodes := m.grantedNodes()
	m.noCache = !slices.ContainsFunc(m.regions.regions, func(r *region) bool { return r.dataCacheLevel() > 0 })

	cpus := m.usable.slice()
	core, pkg, node := make([]int, len(cpus)), make([]int, len(cpus)), make([]int, len(cpus))
	ids := map[*region]int{}
	id := func(r *region) int {
		if _, ok := ids[r]; !ok {
			ids[r] = len(ids)
		}
		return ids[r]
	}
	for i, cpu := range cpus {
		// A CPU that belongs to no core is its own core. CPUs that belong to no package form one undescribed package.
		core[i] = -1 - cpu
		if r := m.regions.outermost(cpu, isKind(regionCore)); r != nil {
			core[i] = id(r)
		}
		pkg[i] = -1
		if r := m.regions.outermost(cpu, isKind(regionPackage)); r != nil {
			pkg[i] = id(r)
		}
		node[i] = m.nodeOf(cpu)
	}
	pkg = splitCrossing(pkg, core)
	numa := splitCrossing(splitCrossing(node, core), pkg)
	llc := m.labelByLLC(cpus, core, pkg, numa, id)
	llc = splitCrossing(splitCrossing(llc, core), pkg)
	numa = splitCrossing(numa, llc)

	t.CPUs = make([]CPU, len(cpus))
	for i, cpu := range cpus {
		t.CPUs[i] = CPU{OS: cpu, Core: core[i], LLC: llc[i], NUMA: numa[i], Package: pkg[i], Node: node[i], Kind: m.kinds[cpu]}
	}
	renumberDensely(t.CPUs)
	t.buildIndex()
	m.listComponents(t, nodes, all)
	return t
}

func isKind(k regionKind) func(*region) bool {
	return func(r *region) bool { return r.kind == k }
}

// grantedNodes returns the NUMA nodes from which the process's cpuset lets it allocate memory. A machine without NUMA
// is one node. A cpuset that grants no existing node is invalid, and is ignored.
func (m *machine) grantedNodes() []*numaNode {
	if len(m.nodes) == 0 {
		m.nodes = []*numaNode{{ownCPUs: m.census.described, localCPUs: m.census.described, memory: m.memory}}
	}
	if m.grantedMems == nil {
		return m.nodes
	}
	kept := slices.DeleteFunc(slices.Clone(m.nodes), func(n *numaNode) bool { return !m.grantedMems.has(n.os) })
	if len(kept) == 0 {
		return m.nodes
	}
	return kept
}

// nodeOf returns the number of the smallest NUMA node that has this CPU. It ignores whether the process may use that
// node's memory, because a restriction on allocation does not change distances.
func (m *machine) nodeOf(cpu int) int {
	best := -1
	var set cpuSet
	for _, n := range m.nodes {
		if n.ownCPUs.has(cpu) && (best < 0 || n.ownCPUs.subsetOf(set)) {
			best, set = n.os, n.ownCPUs
		}
	}
	return best
}

// labelByLLC returns a number for each CPU that identifies its last-level cache. If the machine describes no cache at
// all, the smaller of NUMA node and package stands in, as in the Linux scheduler (cpu_coregroup_mask). If only some
// CPUs lack a cache, each of them counts as sharing one with its own core only.
func (m *machine) labelByLLC(cpus, core, pkg, numa []int, id func(*region) int) []int {
	llc := make([]int, len(cpus))
	if m.noCache {
		copy(llc, finerLabels(pkg, numa))
		return llc
	}
	for i, cpu := range cpus {
		llc[i] = -1 - (core[i]+maxCPUs)*2 // unique per core, and distinct from the number of every real cache
		if r := m.regions.lastLevelCache(cpu); r != nil {
			llc[i] = id(r)
		}
	}
	return llc
}

// splitCrossing takes two groupings of the CPUs, labels and other, each with one group number per CPU. It splits each
// group of labels that partially overlaps a group of other, and returns the new group numbers. Distances are an
// ultrametric only if all groups nest, which they already do on a machine that is described correctly.
func splitCrossing(labels, other []int) []int {
	type pair struct{ a, b int }
	size, otherSize, joint := map[int]int{}, map[int]int{}, map[pair]int{}
	for i, a := range labels {
		size[a]++
		otherSize[other[i]]++
		joint[pair{a, other[i]}]++
	}
	out, fresh := make([]int, len(labels)), map[pair]int{}
	unused := min(0, slices.Min(labels)) - 1
	for i, a := range labels {
		p := pair{a, other[i]}
		out[i] = a
		if n := joint[p]; n < size[a] && n < otherSize[other[i]] {
			if _, ok := fresh[p]; !ok {
				fresh[p] = unused - len(fresh)
			}
			out[i] = fresh[p]
		}
	}
	return out
}

// finerLabels takes two groupings of the CPUs, each with one group number per CPU. It returns a grouping in which each
// CPU gets the smaller of its two groups.
func finerLabels(a, b []int) []int {
	sizeA, sizeB := map[int]int{}, map[int]int{}
	for i := range a {
		sizeA[a[i]]++
		sizeB[b[i]]++
	}
	type class struct {
		second bool
		label  int
	}
	ids := map[class]int{}
	out := make([]int, len(a))
	for i := range a {
		c := class{label: a[i]}
		if sizeB[b[i]] < sizeA[a[i]] {
			c = class{true, b[i]}
		}
		if _, ok := ids[c]; !ok {
			ids[c] = len(ids)
		}
		out[i] = ids[c]
	}
	return out
}

// renumberDensely renumbers the Core, LLC, NUMA and Package fields from 0, in order of first appearance, and numbers
// the threads of each core.
func renumberDensely(cpus []CPU) {
	for _, field := range []func(*CPU) *int{
		func(c *CPU) *int { return &c.Core },
		func(c *CPU) *int { return &c.LLC },
		func(c *CPU) *int { return &c.NUMA },
		func(c *CPU) *int { return &c.Package },
	} {
		ids := map[int]int{}
		for i := range cpus {
			p := field(&cpus[i])
			if _, ok := ids[*p]; !ok {
				ids[*p] = len(ids)
			}
			*p = ids[*p]
		}
	}
	threads := map[int]int{}
	for i := range cpus {
		cpus[i].Thread = threads[cpus[i].Core]
		threads[cpus[i].Core]++
	}
}

// listComponents fills in the packages (sockets), NUMA nodes and caches of t.
func (m *machine) listComponents(t *Topology, nodes []*numaNode, all cpuSet) {
	attached := make([]cpuSet, len(nodes))
	for i, n := range nodes {
		attached[i] = n.localCPUs
		if n.localCPUs.empty() || m.regions.crosses(n.localCPUs) {
			attached[i] = m.regions.smallestCover(n.localCPUs, all)
		}
		t.Nodes = append(t.Nodes, Node{OS: n.os, CPUs: m.usableLocalCPUs(n.localCPUs, attached[i]), Memory: n.memory})
	}
	last := map[*region]bool{}
	for cpu := range all.members {
		if r := m.regions.lastLevelCache(cpu); r != nil {
			last[r] = true
		}
	}
	for _, r := range m.sortedRegions() {
		if !m.isVisible(r, attached) {
			continue
		}
		cpus := r.set.and(m.usable).slice()
		if r.kind == regionPackage {
			t.Packages = append(t.Packages, Package{OS: r.os, CPUs: cpus})
		}
		if level := r.cacheLevel(); level > 0 {
			c := Cache{Level: level, Type: r.typ, Size: r.size, Line: r.lineSize, CPUs: cpus}
			t.Caches = append(t.Caches, c)
			if last[r] {
				t.LLCs = append(t.LLCs, c)
			}
		}
	}
	if len(t.Packages) == 0 {
		t.Packages = []Package{{OS: -1, CPUs: m.usable.slice()}}
	}
}

// usableLocalCPUs returns the usable CPUs to which a NUMA node's memory is local. These are the CPUs that the node
// lists or, if that list splits a package or cache, the CPUs of the smallest component of the machine that contains the
// list.
func (m *machine) usableLocalCPUs(local, attached cpuSet) []int {
	if local.empty() {
		return []int{}
	}
	return attached.and(m.usable).slice()
}

// isVisible reports whether a component of the machine, such as a cache or package, is visible to this process. It is
// if it has a usable CPU, or holds the memory of a NUMA node that the process may use. If several components have
// exactly the node's CPUs, the outermost of them holds the memory.
func (m *machine) isVisible(r *region, attached []cpuSet) bool {
	if r.set.intersects(m.usable) {
		return true
	}
	for _, a := range attached {
		if !a.subsetOf(r.set) {
			continue
		}
		if !r.set.subsetOf(a) || m.isOutermost(r) {
			return true
		}
	}
	return false
}

func (m *machine) isOutermost(r *region) bool {
	for _, other := range m.regions.byCPU[r.set.first()] {
		if other.kind < r.kind && other.kind != regionGroup && other.set.equal(r.set) {
			return false
		}
	}
	return true
}

// sortedRegions returns the machine's cores, caches and other groups of CPUs (regions), sorted by first CPU, and then
// from outer to inner.
func (m *machine) sortedRegions() []*region {
	return slices.SortedStableFunc(slices.Values(m.regions.regions), func(a, b *region) int {
		return cmp.Or(cmp.Compare(a.set.first(), b.set.first()), cmp.Compare(a.kind, b.kind))
	})
}
