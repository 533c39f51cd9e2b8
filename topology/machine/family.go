package machine

// A regionKind says what the CPUs of a region share, such as a core, a cache or a package. If two regions hold
// identical CPUs, the region with the smaller kind is the outer one.
type regionKind uint8

const (
	// regionGroup is one of the kernel's other groups of CPUs: a cluster of cores, or a mainframe's book or drawer.
	// Such groups are not reported, but other regions must not partially overlap them.
	regionGroup regionKind = iota
	regionPackage
	regionDie
	regionL5
	regionL4
	regionL3
	regionL2
	regionL1
	regionL3i
	regionL2i
	regionL1i
	regionCore
)

// A region is a set of CPUs that share a component, such as a core, a cache or a package. Any two regions of a
// regionFamily are disjoint, or one contains the other.
type region struct {
	kind regionKind
	set  cpuSet
	os   int // the component's number in sysfs, or -1

	size     int64 // the size of a cache in bytes; 0 for other components
	lineSize int
	typ      CacheType
}

// dataCacheLevel returns the level of a data or unified cache, and 0 for any other region.
func (r *region) dataCacheLevel() int {
	if r.kind >= regionL5 && r.kind <= regionL1 {
		return int(regionL1-r.kind) + 1
	}
	return 0
}

// A regionFamily holds sets of CPUs that share a component (regions), of which any two are disjoint or nested. It drops
// a region that contradicts an earlier region: a machine's tables come from several sources, and one wrong mask must
// not produce inconsistent distances.
type regionFamily struct {
	regions []*region
	byCPU   [][]*region // for each CPU number, the cores, caches and other groups that contain the CPU
	checked map[*region]bool
}

// insert adds the set of CPUs r unless it partially overlaps an existing region or duplicates a region of its kind. It
// reports whether r was added.
//
// Only regions that share a CPU with r can overlap it, so insert examines only these. Its cost is linear in the size of
// r times the depth of nesting.
func (f *regionFamily) insert(r *region) bool {
	if r.set.empty() {
		return false
	}
	clear(f.checked)
	for cpu := range r.set.members {
		if cpu >= len(f.byCPU) {
			continue
		}
		for _, other := range f.byCPU[cpu] {
			if f.checked[other] {
				continue
			}
			f.markChecked(other)
			inside, around := r.set.subsetOf(other.set), other.set.subsetOf(r.set)
			if !inside && !around || inside && around && other.kind == r.kind {
				return false
			}
		}
	}
	f.regions = append(f.regions, r)
	for cpu := range r.set.members {
		for len(f.byCPU) <= cpu {
			f.byCPU = append(f.byCPU, nil)
		}
		f.byCPU[cpu] = append(f.byCPU[cpu], r)
	}
	return true
}

func (f *regionFamily) markChecked(r *region) {
	if f.checked == nil {
		f.checked = map[*region]bool{}
	}
	f.checked[r] = true
}

// outermost returns the largest set of CPUs (region) that holds cpu and for which the function is returns true, or nil.
// Incorrect firmware tables may nest regions of one kind, in which case all CPUs of the larger region are taken to
// share it.
func (f *regionFamily) outermost(cpu int, is func(*region) bool) *region {
	var best *region
	if cpu >= len(f.byCPU) {
		return nil
	}
	for _, r := range f.byCPU[cpu] {
		if is(r) && (best == nil || best.set.subsetOf(r.set)) {
			best = r
		}
	}
	return best
}

// lastLevelCache returns the highest-level data or unified cache of cpu, or nil.
func (f *regionFamily) lastLevelCache(cpu int) *region {
	if cpu >= len(f.byCPU) {
		return nil
	}
	best := 0
	for _, r := range f.byCPU[cpu] {
		best = max(best, r.dataCacheLevel())
	}
	if best == 0 {
		return nil
	}
	return f.outermost(cpu, func(r *region) bool { return r.dataCacheLevel() == best })
}

// smallestCover returns the CPUs of the smallest core, cache or other group that contains s, or the argument all if
// there is none.
func (f *regionFamily) smallestCover(s, all cpuSet) cpuSet {
	best := all
	if first := s.first(); first >= 0 && first < len(f.byCPU) {
		for _, r := range f.byCPU[first] {
			if s.subsetOf(r.set) && r.set.subsetOf(best) {
				best = r.set
			}
		}
	}
	return best
}

// crosses reports whether s partially overlaps the CPUs of a core, cache or other group, so that neither contains the
// other.
func (f *regionFamily) crosses(s cpuSet) bool {
	for cpu := range s.members {
		if cpu >= len(f.byCPU) {
			continue
		}
		for _, r := range f.byCPU[cpu] {
			if !s.subsetOf(r.set) && !r.set.subsetOf(s) {
				return true
			}
		}
	}
	return false
}
