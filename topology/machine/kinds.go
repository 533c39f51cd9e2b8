package machine

import (
	"cmp"
	"maps"
	"slices"
)

// sameKindPercent is the minimum speed, as a percentage of the fastest core of a kind (such as performance or
// efficiency cores), at which a core still belongs to that kind. Favoured cores within one kind boost a few percent
// higher than the rest.
const sameKindPercent = 85

// coreKinds classifies the cores, or returns nil if they are all alike. It uses the first of these sources that shows a
// difference: the per-kind PMUs of Intel's hybrid processors, ARM's model register, ARM's capacities, base frequencies,
// and maximum frequencies.
func (t machineFS) coreKinds(cpus cpuSet) map[int]CoreKind {
	if kinds := t.kindsByPMU(cpus); kinds != nil {
		return kinds
	}
	if kinds := t.kindsByModel(cpus); kinds != nil {
		return kinds
	}
	for _, file := range []string{"cpu_capacity", "cpufreq/base_frequency", "cpufreq/cpuinfo_max_freq"} {
		speeds, ok := t.readSpeeds(cpus, file)
		if !ok {
			continue
		}
		if kinds := kindsBySpeed(speeds); kinds != nil {
			return kinds
		}
	}
	return nil
}

func (t machineFS) kindsByPMU(cpus cpuSet) map[int]CoreKind {
	kinds, seen := map[int]CoreKind{}, map[CoreKind]bool{}
	for _, pmu := range []struct {
		dir  string
		kind CoreKind
	}{{"cpu_core", KindPerformance}, {"cpu_atom", KindEfficiency}, {"cpu_lowpower", KindLowPower}} {
		set, _ := t.readList("sys/devices", pmu.dir, "cpus")
		for cpu := range set.and(cpus).members {
			kinds[cpu] = pmu.kind
			seen[pmu.kind] = true
		}
	}
	if len(seen) < 2 || len(kinds) < cpus.count() {
		return nil
	}
	return kinds
}

// kindsByModel groups the cores by ARM's MIDR register and ranks the groups by
// the capacity of their slowest core, else by frequency.
func (t machineFS) kindsByModel(cpus cpuSet) map[int]CoreKind {
	models := map[int]string{}
	for cpu := range cpus.members {
		model, ok := t.readSmall(cpuPath(cpu), "regs/identification/midr_el1")
		if !ok {
			return nil
		}
		models[cpu] = model
	}
	speeds, ok := t.readSpeeds(cpus, "cpu_capacity")
	if !ok {
		if speeds, ok = t.readSpeeds(cpus, "cpufreq/cpuinfo_max_freq"); !ok {
			return nil
		}
	}
	slowest := map[string]int64{}
	for cpu, m := range models {
		if s, seen := slowest[m]; !seen || speeds[cpu] < s {
			slowest[m] = speeds[cpu]
		}
	}
	for cpu, m := range models {
		speeds[cpu] = slowest[m]
	}
	return kindsBySpeed(speeds)
}

// readSpeeds reads a capacity or frequency from the given sysfs file of each CPU. It returns false unless every CPU has
// one.
func (t machineFS) readSpeeds(cpus cpuSet, file string) (map[int]int64, bool) {
	speeds := map[int]int64{}
	for cpu := range cpus.members {
		n, ok := t.readNumber(cpuPath(cpu), file)
		if !ok || n <= 0 || n > 1<<40 {
			return nil, false
		}
		speeds[cpu] = n
	}
	return speeds, len(speeds) > 0
}

// kindsBySpeed groups the CPUs by speed, starting a new kind wherever the speed drops below sameKindPercent of the
// current kind's fastest. It returns nil if there is only one kind. The fastest kind is KindPerformance, and the
// slowest of three or more is KindLowPower.
func kindsBySpeed(speeds map[int]int64) map[int]CoreKind {
	cpus := slices.SortedFunc(maps.Keys(speeds), func(a, b int) int {
		return cmp.Or(cmp.Compare(speeds[b], speeds[a]), a-b)
	})
	steps := map[int]int{}
	step, fastest := 0, speeds[cpus[0]]
	for _, cpu := range cpus {
		if speeds[cpu]*100 < fastest*sameKindPercent {
			step++
			fastest = speeds[cpu]
		}
		steps[cpu] = step
	}
	if step == 0 {
		return nil
	}
	kinds := map[int]CoreKind{}
	for cpu, s := range steps {
		switch {
		case s == 0:
			kinds[cpu] = KindPerformance
		case s == step && step > 1:
			kinds[cpu] = KindLowPower
		default:
			kinds[cpu] = KindEfficiency
		}
	}
	return kinds
}
