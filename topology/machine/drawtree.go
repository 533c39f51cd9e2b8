package machine

import (
	"fmt"
	"slices"
	"strings"
)

// maxFullTreeCPUs is the largest machine that is drawn core by core. On larger machines, one line lists all cores of a
// last-level cache, and identical siblings are drawn once.
const maxFullTreeCPUs = 32

// A branch is a line of the drawn tree of the machine's components, together with its children. Branches with equal
// shape differ only in their numbers and sizes.
type branch struct {
	label    string
	shape    string
	noun     string
	cpus     []int
	children []branch
}

func (d *drawing) tree() {
	root := branch{children: d.groupIntoBranches(d.t.CPUs, treeLevels)}
	root.children = append(root.children, d.memoryOnlyNodes()...)
	d.branches(root.children, 0)
}

// A treeLevel is a kind of component, such as a core or a package, by which the drawing of the machine groups CPUs.
type treeLevel struct {
	noun       string
	pluralNoun string
	classOf    func(CPU) int
	name       func(*Topology, CPU) string
}

var treeLevels = []treeLevel{
	{"package", "packages", func(c CPU) int { return c.Package }, packageName},
	{"numa", "NUMA nodes", func(c CPU) int { return c.NUMA }, nodeName},
	{"llc", "last-level caches", func(c CPU) int { return c.LLC }, llcName},
	{"core", "cores", func(c CPU) int { return c.Core }, coreName},
}

// groupIntoBranches groups CPUs by the coarsest of the remaining levels. A NUMA node inside a cache thus appears below
// the cache, and a node that spans packages appears above them.
func (d *drawing) groupIntoBranches(cpus []CPU, levels []treeLevel) []branch {
	if len(levels) == 0 {
		return nil
	}
	best := 0
	for i := range levels {
		if len(groupCPUs(cpus, levels[i].classOf)) < len(groupCPUs(cpus, levels[best].classOf)) {
			best = i
		}
	}
	level := levels[best]
	rest := slices.Delete(slices.Clone(levels), best, best+1)
	if level.noun == "core" && len(d.t.CPUs) > maxFullTreeCPUs {
		return []branch{coresBranch(cpus)}
	}
	var out []branch
	for _, class := range groupCPUs(cpus, level.classOf) {
		b := branch{noun: level.noun, cpus: osNumbers(class), children: d.groupIntoBranches(class, rest)}
		b.label = fmt.Sprintf("%s %d", level.noun, level.classOf(class[0]))
		if detail := level.name(d.t, class[0]); detail != "" {
			b.label += "  " + detail
		}
		b.shape = level.noun + shapes(b.children)
		if len(b.children) == 0 {
			b.label += "  CPU " + FormatList(b.cpus)
			b.shape += fmt.Sprint(len(b.cpus))
		}
		out = append(out, b)
	}
	return out
}

func groupCPUs(cpus []CPU, of func(CPU) int) [][]CPU {
	var out [][]CPU
	at := map[int]int{}
	for _, c := range cpus {
		i, ok := at[of(c)]
		if !ok {
			i = len(out)
			at[of(c)] = i
			out = append(out, nil)
		}
		out[i] = append(out[i], c)
	}
	return out
}

func osNumbers(cpus []CPU) []int {
	out := make([]int, len(cpus))
	for i, c := range cpus {
		out[i] = c.OS
	}
	return out
}

func shapes(bs []branch) string {
	var s strings.Builder
	for _, b := range bs {
		s.WriteString("(" + b.shape + ")")
	}
	return s.String()
}

// coresBranch returns one line of the drawing that summarises all cores of the given CPUs.
func coresBranch(cpus []CPU) branch {
	cores := groupCPUs(cpus, func(c CPU) int { return c.Core })
	label := plural(len(cores), "core")
	if per := len(cpus) / len(cores); per > 1 && per*len(cores) == len(cpus) {
		label += fmt.Sprintf(" x %d threads", per)
	}
	if k := coreName(nil, cpus[0]); k != "" && !slices.ContainsFunc(cpus, func(c CPU) bool { return c.Kind != cpus[0].Kind }) {
		label += ", " + k
	}
	ns := osNumbers(cpus)
	return branch{noun: "core", label: label + "  CPU " + FormatList(ns), shape: label, cpus: ns}
}

func coreName(_ *Topology, c CPU) string {
	if c.Kind == KindUniform {
		return ""
	}
	return c.Kind.String()
}

func packageName(*Topology, CPU) string { return "" }

// nodeName describes the NUMA node that the kernel puts the CPU in, with the size of its memory.
func nodeName(t *Topology, c CPU) string {
	if c.Node < 0 {
		return "no node"
	}
	name := fmt.Sprintf("node %d", c.Node)
	i := slices.IndexFunc(t.Nodes, func(n Node) bool { return n.OS == c.Node })
	switch {
	case i < 0:
		name += ", memory not usable"
	case t.Nodes[i].Memory > 0:
		name += ", " + bytesText(t.Nodes[i].Memory)
	}
	return name
}

