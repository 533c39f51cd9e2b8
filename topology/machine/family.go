package machine

// A regionKind is the type of a region. If two regions hold identical CPUs, the region with the smaller kind is the
// outer one.
type regionKind uint8

const (
	regionGroup regionKind = iota // clusters, books and drawers; not reported, but they constrain other regions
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

// A region is a set of CPUs that share something. A regionFamily keeps its regions
// laminar: any two are disjoint or one holds the other.
type region struct {
	kind regionKind
	set  cpuSet
	os   int // the component's number in sysfs, or -1

	size     int64 // caches only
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

// A regionFamily is a laminar set of regions. It drops a region that contradicts an earlier region: a machine's tables
// come from several sources, and one wrong mask must not produce inconsistent distances.
type regionFamily struct {
	regions []*region
	byCPU   [][]*region // by CPU number: the regions that hold it
	checked map[*region]bool
}

// insert adds r unless it partially overlaps an existing region or duplicates a region of its kind. It reports whether
// r was added.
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

// outermost returns the largest region that holds cpu and satisfies is, or nil. Incorrect tables may nest regions of
// one kind, in which case all CPUs of the larger region are taken to share it.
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

// smallestCover returns the smallest set in the family that contains s, or all if there is none.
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

// crosses reports whether s partially overlaps a region, so that neither contains the other.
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
