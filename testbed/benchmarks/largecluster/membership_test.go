//go:build system && linux

package largecluster

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/steady"
)

const (
	maxFormingDelay    = 10 * time.Second // from the last start until all nodes see each other
	maxRecovery        = 30 * time.Second // from the end of a disruption until they do so again
	maxIdleConnections = 16
	idleWindow         = 10 * time.Second // over which the CPU time of idle nodes is measured
)

// measureForming reports how the cluster came together.
func measureForming(t *testing.T, c *cluster) {
	t.Logf("%d nodes: %v", c.size, c.filch)
	if c.filch.failures > 0 {
		t.Error("want no false failures")
	}
	c.checkTiming(t, c.filch.delay <= maxFormingDelay, "want all to see all within %v", maxFormingDelay)
}

// measureIdle waits until every node has closed its surplus connections, and then measures the CPU time of idle nodes.
func measureIdle(t *testing.T, c *cluster) {
	start, failures := time.Now(), c.failures()
	report := func() {
		connections := c.metrics(t, "connections")
		t.Logf("connections per node after %.0f s: median %.0f, maximum %.0f",
			time.Since(start).Seconds(), median(connections), slices.Max(connections))
	}
	report()
	var connections float64
	awaitEach(t, "no node has too many connections", c.nodes, func(p *nodes.Process) bool {
		connections = metric(t, p, "connections")
		return connections <= maxIdleConnections
	}, &connections)
	if !c.small {
		before := c.meanCPU(t)
		time.Sleep(idleWindow)
		t.Logf("an idle node uses %.2f %% of a core", 100*(c.meanCPU(t)-before).Seconds()/idleWindow.Seconds())
	}
	report()
	if n := c.failures() - failures; n > 0 {
		t.Errorf("%d false failures in an idle cluster", n)
	}
}

// measureDetection kills one node and measures how long the others take to report it. Then it starts the node again.
func measureDetection(t *testing.T, c *cluster) {
	victim, survivors := c.nodes[c.size-1], c.nodes[:c.size-1]
	earlier := make(map[*nodes.Process]int) // the number of reports in each log before the kill
	for _, p := range survivors {
		earlier[p] = len(reportedFailures(p))
	}
	newReports := func(p *nodes.Process) []string { return reportedFailures(p)[earlier[p]:] }

	victim.Signal(t, syscall.SIGKILL)
	victim.Wait()
	killed := time.Now()
	var delays []time.Duration
	unaware := slices.Clone(survivors)
	steady.Until(t, "every node has reported the killed one", func() bool {
		unaware = slices.DeleteFunc(unaware, func(p *nodes.Process) bool {
			reported := slices.Contains(newReports(p), victim.Name)
			if reported {
				delays = append(delays, time.Since(killed))
			}
			return reported
		})
		return len(unaware) == 0
	}, func() int { return len(unaware) })
	t.Logf("a killed node is reported by the first node after %.1f s, by half after %.1f s, and by all after %.1f s",
		delays[0].Seconds(), median(delays).Seconds(), slices.Max(delays).Seconds())
	for _, p := range survivors {
		if others := slices.DeleteFunc(newReports(p), func(name string) bool { return name == victim.Name }); len(others) > 0 {
			t.Errorf("%s also reported live members as failed: %v", p.Name, others)
		}
	}
	victim.Launch(t, "")
	c.awaitWhole(t)
}

func measureRestart(t *testing.T, c *cluster) { restartAll(t, c, syscall.SIGTERM) }

func measurePowerCut(t *testing.T, c *cluster) { restartAll(t, c, syscall.SIGKILL) }

// restartAll stops all nodes with a signal while a submitted job runs, and starts them again at the same moment. They get
// no join string, so they must remember each other.
func restartAll(t *testing.T, c *cluster, signal syscall.Signal) {
	const tasksPerWorker = 3
	tasks := tasksPerWorker * workers * c.size
	job := strings.TrimSpace(c.startClient(t, numbers(tasks), "submit", "--anywhere", "-N0", "--", sleepCommand, "::::", "-").wait(t).output)
	c.awaitBusy(t)
	c.stopAll(t, signal)

	failures := c.failures()
	for _, p := range c.nodes {
		p.Launch(t, "")
	}
	start := time.Now()
	c.awaitWhole(t)
	recovery := formation{time.Since(start), c.meanCPU(t), c.failures() - failures}
	t.Logf("%d nodes: %v", c.size, recovery)
	c.checkTiming(t, recovery.delay <= maxRecovery, "want the cluster to be whole within %v", maxRecovery)

	c.startClient(t, "", "wait", job).wait(t) // exits with 0 only if every task succeeded
	t.Logf("all %d tasks had succeeded %.1f s after the restart", tasks, time.Since(start).Seconds())
}
