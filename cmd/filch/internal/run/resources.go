package run

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/exec/again"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/topology"
)

// usableMemory is how much memory commands may hold together, in bytes: that of
// this machine, or what our cgroup allows if that is less. Where it is not known there is no bound.
func usableMemory() int64 {
	t, err := topology.Read()
	if err != nil || t.Memory <= 0 {
		return proc.MemoryLimit()
	}
	return min(t.Memory, proc.MemoryLimit())
}

// readUmask is this process's umask; -1 where it cannot be had without changing it for a moment.
func readUmask() int {
	b, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return -1
	}
	for line := range strings.Lines(string(b)) {
		if rest, ok := strings.CutPrefix(line, "Umask:"); ok {
			if n, err := strconv.ParseUint(strings.TrimSpace(rest), 8, 16); err == nil {
				return int(n)
			}
		}
	}
	return -1
}

// namedResources is what this machine has for the commands beside cores and memory: what its node says, or what is found. A run without such needs does not look.
func (x *execution) namedResources() (has []task.Supply) {
	switch {
	case len(x.plan.needs.Named) == 0:
		return nil
	case x.distributor == nil || x.distributor.cluster == nil:
		return proc.Devices()
	}
	for _, text := range x.distributor.cluster.node.Has {
		if s, err := task.ParseSupply(text); err == nil { // else the node is of a later release
			has = append(has, s)
		}
	}
	return has
}

// limitNotices say how the grant of commands is enforced where a cgroup does not do it, one
// for each flag.
func limitNotices(r *proc.Runner, needs task.Resources) (notices []string) {
	memory, cores := r.NoCgroup(proc.Command{Memory: needs.MostMemory(), MemoryRequest: needs.Memory, MilliCores: int(needs.Cores)})
	if memory != nil {
		notices = append(notices, fmt.Sprintf("--mem is %s: no cgroup: %v", proc.MemoryWithoutCgroup, memory))
	}
	if cores != nil {
		notices = append(notices, fmt.Sprintf("--cores is %s: no cgroup: %v", proc.CoresWithoutCgroup, cores))
	}
	return notices
}

// cpuPollInterval is how often it is looked whether the affinity mask or the cgroup's quota has changed.
const cpuPollInterval = time.Second

// watchCPUs changes how many commands run at once when --jobs means another number than before, because the machine allows this process more or
// fewer CPUs. It publishes what commands use that no node of this machine counts, so that nodes leave them room. The caller calls end.
func (c *client) watchCPUs() (end func()) {
	return cli.InBackground(context.Background(), func(ctx context.Context) {
		var use proc.CoreUse
		defer use.Close()
		jobs := c.run.maxJobs
		for range again.Every(ctx, cpuPollInterval) {
			cpus := cli.UsableCPUs()
			if now := c.run.jobsForCPUs(cpus); now != jobs {
				jobs = now
				c.resize(jobs)
			}
			if n := c.inProcessCores(); n > 0 {
				use.Divide(cpus, n)
			} else {
				use.Close()
			}
		}
	})
}

// inProcessCores is how many cores the commands of the home in this process hold.
func (c *client) inProcessCores() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	var cores task.Amount
	for _, u := range c.unfinished {
		if u.isRunning && u.session != nil && u.session.nodeJob == nil {
			cores += c.run.plan.needs.CoresOrOne()
		}
	}
	return cores.Ceil()
}
