package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/gossip/core"
	stealing "github.com/filchsched/filch/steal/wire"
	"github.com/filchsched/filch/topology"
)

// hostID returns an ID by which other nodes detect that they run on this machine. What software may use as a
// secret does not leave the machine: hashes do, under a label of ours.
func hostID() core.HostID {
	machine, boot := machineAndBoot()
	return core.HostID{Machine: hashHostID("machine", machine), Boot: hashHostID("boot", boot)}
}

func hashHostID(label, value string) (h [core.HostIDLen]byte) {
	if value == "" {
		return h
	}
	sum := sha256.Sum256([]byte("filch 1 host " + label + ":" + value))
	copy(h[:], sum[:])
	return h
}

// newRecord is what a node tells of itself, apart from where it listens.
func newRecord(c Config, workers int, memory int64) core.Record {
	return core.Record{
		Name:    c.Name,
		Labels:  c.Labels,
		Host:    hostID(),
		Arch:    runtime.GOARCH,
		OS:      runtime.GOOS,
		Cores:   workers,
		Memory:  memory,
		Kinds:   c.Accept,
		Has:     formatSupplies(c.supplies),
		Version: version(),
		Speed:   coreSpeed(),

		Stealing: core.VersionRange(stealing.Spoken),
	}
}

// capacity is what this machine has for tasks: workers and bytes of memory. cpus is how many the whole machine has.
func capacity(c Config) (workers, cpus int, memory int64) {
	t, _ := topology.Read() // always something, and less where the machine cannot be read
	return workerCount(c, t.Workers()), t.Limits.Total - len(t.Limits.Offline), cmp.Or(c.memory, usableMemory(t.Memory, proc.MemoryLimit()))
}

// parseHas reads Has. A later entry replaces an earlier one of the same name. GPUs of which it says nothing are found.
func (c *Config) parseHas() error {
	c.supplies, c.memory = nil, 0
	for _, text := range c.Has {
		var r task.Resources
		s, err := task.ParseSupply(text)
		switch {
		case err == nil:
			c.supplies = append(slices.DeleteFunc(c.supplies, func(o task.Supply) bool { return o.Name == s.Name }), s)
			continue
		case s.Name != task.Cores && s.Name != task.Memory:
			return err
		}
		if err := r.Set(text); err != nil {
			return err
		}
		switch {
		case s.Name == task.Memory && r.MemoryLimit > 0:
			return fmt.Errorf("%q: a node's memory must be one amount, such as 8G, not a range such as 4G:8G", clip(text))
		case s.Name == task.Memory:
			c.memory = r.Memory
		case r.Cores%task.One != 0:
			return fmt.Errorf("%q: the number of cores must be a whole number", clip(text))
		case c.Workers == 0:
			c.Workers = r.Cores.Ceil()
		}
	}
	c.addDetectedDevices(proc.Devices())
	if len(c.supplies) > task.MaxNamed {
		return fmt.Errorf("the node declares too many resources: %d (the limit is %d)", len(c.supplies), task.MaxNamed)
	}
	slices.SortFunc(c.supplies, func(a, b task.Supply) int { return strings.Compare(a.Name, b.Name) })
	return nil
}

// addDetectedDevices adds devices that were found and of which Has says nothing. A mere number in Has stands for the first of
// them.
func (c *Config) addDetectedDevices(found []task.Supply) {
	for _, s := range found {
		k := slices.IndexFunc(c.supplies, func(o task.Supply) bool { return o.Name == s.Name })
		if k < 0 {
			c.supplies = append(c.supplies, s)
			continue
		}
		n := len(c.supplies[k].Indices)
		if n > 0 && n <= len(s.Indices) && slices.Contains(c.Has, fmt.Sprintf("%s=%d", s.Name, n)) {
			c.supplies[k].Indices = s.Indices[:n]
		}
	}
}

// parseShares reads Shares. A later entry replaces an earlier one of the same tenant.
func (c *Config) parseShares() error {
	c.shares = nil
	for _, text := range c.Shares {
		s, err := task.ParseShare(text)
		if err != nil {
			return err
		}
		c.shares = append(slices.DeleteFunc(c.shares, func(o task.Share) bool { return o.Tenant == s.Tenant }), s)
	}
	if len(c.shares) > maxShares {
		return fmt.Errorf("the node is configured with too many tenants: %d (the limit is %d)", len(c.shares), maxShares)
	}
	return nil
}

// maxShares bounds the tenants with a share: with minima, each start looks at them all.
const maxShares = 256

// peersWeight returns the weight of all work for other nodes, where 1 is that of this node's own.
func (c *Config) peersWeight() float64 {
	for _, s := range c.shares {
		if s.Tenant == task.PeersTenant {
			return s.Weight
		}
	}
	nice, _ := fair.WeightOf(c.PeersNice) // it is checked
	own, _ := fair.WeightOf(0)
	return float64(nice) / float64(own)
}

func formatSupplies(all []task.Supply) (list []string) {
	for _, s := range all {
		list = append(list, s.String())
	}
	return list
}

// usableMemory is the machine's memory, or what the cgroup allows of it, in bytes; 0 is
// unknown. Without a limit the limit is math.MaxInt64.
func usableMemory(machine, limit int64) int64 {
	switch {
	case limit == math.MaxInt64:
		return machine
	case machine == 0:
		return limit
	}
	return min(machine, limit)
}

// version is that of the program, as short as it is told to others.
func version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok || info.Main.Version == "" {
		return "unknown"
	}
	return info.Main.Version[:min(len(info.Main.Version), core.MaxWordLen)]
}

