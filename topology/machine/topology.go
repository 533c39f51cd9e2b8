package machine

import (
	"cmp"
	"encoding/json"
	"math"
	"slices"
)

// A CPU is one logical processor (a hardware thread) that this process may use. Core, LLC, NUMA and Package are dense
// numbers from 0, counted in order of the first usable CPU; within one Topology two CPUs have the same number exactly
// when they share that component. They are not the operating system's numbers, which may be sparse, repeated or
// missing.
type CPU struct {
	// OS is the operating system's number of the CPU, the one that taskset
	// and sched_setaffinity take.
	OS int
	// Core, LLC, NUMA and Package identify the components that the CPU shares with other CPUs. The package comment
	// gives the rules for machines with an incomplete description.
	Core, LLC, NUMA, Package int
	// Node is the operating system's number of the NUMA node with a CPU list that
	// names this CPU, or -1 where no node does.
	Node int
	// Thread is the CPU's index, from 0, among the usable CPUs of its core. Exactly one CPU per core has Thread 0.
	Thread int
	// Kind distinguishes fast from power-saving cores on a machine that has both.
	Kind CoreKind
}

// Distance returns the nearest level that two CPUs of one Topology
// share.
func (c CPU) Distance(d CPU) Level {
	switch {
	case c.OS == d.OS:
		return LevelSelf
	case c.Core == d.Core:
		return LevelCore
	case c.LLC == d.LLC:
		return LevelLLC
	case c.NUMA == d.NUMA:
		return LevelNUMA
	case c.Package == d.Package:
		return LevelSocket
	default:
		return LevelHost
	}
}

// A CoreKind is the class of a core in a hybrid processor.
type CoreKind uint8

// These are the kinds of core. On a machine with equal cores, every core is KindUniform.
const (
	KindUniform     CoreKind = iota // all cores of the machine are alike
	KindPerformance                 // the fastest cores of a hybrid machine
	KindEfficiency                  // slower, power-saving cores
	KindLowPower                    // the slowest cores, if there are three or more kinds
)

// String returns the kind's lower-case name.
func (k CoreKind) String() string {
	switch k {
	case KindUniform:
		return "uniform"
	case KindPerformance:
		return "performance"
	case KindEfficiency:
		return "efficiency"
	case KindLowPower:
		return "low-power"
	default:
		return "unknown"
	}
}

// MarshalText writes the kind's name.
func (k CoreKind) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// A Package is one processor socket.
type Package struct {
	// OS is the package's number in sysfs, or -1 where it has none. It may be
	// repeated.
	OS int `json:"os"`
	// CPUs are the OS numbers of the package's usable CPUs, in ascending order. It is empty if the process may use only
	// the package's memory.
	CPUs []int `json:"cpus"`
}

// A Node is one NUMA node: memory, with or without CPUs.
type Node struct {
	// OS is the NUMA node's number, the one that numactl takes. It may be sparse.
	OS int `json:"os"`
	// CPUs are the OS numbers of the usable CPUs to which the memory is local, in ascending order. For a node without
	// CPUs of its own (HBM, NVM, CXL), they are the nearest CPUs according to the firmware's tables, if any.
	CPUs []int `json:"cpus"`
	// Memory is the node's memory in bytes; 0 where it is unknown.
	Memory int64 `json:"memory_bytes"`
}

// A CacheType distinguishes data, instruction and unified caches.
type CacheType uint8

// These are the types of CPU cache.
const (
	CacheUnified CacheType = iota
	CacheData
	CacheInstruction
)

// String returns the type's lower-case name.
func (t CacheType) String() string {
	switch t {
	case CacheData:
		return "data"
	case CacheInstruction:
		return "instruction"
	default:
		return "unified"
	}
}

// MarshalText writes the type's name.
func (t CacheType) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// A Cache is one cache of the machine.
type Cache struct {
	Level int       `json:"level"` // 1 for an L1 cache, 2 for L2, and so on
	Type  CacheType `json:"type"`
	Size  int64     `json:"size_bytes"` // the cache's size in bytes; 0 if it is unknown
	Line  int       `json:"line_bytes"` // the size of a cache line in bytes; 0 if it is unknown
	// CPUs are the OS numbers of the usable CPUs that share the cache, in ascending order. It is nil for a cache that
	// is known only from CPUID, which does not list them.
	CPUs []int `json:"cpus"`
}

