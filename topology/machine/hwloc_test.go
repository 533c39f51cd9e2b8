//go:build system

package machine_test

import (
	"bufio"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
	"github.com/filchsched/filch/topology"
	"github.com/filchsched/filch/topology/machine"
)

// These tests read dumps of real machines, with hwloc's answers, from the directory that FILCH_FIXTURES names. hwloc is
// the reference: packages, NUMA nodes, last-level caches, cores and usable CPUs must be the same, and so must the CPUs
// that share them.

func hwlocDumps(t *testing.T) string {
	dir := os.Getenv("FILCH_FIXTURES")
	steady.OnRequest(t, dir != "", "set FILCH_FIXTURES to a directory whose subdirectory hwloc has hwloc's recorded machines")
	return filepath.Join(dir, "hwloc")
}

// A hwlocAnswer is the content of lstopo's console output.
type hwlocAnswer struct {
	packages, nodes, cores, cpus int
	// By object type, the objects of each PU: PU number -> object number. llc is the
	// outermost cache of each PU.
	share map[string]map[int]int
}

var (
	depthLine  = regexp.MustCompile(`depth -?\d+:\s+(\d+) (\w+)`)
	objectLine = regexp.MustCompile(`^( *)(\w+)(?:\(\w+\))? L#(\d+)(?: \(P#(-?\d+))?`)
	dataCache  = regexp.MustCompile(`^L\d(d?)Cache$`)
)

func parseAnswer(text string) hwlocAnswer {
	a := hwlocAnswer{share: map[string]map[int]int{"Package": {}, "Core": {}, "llc": {}, "numa": {}}}
	type open struct {
		indent int
		typ    string
		id     int
	}
	var stack []open
	nodes := map[int]int{} // indent of the parent -> number of its first node
	lines := bufio.NewScanner(strings.NewReader(text))
	lines.Buffer(nil, 1<<20)
	for id := 0; lines.Scan(); id++ {
		if m := depthLine.FindStringSubmatch(lines.Text()); m != nil {
			a.count(m[2], m[1])
			continue
		}
		m := objectLine.FindStringSubmatch(lines.Text())
		if m == nil {
			continue
		}
		indent := len(m[1])
		for len(stack) > 0 && stack[len(stack)-1].indent >= indent {
			delete(nodes, stack[len(stack)-1].indent)
			stack = stack[:len(stack)-1]
		}
		if m[2] == "NUMANode" {
			parent := -1
			if len(stack) > 0 {
				parent = stack[len(stack)-1].indent
			}
			if _, ok := nodes[parent]; !ok {
				nodes[parent] = id
			}
			continue
		}
		stack = append(stack, open{indent, m[2], id})
		if m[2] != "PU" {
			continue
		}
		pu, _ := strconv.Atoi(m[4])
		if n, ok := nodes[-1]; ok {
			a.share["numa"][pu] = n
		}
		for _, o := range stack {
			switch {
			case o.typ == "Package" || o.typ == "Core":
				a.share[o.typ][pu] = o.id
			case dataCache.MatchString(o.typ):
				if _, ok := a.share["llc"][pu]; !ok {
					a.share["llc"][pu] = o.id
				}
			}
			if n, ok := nodes[o.indent]; ok {
				a.share["numa"][pu] = n
			}
		}
	}
	return a
}

func (a *hwlocAnswer) count(typ, number string) {
	n, _ := strconv.Atoi(number)
	switch typ {
	case "Package":
		a.packages = n
	case "NUMANode":
		a.nodes = n
	case "Core":
		a.cores = n
	case "PU":
		a.cpus = n
	}
}

func TestAgreesWithHwloc(t *testing.T) {
	dir := hwlocDumps(t)
	tests, _ := filepath.Glob(filepath.Join(dir, "*.test"))
	steady.OnRequest(t, len(tests) > 0, "put hwloc's tests beside its recorded machines")
	for _, test := range tests {
		name := strings.TrimSuffix(filepath.Base(test), ".test")
		spec := readSpec(t, test)
		if spec["options"] != "" || strings.Contains(spec["env"], "NODE") {
			continue // hwloc gave its answer under options that filch does not have
		}
		answer, err := os.ReadFile(filepath.Join(dir, spec["target"]))
		if err != nil || !strings.HasSuffix(spec["target"], ".console") {
			continue // there is no answer in the format that this test reads
		}
		t.Run(name, func(t *testing.T) {
			top, err := topology.ReadRoot(filepath.Join(dir, spec["source"]))
			if err != nil {
				t.Fatal(err)
			}
			machine.CheckInvariants(t, top)
			compareWithHwloc(t, top, parseAnswer(string(answer)))
		})
	}
}

// readSpec reads the "key: value" lines that describe a dump.
func readSpec(t *testing.T, name string) map[string]string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	spec := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if key, value, ok := strings.Cut(line, ":"); ok && line[0] != '#' {
			spec[key] += strings.TrimSpace(value)
		}
	}
	return spec
}

func compareWithHwloc(t *testing.T, top *machine.Topology, want hwlocAnswer) {
	t.Helper()
	for _, c := range []struct {
		what      string
		got, want int
	}{
		{"usable CPUs", len(top.CPUs), want.cpus},
		{"NUMA nodes", len(top.Nodes), want.nodes},
		{"packages", len(top.Packages), max(1, want.packages)},
		{"cores", top.Cores(), want.cores},
	} {
		if c.got != c.want && c.want != 0 {
			t.Errorf("%d %s, hwloc has %d", c.got, c.what, c.want)
		}
	}
	if llcs := len(groups(want.share["llc"])); llcs == 0 && len(top.LLCs) != 0 {
		t.Errorf("%d last-level caches, hwloc has none", len(top.LLCs))
	}
	for what, of := range map[string]func(machine.CPU) int{
		"Package": func(c machine.CPU) int { return c.Package }, "Core": func(c machine.CPU) int { return c.Core },
		"llc": func(c machine.CPU) int { return c.LLC }, "numa": func(c machine.CPU) int { return c.NUMA },
	} {
		got := map[int]int{}
		for _, c := range top.CPUs {
			if _, ok := want.share[what][c.OS]; ok {
				got[c.OS] = of(c)
			}
		}
		if g, w := groups(got), groups(want.share[what]); !slices.Equal(g, w) {
			t.Errorf("%s shared by %v, hwloc says %v", what, g, w)
		}
	}
}

// groups lists which keys have equal values, in a form that compares.
func groups(of map[int]int) []string {
	sets := map[int][]int{}
	for _, k := range slices.Sorted(maps.Keys(of)) {
		sets[of[k]] = append(sets[of[k]], k)
	}
	var out []string
	for s := range maps.Values(sets) {
		out = append(out, fmt.Sprint(s))
	}
	slices.Sort(out)
	return out
}
