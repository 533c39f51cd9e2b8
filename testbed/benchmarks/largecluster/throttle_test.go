//go:build system && linux

package largecluster

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

// cgroupVariable passes the directory of the cgroup into the namespaces. It is empty if no cgroup could be created.
const cgroupVariable = "FILCH_CROWD_CGROUP"

const (
	throttleTime   = 60 * time.Second
	throttledCores = 0.1
)

// measureThrottling limits all nodes, their commands and the client together to a tenth of a core while a job runs.
func measureThrottling(t *testing.T, c *cluster) {
	group := spaces.CPUGroup(os.Getenv(cgroupVariable))
	steady.Needs(t, steady.Feature("a writable cgroup hierarchy with the cpu controller", group != ""))
	const tasksPerWorker = 5
	tasks, failures := tasksPerWorker*workers*c.size, c.failures()
	adoptAll(t, group) // before the job starts, because each move takes some milliseconds
	run := c.startClient(t, numbers(tasks), "run", "--anywhere", "-N0", sleepCommand)
	c.awaitBusy(t)
	adoptAll(t, group)

	before := c.meanCPU(t)
	group.Limit(t, throttledCores)
	time.Sleep(throttleTime)
	cores := (c.meanCPU(t) - before).Seconds() * float64(c.size) / throttleTime.Seconds()
	group.Limit(t, 0)
	released := time.Now()
	t.Logf("for %v, the nodes together used %.3f cores and reported %d failures", throttleTime, cores, c.failures()-failures)
	if cores > 2*throttledCores {
		t.Fatal("the cgroup did not limit the nodes")
	}

	c.awaitWhole(t)
	recovery := time.Since(released)
	t.Logf("all see all %.1f s after the limit was lifted; %d false failures in all", recovery.Seconds(), c.failures()-failures)
	c.checkTiming(t, recovery <= maxRecovery, "want the cluster to be whole within %v", maxRecovery)
	run.wait(t) // exits with 0 only if every task succeeded
	t.Logf("all %d tasks had succeeded after %.1f s", tasks, time.Since(released).Seconds())
}

// adoptAll moves all processes of the test's PID namespace into the cgroup, except for the test itself.
func adoptAll(t *testing.T, g spaces.CPUGroup) {
	t.Helper()
	if os.Getpid() != 1 {
		t.Fatal("the test does not run in a PID namespace of its own")
	}
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range processes {
		if pid := filepath.Base(dir); pid != "1" {
			if err := g.Write("cgroup.procs", pid); err != nil && !errors.Is(err, syscall.ESRCH) {
				t.Fatal(err)
			}
		}
	}
}