// A Topology describes one machine. It is immutable, so any number of goroutines may read it. Callers must not modify
// its slices.
type Topology struct {
	// CPUs are the CPUs that this process may use, sorted by OS number. There is always at least one.
	CPUs []CPU
	// Packages, Nodes and Caches list the components that this process may use at least in part, including packages and
	// nodes that contribute only memory. Packages and Nodes are never empty. Caches is empty if the machine describes
	// none.
	Packages []Package
	Nodes    []Node
	Caches   []Cache
	// LLCs are the last-level caches that the machine describes: for each CPU
	// the data or unified cache of the highest level.
	LLCs []Cache
	// Quota is the CPU bandwidth that the cgroups allow, in CPUs. It may be fractional, and 0 means unlimited.
	// QuotaFrom is the file that it was read from.
	Quota     float64
	QuotaFrom string
	// Brand is the processor's name, "" where it is unknown. Features are the
	// instruction set extensions under the names that the kernel (or cpuid)
	// gives them.
	Brand    string
	Features []string
	// Memory is the machine's memory in bytes, 0 where it is unknown.
	Memory int64
	// Limits lists the machine's unusable CPUs by reason.
	Limits Limits

	index map[int]int // maps the operating system's number of a CPU to its index in CPUs
}

// Limits lists the CPUs of a machine that this process cannot use. The lists hold OS numbers in ascending order, and do
// not overlap.
type Limits struct {
	// Total is how many CPUs the machine shows, usable or not.
	Total int `json:"total"`
	// Offline CPUs are switched off, or the kernel does not describe them.
	Offline []int `json:"offline"`
	// Cpuset lists the CPUs that the cgroup's cpuset excludes.
	Cpuset []int `json:"cpuset"`
	// Affinity lists the CPUs that the affinity mask excludes, because of taskset or a cpuset that is not visible to
	// this process.
	Affinity []int `json:"affinity"`
	// CpusetFrom is the file that the cpuset was read from, if any.
	CpusetFrom string `json:"cpuset_from,omitempty"`
}

// Distance returns the nearest level that two CPUs share, from LevelSelf for identical CPUs to LevelHost. Both must
// come from t.
func (t *Topology) Distance(a, b CPU) Level { return a.Distance(b) }

// DistanceOS is like Distance, but takes OS numbers. A CPU that is not in t.CPUs is at LevelHost from every other CPU.
func (t *Topology) DistanceOS(a, b int) Level {
	if a == b {
		return LevelSelf
	}
	ca, oka := t.CPU(a)
	cb, okb := t.CPU(b)
	if !oka || !okb {
		return LevelHost
	}
	return ca.Distance(cb)
}

// CPU returns the usable CPU with that OS number.
func (t *Topology) CPU(os int) (CPU, bool) {
	if i, ok := t.index[os]; ok {
		return t.CPUs[i], true
	}
	if t.index == nil { // the caller built this Topology, so it has no index
		for _, c := range t.CPUs {
			if c.OS == os {
				return c, true
			}
		}
	}
	return CPU{}, false
}

// Workers returns the number of workers that keep the machine busy without throttling:
// min(usable CPUs, max(1, ⌈quota⌉)), at least one.
func (t *Topology) Workers() int {
	n := max(1, len(t.CPUs))
	if t.Quota > 0 && t.Quota < float64(n) {
		n = max(1, int(math.Ceil(t.Quota)))
	}
	return n
}

// Cores returns the number of distinct cores of the usable CPUs.
func (t *Topology) Cores() int { return t.distinct(func(c CPU) int { return c.Core }) }

func (t *Topology) distinct(of func(CPU) int) int {
	seen := make(map[int]bool, len(t.CPUs))
	for _, c := range t.CPUs {
		seen[of(c)] = true
	}
	return len(seen)
}

// A KindSummary counts the CPUs and cores of one kind.
type KindSummary struct {
	Kind  CoreKind `json:"kind"`
	Cores int      `json:"cores"`
	CPUs  []int    `json:"cpus"`
}

// Kinds lists the kinds of core among the usable CPUs, fastest first; one
// entry where all are alike.
func (t *Topology) Kinds() []KindSummary {
	var out []KindSummary
	cores := map[CoreKind]map[int]bool{}
	for _, c := range t.CPUs {
		i := slices.IndexFunc(out, func(s KindSummary) bool { return s.Kind == c.Kind })
		if i < 0 {
			i = len(out)
			out = append(out, KindSummary{Kind: c.Kind})
			cores[c.Kind] = map[int]bool{}
		}
		out[i].CPUs = append(out[i].CPUs, c.OS)
		cores[c.Kind][c.Core] = true
	}
	for i := range out {
		out[i].Cores = len(cores[out[i].Kind])
	}
	slices.SortFunc(out, func(a, b KindSummary) int { return int(a.Kind) - int(b.Kind) })
	return out
}

