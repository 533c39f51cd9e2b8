package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"runtime"

	"github.com/klauspost/cpuid/v2"
)

// ErrNoMachine is returned if the files in sys and proc describe no CPU.
var ErrNoMachine = errors.New("topology: no machine description found in sys or proc")

// ErrNoCPU is returned if the process's cpuset grants none of the machine's CPUs.
var ErrNoCPU = errors.New("topology: no usable CPU")

// ReadFS reads a machine from the sys and proc directories of fsys. Any file may be missing. It returns ErrNoMachine if
// no CPU is described, and ErrNoCPU if none is usable.
//
// A CPU is usable if it is online, described, and allowed by the cpuset of the process in /proc/self.
func ReadFS(fsys fs.FS) (*Topology, error) {
	return machineFS{fsys}.readTopology(nil)
}

// readTopology builds a Topology from the files in sys and proc. affinity, if not nil, is the live process's affinity
// mask. The mask already reflects the cpuset, so it then decides which CPUs are usable, and the cpuset only explains
// why.
func (t machineFS) readTopology(affinity cpuSet) (*Topology, error) {
	info := t.cpuinfo()
	census := t.census()
	var fam *regionFamily
	if census.described.empty() {
		census = t.fallbackCensus(info)
	} else {
		fam = t.regions(census, info)
	}
	if census.described.empty() {
		return nil, fmt.Errorf("%w: neither %s nor proc/cpuinfo names a CPU", ErrNoMachine, cpuDir)
	}
	if fam == nil || len(fam.regions) == 0 {
		fam = info.regionsOf(census.described)
	}
	mounts, member := t.cgroupMounts(), t.readMembership()
	grant := t.readCpuset(mounts, member)
	m := &machine{census: census, regions: fam, grantedMems: grant.mems}
	limits, err := m.restrictCPUs(grant, affinity)
	if err != nil {
		return nil, err
	}
	m.nodes = t.numaNodes(census, info)
	m.kinds = t.coreKinds(census.described)
	meminfo, _ := t.readSmall("proc/meminfo")
	m.memory = memTotal(meminfo)

	top := m.assemble()
	top.Limits = limits
	top.Brand, top.Features = info.brand, info.flags
	top.Quota, top.QuotaFrom = t.quota(mounts, member)
	return top, nil
}

// fallbackCensus finds the CPUs when sysfs has no per-CPU directories, from the CPU lists in sysfs or else from
// /proc/cpuinfo.
func (t machineFS) fallbackCensus(info cpuinfo) cpuCensus {
	var c cpuCensus
	for _, name := range []string{"online", "present", "possible"} {
		if s, ok := t.readList(cpuDir, name); ok && !s.empty() {
			c.all, c.described = s, s
			return c
		}
	}
	for _, p := range info.processors {
		c.all.add(p.os)
	}
	c.described = c.all
	return c
}

// restrictCPUs decides which CPUs are usable, and records why the remaining CPUs are not.
func (m *machine) restrictCPUs(grant cpusetGrant, affinity cpuSet) (Limits, error) {
	c := m.census
	m.usable = c.described
	l := Limits{Total: c.all.or(c.described).count(), Offline: c.all.without(c.described).slice(), CpusetFrom: grant.sourceFile}
	var withheld cpuSet
	if grant.cpus != nil {
		withheld = m.usable.without(grant.cpus)
	}
	if affinity != nil {
		// The affinity mask takes precedence. A cpuset file that disagrees with it belongs to another namespace.
		withheld = withheld.without(affinity)
		l.Affinity = m.usable.without(affinity).without(withheld).slice()
		m.usable = m.usable.and(affinity)
	} else {
		m.usable = m.usable.without(withheld)
	}
	l.Cpuset = withheld.slice()
	if m.usable.empty() {
		return l, fmt.Errorf("%w: %d CPUs found (%s), but the cpuset allows none of them (cpuset %s)",
			ErrNoCPU, c.described.count(), clip(c.described.String()), clip(grant.cpus.String()))
	}
	return l, nil
}

// Read describes the part of the current machine that this process may use. It always returns a usable Topology. If the
// machine cannot be read, it returns the error along with a single package that has as many CPUs as the Go runtime
// counts.
func Read() (*Topology, error) {
	t, err := readLive()
	if t == nil {
		var cpus cpuSet
		cpus.addRange(0, runtime.NumCPU()-1)
		t = flatTopology(cpus, cpuid.CPU.ThreadsPerCore)
		t.Memory = memoryFromSysctl()
	}
	fillFromCPUID(t, &cpuid.CPU)
	return t, err
}

// flatTopology returns a Topology that has only the given CPUs, where each threadsPerCore consecutive CPUs share a
// core.
func flatTopology(cpus cpuSet, threadsPerCore int) *Topology {
	f := &regionFamily{}
	for n := range cpus.members {
		if threadsPerCore > 1 && n%threadsPerCore == 0 {
			core := &region{kind: regionCore, os: n / threadsPerCore}
			core.set.addRange(n, n+threadsPerCore-1)
			f.insert(core)
		}
	}
	m := &machine{census: cpuCensus{all: cpus, described: cpus}, regions: f, usable: cpus}
	t := m.assemble()
	t.Limits.Total = cpus.count()
	return t
}

// fillFromCPUID uses CPUID to fill in the brand, features and caches if the files lacked them.
func fillFromCPUID(t *Topology, c *cpuid.CPUInfo) {
	if t.Brand == "" {
		t.Brand = c.BrandName
	}
	if len(t.Features) == 0 {
		t.Features = c.FeatureSet()
	}
	if len(t.Caches) > 0 {
		return
	}
	for _, k := range []struct {
		level, size int
		typ         CacheType
	}{
		{1, c.Cache.L1D, CacheData}, {1, c.Cache.L1I, CacheInstruction},
		{2, c.Cache.L2, CacheUnified}, {3, c.Cache.L3, CacheUnified},
	} {
		if k.size > 0 {
			t.Caches = append(t.Caches, Cache{Level: k.level, Type: k.typ, Size: int64(k.size), Line: max(c.CacheLine, 0)})
		}
	}
}