func llcName(t *Topology, c CPU) string {
	i := slices.IndexFunc(t.LLCs, func(l Cache) bool { return slices.Contains(l.CPUs, c.OS) })
	if i < 0 {
		return "cache unknown"
	}
	name := cacheName(t.LLCs[i].Level, t.LLCs[i].Type)
	if t.LLCs[i].Size > 0 {
		name += " " + bytesText(t.LLCs[i].Size)
	}
	return name
}

// memoryOnlyNodes returns a branch for each NUMA node that has no usable CPU and so contributes only memory.
func (d *drawing) memoryOnlyNodes() []branch {
	var out []branch
	for _, n := range d.t.Nodes {
		if slices.ContainsFunc(d.t.CPUs, func(c CPU) bool { return c.Node == n.OS }) {
			continue
		}
		b := branch{noun: "memory", shape: "memory", label: fmt.Sprintf("memory  node %d, %s", n.OS, bytesText(n.Memory)), cpus: []int{}}
		if len(n.CPUs) > 0 && len(n.CPUs) < len(d.t.CPUs) {
			b.label += ", near CPU " + shortList(n.CPUs)
		}
		out = append(out, b)
	}
	return out
}

// branches draws sibling components of the machine, with their children. On a large machine it draws only the first of
// several consecutive siblings with the same structure.
func (d *drawing) branches(bs []branch, depth int) {
	const runs = 3 // fewer than this many equal siblings in a row are all drawn
	indent := strings.Repeat("  ", depth)
	for i := 0; i < len(bs); {
		run := 1
		for i+run < len(bs) && bs[i+run].shape == bs[i].shape {
			run++
		}
		drawn := run
		if len(d.t.CPUs)+len(d.t.Nodes) > maxFullTreeCPUs && run >= runs {
			drawn = 1
		}
		for _, b := range bs[i : i+drawn] {
			d.line("%s%s", indent, b.label)
			d.branches(b.children, depth+1)
		}
		if more := run - drawn; more > 0 {
			var cpus cpuSet
			for _, b := range bs[i+drawn : i+run] {
				cpus = cpus.or(setOf(b.cpus))
			}
			s := fmt.Sprintf("... and %d more like it", more)
			if !cpus.empty() {
				s += ": CPU " + shortList(cpus.slice())
			}
			d.line("%s%s", indent, s)
		}
		i += run
	}
}

// maxMatrixSize is the maximum number of rows and columns in the drawn matrix of distances between CPUs. At two
// characters per column, plus labels, it fits in 80 columns.
const maxMatrixSize = 24

// levelLetters holds the letter that stands for each distance in the drawn matrix.
var levelLetters = [...]byte{LevelSelf: '.', LevelCore: 'c', LevelLLC: 'l', LevelNUMA: 'n', LevelSocket: 's', LevelHost: 'h'}

// matrix draws the matrix of distances. Its rows are CPUs or, on a larger machine, the smallest groups of CPUs of which
// there are at most maxMatrixSize.
func (d *drawing) matrix() {
	t := d.t
	noun, nouns, groups := "CPU", "CPUs", groupCPUs(t.CPUs, func(c CPU) int { return c.OS })
	for i := len(treeLevels) - 1; i >= 0 && len(groups) > maxMatrixSize; i-- {
		if g := groupCPUs(t.CPUs, treeLevels[i].classOf); len(g) < len(groups) {
			noun, nouns, groups = treeLevels[i].noun, treeLevels[i].pluralNoun, g
		}
	}
	left := 0
	if len(groups) > maxMatrixSize {
		left = len(groups) - maxMatrixSize
		groups = groups[:maxMatrixSize]
	}
	d.line("levels between %s: c core, l llc, n numa, s socket, h host", nouns)
	names := make([]string, len(groups))
	label := 0
	for i, g := range groups {
		names[i] = groupName(noun, i, g)
		label = max(label, len(names[i]))
	}
	for i, g := range groups {
		var row strings.Builder
		for j, h := range groups {
			letter := levelLetters[g[0].Distance(h[0])]
			if i == j {
				letter = levelLetters[LevelSelf]
			}
			fmt.Fprintf(&row, " %c", letter)
		}
		d.line("  %-*s %s", label, names[i], row.String())
	}
	if left > 0 {
		d.line("  ... and %d more", left)
	}
}

func groupName(noun string, i int, g []CPU) string {
	const most = 24
	if noun == "CPU" {
		return fmt.Sprint(g[0].OS)
	}
	s := fmt.Sprintf("%d: CPU %s", i, FormatList(osNumbers(g)))
	if len(s) > most {
		s = s[:strings.LastIndexByte(s[:most-3], ',')+1] + "..."
		if strings.HasPrefix(s, "...") {
			s = fmt.Sprintf("%d: %d CPUs", i, len(g))
		}
	}
	return s
}