func (t *Topology) buildIndex() {
	t.index = make(map[int]int, len(t.CPUs))
	for i, c := range t.CPUs {
		t.index[c.OS] = i
	}
}

// A CacheGroup counts caches that are alike.
type CacheGroup struct {
	Level int       `json:"level"`
	Type  CacheType `json:"type"`
	Size  int64     `json:"size_bytes"`
	Line  int       `json:"line_bytes"`
	Count int       `json:"count"`
}

// CacheGroups counts the caches by level, type and size, highest level first.
func (t *Topology) CacheGroups() []CacheGroup {
	var out []CacheGroup
	for _, c := range t.Caches {
		g := CacheGroup{Level: c.Level, Type: c.Type, Size: c.Size, Line: c.Line}
		i := slices.IndexFunc(out, func(o CacheGroup) bool { o.Count = 0; return o == g })
		if i < 0 {
			i = len(out)
			out = append(out, g)
		}
		out[i].Count++
	}
	slices.SortStableFunc(out, func(a, b CacheGroup) int {
		return cmp.Or(b.Level-a.Level, int(a.Type)-int(b.Type), cmp.Compare(b.Size, a.Size))
	})
	return out
}

// topologyJSON is the JSON form of a Topology. Scripts read it, so it is stable: fields may be added, but never change
// their meaning.
type topologyJSON struct {
	CPUs      []cpuJSON     `json:"cpus"`
	Summary   summaryJSON   `json:"summary"`
	Brand     string        `json:"brand,omitempty"`
	Memory    int64         `json:"memory_bytes,omitempty"`
	Packages  []Package     `json:"packages"`
	Nodes     []Node        `json:"numa_nodes"`
	LLCs      []Cache       `json:"llcs"`
	Caches    []CacheGroup  `json:"caches"`
	Kinds     []KindSummary `json:"kinds"`
	Quota     *float64      `json:"quota"`
	QuotaFrom string        `json:"quota_from,omitempty"`
	Limits    Limits        `json:"limits"`
	Features  []string      `json:"features"`
}

type cpuJSON struct {
	CPU     int      `json:"cpu"`
	Core    int      `json:"core"`
	LLC     int      `json:"llc"`
	NUMA    int      `json:"numa"`
	Package int      `json:"package"`
	Node    *int     `json:"node"`
	Thread  int      `json:"thread"`
	Kind    CoreKind `json:"kind"`
}

type summaryJSON struct {
	CPUs     int `json:"cpus"`
	Cores    int `json:"cores"`
	LLCs     int `json:"llcs"`
	Nodes    int `json:"numa_nodes"`
	Packages int `json:"packages"`
	Workers  int `json:"workers"`
}

// MarshalJSON writes the machine with an object per usable CPU under "cpus":
// its OS number "cpu", and "core", "llc", "numa" and "package", each equal for
// two CPUs exactly when they share it. "quota" is null where there is none.
func (t *Topology) MarshalJSON() ([]byte, error) {
	d := topologyJSON{
		CPUs: make([]cpuJSON, len(t.CPUs)),
		Summary: summaryJSON{
			CPUs: len(t.CPUs), Cores: t.Cores(), LLCs: len(t.LLCs),
			Nodes: len(t.Nodes), Packages: len(t.Packages), Workers: t.Workers(),
		},
		Brand: t.Brand, Memory: t.Memory,
		Packages: t.Packages, Nodes: t.Nodes, LLCs: orEmpty(t.LLCs),
		Caches: orEmpty(t.CacheGroups()), Kinds: t.Kinds(),
		QuotaFrom: t.QuotaFrom, Limits: t.Limits, Features: orEmpty(t.Features),
	}
	for i, c := range t.CPUs {
		d.CPUs[i] = cpuJSON{CPU: c.OS, Core: c.Core, LLC: c.LLC, NUMA: c.NUMA, Package: c.Package, Thread: c.Thread, Kind: c.Kind}
		if c.Node >= 0 {
			d.CPUs[i].Node = &t.CPUs[i].Node
		}
	}
	for _, list := range []*[]int{&d.Limits.Offline, &d.Limits.Cpuset, &d.Limits.Affinity} {
		*list = orEmpty(*list)
	}
	if t.Quota > 0 {
		d.Quota = &t.Quota
	}
	return json.Marshal(d)
}

func orEmpty[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}
