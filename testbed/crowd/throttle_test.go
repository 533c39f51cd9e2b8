//go:build system && linux

package crowd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// cgroupVariable passes the directory of the cgroup into the namespaces. It is empty if no cgroup could be created.
const cgroupVariable = "FILCH_CROWD_CGROUP"

const (
	throttleTime   = 60 * time.Second
	throttlePeriod = 100_000             // in microseconds
	throttleQuota  = throttlePeriod / 10 // a tenth of a core
)

// measureThrottling limits all nodes, their commands and the client together to a tenth of a core while a job runs.
func measureThrottling(t *testing.T, c *cluster) {
	group := cgroup(os.Getenv(cgroupVariable))
	steady.Needs(t, steady.Feature("a writable cgroup hierarchy with the cpu controller", group != ""))
	const tasksPerWorker = 5
	tasks, failures := tasksPerWorker*workers*c.size, c.failures()
	group.adoptAll(t) // before the job starts, because each move takes some milliseconds
	run := c.startClient(t, numbers(tasks), "run", "--anywhere", "-N0", sleepCommand)
	c.awaitBusy(t)
	group.adoptAll(t)

	before := c.meanCPU(t)
	group.setThrottled(t, true)
	time.Sleep(throttleTime)
	cores := (c.meanCPU(t) - before).Seconds() * float64(c.size) / throttleTime.Seconds()
	group.setThrottled(t, false)
	released := time.Now()
	t.Logf("for %v, the nodes together used %.3f cores and reported %d failures", throttleTime, cores, c.failures()-failures)
	if cores > 2.0*throttleQuota/throttlePeriod {
		t.Fatal("the cgroup did not limit the nodes")
	}

	c.awaitWhole(t)
	recovery := time.Since(released)
	t.Logf("all see all %.1f s after the limit was lifted; %d false failures in all", recovery.Seconds(), c.failures()-failures)
	c.checkTiming(t, recovery <= maxRecovery, "want the cluster to be whole within %v", maxRecovery)
	run.wait(t) // exits with 0 only if every task succeeded
	t.Logf("all %d tasks had succeeded after %.1f s", tasks, time.Since(released).Seconds())
}

// A cgroup is the directory of a control group, of version 1 or 2, that has the cpu controller.
type cgroup string

// createCgroup creates a cgroup that is removed when the test ends. It returns "" if that is not possible.
func createCgroup(t *testing.T) cgroup {
	t.Helper()
	root := "/sys/fs/cgroup/cpu" // version 1
	if enabled, _ := os.ReadFile("/sys/fs/cgroup/cgroup.subtree_control"); slices.Contains(strings.Fields(string(enabled)), "cpu") {
		root = "/sys/fs/cgroup"
	} else if _, err := os.Stat(filepath.Join(root, "cpu.cfs_quota_us")); err != nil {
		return ""
	}
	dir, err := os.MkdirTemp(root, "filch-crowd-")
	if err != nil {
		t.Log(err)
		return ""
	}
	t.Cleanup(func() {
		if err := os.Remove(dir); err != nil {
			t.Error(err)
		}
	})
	return cgroup(dir)
}

func (g cgroup) write(file string, value any) error {
	return os.WriteFile(filepath.Join(string(g), file), fmt.Append(nil, value), 0o600)
}

// adoptAll moves all processes of the test's PID namespace into the cgroup, except for the test itself.
func (g cgroup) adoptAll(t *testing.T) {
	t.Helper()
	if os.Getpid() != 1 {
		t.Fatal("the test does not run in a PID namespace of its own")
	}
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range processes {
		if pid := filepath.Base(dir); pid != "1" {
			if err := g.write("cgroup.procs", pid); err != nil && !errors.Is(err, syscall.ESRCH) {
				t.Fatal(err)
			}
		}
	}
}

// setThrottled sets or lifts the limit of a tenth of a core.
func (g cgroup) setThrottled(t *testing.T, throttled bool) {
	t.Helper()
	quotaV1, quotaV2 := "-1", "max"
	if throttled {
		quotaV1, quotaV2 = fmt.Sprint(throttleQuota), fmt.Sprint(throttleQuota)
	}
	var err error
	if _, missing := os.Stat(filepath.Join(string(g), "cpu.max")); missing == nil {
		err = g.write("cpu.max", fmt.Sprint(quotaV2, " ", throttlePeriod))
	} else {
		err = errors.Join(g.write("cpu.cfs_period_us", throttlePeriod), g.write("cpu.cfs_quota_us", quotaV1))
	}
	if err != nil {
		t.Fatal(err)
	}
}
