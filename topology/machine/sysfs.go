package machine

import (
	"fmt"
	"strings"
)

// This file reads each CPU's description from sysfs. Its rules for contradictory or missing files follow hwloc's Linux
// backend, the most widely tested reader of these files, so that both arrive at identical results.

// maxCacheIndexes bounds the cache/indexN directories of one CPU; real ones
// have four or five.
const maxCacheIndexes = 10

// cpuCensus lists the CPUs of the machine, usable or not.
type cpuCensus struct {
	all       cpuSet // the CPUs that sysfs or /proc/cpuinfo names, including offline ones
	described cpuSet // the CPUs that are online and, if any CPU has one, have a topology directory
}

// census finds the CPUs. A CPU that is online but has no topology directory
// counts as not described, unless no CPU has one: a kernel built for one
// processor, or a sandbox, has none at all.
func (t machineFS) census() cpuCensus {
	var c cpuCensus
	c.all = t.numberedEntries("cpu", cpuDir)
	online, haveOnline := t.readList(cpuDir, "online")
	haveOnline = haveOnline && !online.empty()
	var on cpuSet
	for cpu := range c.all.members {
		if haveOnline && !online.has(cpu) || !haveOnline && t.isOffline(cpu) {
			continue
		}
		on.add(cpu)
		if t.exists(cpuPath(cpu), "topology") {
			c.described.add(cpu)
		}
	}
	if c.described.empty() {
		c.described = on
	}
	return c
}

func (t machineFS) isOffline(cpu int) bool {
	n, ok := t.readNumber(cpuPath(cpu), "online")
	return ok && n == 0
}

// topologyMask reads a mask of related CPUs from a CPU's topology directory in sysfs, under the file's present name or
// its name before Linux 5.2.
func (t machineFS) topologyMask(cpu int, name, oldName string) (cpuSet, bool) {
	if s, ok := t.readMask(cpuPath(cpu), "topology", name); ok {
		return s, true
	}
	return t.readMask(cpuPath(cpu), "topology", oldName)
}

func (t machineFS) topologyID(cpu int, name string) int {
	if n, ok := t.readNumber(cpuPath(cpu), "topology", name); ok && n >= -1 && n < 1<<31 {
		return int(n)
	}
	return -1
}

// A sysfsReader collects from sysfs the sets of CPUs that share a core, cache or package (regions). Only the first CPU
// of a region inserts it, so a region that all its CPUs describe appears once, and CPUs that contradict the first are
// ignored.
type sysfsReader struct {
	machineFS
	cpus   cpuSet // the online CPUs that sysfs describes; all other CPUs are removed from masks
	family *regionFamily
	// computeUnits is set for processors that report the two cores of a compute
	// unit as thread siblings: AMD's Bulldozer and its successors. Some kernels give
	// such "threads" core numbers of their own; siblingsAreCores records whether this one does,
	// by the first pair of siblings.
	computeUnits, splitKnown, siblingsAreCores bool
}

func (t machineFS) regions(c cpuCensus, info cpuinfo) *regionFamily {
	r := &sysfsReader{machineFS: t, cpus: c.described, family: &regionFamily{}, computeUnits: info.hasComputeUnits()}
	for cpu := range c.described.members {
		r.readCPU(cpu)
	}
	return r.family
}

func (r *sysfsReader) readCPU(cpu int) {
	firstOfCore := r.readCore(cpu)
	firstOfDie := false
	var cluster, die cpuSet
	if firstOfCore {
		var firstOfCluster bool
		cluster, firstOfCluster = r.readGroup(cpu, "cluster_cpus")
		firstOfDie = firstOfCluster
		if firstOfCluster {
			die, firstOfDie = r.readGroup(cpu, "die_cpus")
		}
	}
	if firstOfDie {
		r.readPackage(cpu)
	}
	r.family.insert(&region{kind: regionGroup, set: cluster, os: -1})
	r.family.insert(&region{kind: regionDie, set: die, os: r.topologyID(cpu, "die_id")})
	r.readBooks(cpu)
	for i := range maxCacheIndexes {
		r.readCache(cpu, i)
	}
}

