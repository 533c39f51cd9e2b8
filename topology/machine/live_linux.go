package machine

import (
	"fmt"
	"math"
	"os"

	"golang.org/x/sys/unix"
)

// readLive reads the files of the running kernel, and the affinity mask.
func readLive() (*Topology, error) {
	t := machineFS{os.DirFS("/")}
	mask, err := affinity(os.Getpid())
	if err != nil {
		return t.readTopology(nil)
	}
	top, err := t.readTopology(mask)
	if err != nil {
		// The affinity mask names the usable CPUs even where the kernel's files are missing.
		return flatTopology(mask, 1), err
	}
	return top, nil
}

// affinity returns the affinity mask of a process's main thread. The mask of the calling thread could be narrower, if
// that thread has been pinned.
func affinity(pid int) (cpuSet, error) {
	set := unix.NewCPUSet(maxCPUs - 1)
	if err := unix.SchedGetaffinityDynamic(pid, set); err != nil {
		return nil, fmt.Errorf("topology: sched_getaffinity: %w", err)
	}
	var s cpuSet
	for cpu := range maxCPUs {
		if set.IsSet(cpu) {
			s.add(cpu)
		}
	}
	if s.empty() {
		return nil, fmt.Errorf("topology: sched_getaffinity reported that this process may use no CPU")
	}
	return s, nil
}

// WorkersNow returns the current value of Topology.Workers for this machine, or 0 if it cannot be read. It uses only
// the cgroup quota and the affinity mask, which reflects cpusets and offline CPUs, so it is cheap enough to call once
// per second.
func WorkersNow() int {
	mask, err := affinity(os.Getpid())
	if err != nil {
		return 0
	}
	n := max(1, mask.count())
	t := machineFS{os.DirFS("/")}
	if q, _ := t.quota(t.cgroupMounts(), t.readMembership()); q > 0 && q < float64(n) {
		n = max(1, int(math.Ceil(q)))
	}
	return n
}