// machineAndBoot returns what Linux calls this machine and this boot of it; "" where it
// does not say, and on other systems: levels then come from labels and round trips. The
// boot ID is the kernel's own, so containers see their host's.
func machineAndBoot() (machine, boot string) {
	if runtime.GOOS != "linux" && runtime.GOOS != "android" {
		return "", ""
	}
	for _, path := range []string{"/etc/machine-id", "/var/lib/dbus/machine-id"} {
		if machine = readIDFile(path); machine != "" {
			break
		}
	}
	return machine, readIDFile("/proc/sys/kernel/random/boot_id")
}

func readIDFile(path string) string {
	text, err := os.ReadFile(path)
	// systemd writes "uninitialized" into images that have not booted yet.
	if line := strings.TrimSpace(string(text)); err == nil && line != "uninitialized" {
		return line
	}
	return ""
}

// A calibration measures one core for a few milliseconds, so that the first decision about a machine knows more than
// how many cores it has: a bit of arithmetic that waits for itself, memory that does not fit into the nearest cache, and
// hashing, which shows vector and crypto units. What a certain function makes of the core is learnt from its runs.
const (
	calibrationRounds  = 5                      // of which the quickest counts: the others were disturbed
	referenceRoundTime = 420 * time.Microsecond // what a round takes on the core of speed 1, one of 3 GHz of 2020
)

// coreSpeed is how fast a core of this machine is, 1000 being the core of speed 1. The first call measures; the others
// remember. It takes about 2 ms of CPU.
var coreSpeed = sync.OnceValue(func() int {
	best := time.Hour
	memory := make([]uint64, 1<<15)
	for range calibrationRounds {
		began := time.Now()
		calibrate(memory)
		best = min(best, time.Since(began))
	}
	return int(min(max(1000*referenceRoundTime/max(best, 1), 16), 64_000, core.MaxSpeed))
})

// calibrate is one round.
func calibrate(memory []uint64) (sum uint64) {
	x := uint64(88172645463325252)
	for range 100_000 { // xorshift: each step waits for the one before
		x ^= x << 13
		x ^= x >> 7
		x ^= x << 17
	}
	for k := range memory {
		x = x*6364136223846793005 + 1442695040888963407
		memory[x>>49] += uint64(k) + x
	}
	var block [16 << 10]byte
	for k := 0; k < len(block); k += 8 {
		binary.LittleEndian.PutUint64(block[k:], memory[k]+x)
	}
	for range 4 {
		h := sha256.Sum256(block[:])
		copy(block[:], h[:])
	}
	return sum + binary.LittleEndian.Uint64(block[:]) + x
}

// coresInterval is how often a node looks whether its affinity mask or the quota of
// its cgroup has changed. An idle node wakes up for it. sharedCoresInterval is that of a node that shares cores, while it uses some.
const (
	coresInterval       = 10 * time.Second
	sharedCoresInterval = time.Second
)

// followCores resizes a node that was not told its workers when the machine allows
// it more or fewer CPUs than at the last look, or other nodes there need more or fewer of them. Between such changes Resize has the
// last word. allowed is topology.WorkersNow, but for tests.
func (n *Node) followCores(ctx context.Context, allowed func() int) error {
	if n.config.Workers != 0 && !n.config.ShareCores {
		return nil
	}
	cpus := allowed()
	last, soon := cpus, false
	if n.config.ShareCores && last != 0 {
		last = n.workers
	}
	look := time.NewTimer(coresInterval)
	defer look.Stop()
	for last != 0 { // 0: this system does not tell
		woken := n.work.exec.NextStart()
		if n.config.ShareCores && !soon && n.work.exec.BusyCores() > 0 {
			soon = true
			look.Reset(sharedCoresInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-woken:
			continue
		case <-look.C:
		}
		before := cpus
		cpus = allowed()
		now := n.shareCores(cpus)
		soon = n.config.ShareCores && n.work.exec.BusyCores() > 0
		if look.Reset(coresInterval); soon {
			look.Reset(sharedCoresInterval)
		}
		if now == last || now == 0 || n.config.Workers != 0 {
			continue
		}
		workers := workerCount(n.config, now)
		if cpus != before {
			n.log.Info("the number of usable CPUs has changed", "cpus", cpus, "before", before, "workers", workers)
		}
		if n.Resize(workers) == nil { // else it is not ready yet, or ends
			last = now
		}
	}
	return nil
}

// shareCores returns how many of the CPUs that may be used are for this node, beside others on the machine. A node that has a task on each core could use more.
func (n *Node) shareCores(usable int) int {
	if !n.config.ShareCores || usable == 0 {
		return usable
	}
	wants := 0
	if n.work != nil {
		wants = n.work.exec.BusyCores()
	}
	if wants >= n.cores() && n.config.Workers == 0 {
		wants = usable
	}
	return min(n.coreUse.Divide(n.cpus, min(wants, usable)), usable)
}

// workerCount returns how many cores are for tasks where the machine allows usable CPUs. A member of a cluster that was
// not told leaves one of Go's processors to the network: beside busy ones it would starve, and others would take the
// node for dead.
func workerCount(c Config, usable int) int {
	workers := c.Workers
	if workers == 0 {
		if workers = usable; c.networked() && !c.ShareCores {
			workers = max(1, min(workers, runtime.GOMAXPROCS(0)-1))
		}
	}
	return min(workers, maxWorkers)
}