// readCore records which CPUs share this CPU's core, and reports whether the CPU is the core's first.
func (r *sysfsReader) readCore(cpu int) bool {
	set, ok := r.topologyMask(cpu, "core_cpus", "thread_siblings")
	if !ok {
		return true
	}
	set = set.and(r.cpus)
	if r.computeUnits && !r.splitKnown && set.count() > 1 {
		r.splitKnown = true
		r.siblingsAreCores = r.siblingsHaveOwnIDs(cpu, set)
	}
	first := set.first() == cpu
	alone := r.computeUnits && (r.siblingsAreCores || !r.splitKnown)
	if alone {
		set = nil
		set.add(cpu)
	}
	if first || alone {
		r.family.insert(&region{kind: regionCore, set: set, os: r.topologyID(cpu, "core_id")})
	}
	return first
}

func (r *sysfsReader) siblingsHaveOwnIDs(cpu int, set cpuSet) bool {
	for other := range set.members {
		if other != cpu {
			return r.topologyID(other, "core_id") != r.topologyID(cpu, "core_id")
		}
	}
	return false
}

// readGroup reads the CPUs that share this CPU's cluster of cores or its die. The set is nil unless the CPU is the
// first of several in the group; on kernels without support for dies, each CPU is alone. first reports whether the CPU
// may still be the first of the next larger group.
func (r *sysfsReader) readGroup(cpu int, name string) (set cpuSet, first bool) {
	set, ok := r.readMask(cpuPath(cpu), "topology", name)
	if !ok {
		return nil, true
	}
	set = set.and(r.cpus)
	switch {
	case set.count() == 1:
		return nil, true
	case set.first() != cpu:
		return nil, false
	default:
		return set, true
	}
}

func (r *sysfsReader) readPackage(cpu int) {
	set, ok := r.topologyMask(cpu, "package_cpus", "core_siblings")
	if !ok {
		return
	}
	if set = set.and(r.cpus); set.first() == cpu {
		r.family.insert(&region{kind: regionPackage, set: set, os: r.topologyID(cpu, "physical_package_id")})
	}
}

// readBooks records the books and drawers into which mainframes (s390) group their packages.
func (r *sysfsReader) readBooks(cpu int) {
	for _, level := range []string{"book", "drawer"} {
		set, ok := r.readMask(cpuPath(cpu), "topology", level+"_siblings")
		if !ok {
			continue
		}
		if set = set.and(r.cpus); set.first() == cpu {
			r.family.insert(&region{kind: regionGroup, set: set, os: r.topologyID(cpu, level+"_id")})
		}
	}
}

// readCache records the cache that the CPU's cache/indexN directory describes, if the CPU is the first to share it.
func (r *sysfsReader) readCache(cpu, index int) {
	dir := fmt.Sprintf("%s/cache/index%d", cpuPath(cpu), index)
	set, ok := r.readMask(dir, "shared_cpu_map")
	if !ok {
		return
	}
	if set.empty() {
		// Itanium does not list the CPUs that share some caches: take those of its core.
		if core, ok := r.topologyMask(cpu, "core_cpus", "thread_siblings"); ok {
			set = core
		}
	}
	if set = set.and(r.cpus); set.first() != cpu {
		return
	}
	level, ok := r.readNumber(dir, "level")
	if !ok {
		return
	}
	typeName, _ := r.readSmall(dir, "type")
	typ := cacheType(typeName)
	kind, ok := cacheKind(level, typ)
	if !ok {
		return
	}
	size, _ := r.readSmall(dir, "size")
	line, _ := r.readNumber(dir, "coherency_line_size")
	r.family.insert(&region{
		kind: kind, set: set, os: -1,
		size: parseSize(size), lineSize: int(min(max(line, 0), 1<<16)), typ: typ,
	})
}

func cacheType(name string) CacheType {
	switch {
	case strings.HasPrefix(name, "Data"):
		return CacheData
	case strings.HasPrefix(name, "Instruction"):
		return CacheInstruction
	default:
		return CacheUnified
	}
}

// cacheKind returns the regionKind for a cache of the given level and type. It returns false for levels beyond L5, or
// beyond L3 for instruction caches.
func cacheKind(level int64, typ CacheType) (regionKind, bool) {
	switch {
	case typ == CacheInstruction && level >= 1 && level <= 3:
		return regionL1i - regionKind(level-1), true
	case typ != CacheInstruction && level >= 1 && level <= 5:
		return regionL1 - regionKind(level-1), true
	default:
		return 0, false
	}
}

// cacheLevel returns the level of the cache that the region's CPUs share, or 0 if the region is not a cache.
func (r *region) cacheLevel() int {
	if r.kind >= regionL3i && r.kind <= regionL1i {
		return int(regionL1i-r.kind) + 1
	}
	return r.dataCacheLevel()
}
