//go:build system && linux

package largecluster

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

const (
	sleepCommand = "sleep 2" // with -N0, which passes no argument
	sleepTime    = 2 * time.Second

	minEfficiency    = 0.9                    // the ideal time of the sleep job divided by its actual time
	maxHomeCPU       = 300 * time.Microsecond // of the home node and its client, per remote command
	maxOffersPerTask = 5
)

// A client is a filch command that talks to the home node.
type client struct {
	cmd            *exec.Cmd
	started        time.Time
	stdout, stderr spaces.Log
}

// A clientResult describes a client that has exited successfully.
type clientResult struct {
	output    string
	wall, cpu time.Duration // cpu excludes the commands that the client started
}

// startClient starts filch with the arguments and the given standard input. The client is killed when the test ends.
func (c *cluster) startClient(t *testing.T, input string, args ...string) *client {
	t.Helper()
	home := c.nodes[0]
	cl := &client{cmd: home.In(append([]string{"setsid", c.program}, args...)...), started: time.Now()}
	cl.cmd.Env = append(os.Environ(), "FILCH_SOCKET="+home.Socket(), "PARALLEL_SHELL=/bin/sh")
	cl.cmd.Dir, cl.cmd.WaitDelay = "/run", time.Second
	cl.cmd.Stdin, cl.cmd.Stdout, cl.cmd.Stderr = strings.NewReader(input), &cl.stdout, &cl.stderr
	if err := cl.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cl.cmd.Process.Kill()
		cl.cmd.Wait()
	})
	return cl
}

// wait waits for the client to exit, and fails the test unless it succeeded.
func (cl *client) wait(t *testing.T) clientResult {
	t.Helper()
	// The process stays a zombie until its CPU time has been read. The figure from wait(2) would include its children.
	pid := cl.cmd.Process.Pid
	steady.Until(t, "the client has exited", func() bool {
		var info unix.Siginfo
		err := unix.Waitid(unix.P_PID, pid, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
		return err == nil && info.Signo == int32(syscall.SIGCHLD)
	}, &cl.stderr)
	wall, cpu := time.Since(cl.started), cpuTime(t, pid)
	if err := cl.cmd.Wait(); err != nil {
		t.Fatalf("%v: %v\n%s%s", cl.cmd, err, &cl.stdout, &cl.stderr)
	}
	return clientResult{cl.stdout.String(), wall, cpu}
}

// numbers returns the numbers from 0 to n-1, one per line.
func numbers(n int) string {
	var lines strings.Builder
	for i := range n {
		fmt.Fprintln(&lines, i)
	}
	return lines.String()
}

// awaitBusy waits until a node other than the home node runs a task.
func (c *cluster) awaitBusy(t *testing.T) {
	t.Helper()
	awaitEach(t, "the job has spread", c.nodes[1:2], func(p *nodes.Process) bool { return metric(t, p, "busy_cores") > 0 })
}

// jobFigures holds the measurements of one "filch run".
type jobFigures struct {
	tasks     int
	remote    float64 // tasks that ran on nodes other than the home node
	nodesUsed int     // nodes other than the home node that ran a task
	offers    float64 // frames that all nodes sent to look for work
	failures  int     // reports of a failed member

	wall, homeCPU, clientCPU time.Duration
}

// run runs a command once for each of the numbers from 0 to tasks-1, with one "filch run" at the home node.
func (c *cluster) run(t *testing.T, command string, tasks int) *jobFigures {
	t.Helper()
	const executedMetric, offersMetric = "executed_tasks_total", "steal_offers_sent_total"
	home := c.nodes[0].Pid()
	executed, offers, failures := c.metrics(t, executedMetric), sum(c.metrics(t, offersMetric)), c.failures()
	jobs := fmt.Sprint("-j", workers) // by default, a run uses only as many of the home node's workers as there are CPUs
	homeCPU := cpuTime(t, home)
	result := c.startClient(t, numbers(tasks), "run", "--anywhere", jobs, "-N0", command).wait(t)
	f := &jobFigures{tasks: tasks, wall: result.wall, homeCPU: cpuTime(t, home) - homeCPU, clientCPU: result.cpu}
	f.offers, f.failures = sum(c.metrics(t, offersMetric))-offers, c.failures()-failures
	for i, total := range c.metrics(t, executedMetric) {
		executed[i] = total - executed[i]
	}
	remote := slices.DeleteFunc(executed[1:], func(n float64) bool { return n == 0 })
	if f.remote, f.nodesUsed = sum(remote), len(remote); f.remote == 0 {
		t.Fatal("no task ran on another node")
	}
	if f.failures > 0 {
		t.Errorf("%d false failures during the job", f.failures)
	}
	return f
}

// runSleepJob runs ten sleeping commands per worker. Several rows share one run.
func (c *cluster) runSleepJob(t *testing.T) *jobFigures {
	t.Helper()
	if c.sleepJob == nil {
		const tasksPerWorker = 10
		c.sleepJob = c.run(t, sleepCommand, tasksPerWorker*workers*c.size)
	}
	return c.sleepJob
}

// measureEfficiency compares the time of the sleep job with the time that it would take if no worker were ever idle.
func measureEfficiency(t *testing.T, c *cluster) {
	f := c.runSleepJob(t)
	ideal := sleepTime * time.Duration(f.tasks) / time.Duration(workers*c.size)
	efficiency := ideal.Seconds() / f.wall.Seconds()
	t.Logf("%d tasks on %d nodes took %.1f s instead of %v: efficiency %.3f", f.tasks, f.nodesUsed+1, f.wall.Seconds(), ideal, efficiency)
	c.checkTiming(t, efficiency >= minEfficiency, "want an efficiency of at least %v", minEfficiency)
}

// measureOffers counts the frames that nodes send to look for work during the sleep job. Their number tends to grow with
// the cluster, because more near peers announce a few prefetched tasks that are gone when a thief asks. After three such
// refusals, the thief places a standing offer at every lifeline and soon withdraws it again. Thieves therefore ignore
// these peers after the first refusal (knowsLargeSurplus in steal/core).
func measureOffers(t *testing.T, c *cluster) {
	f := c.runSleepJob(t)
	perTask := f.offers / float64(f.tasks)
	t.Logf("%.1f offers per task", perTask)
	c.checkTiming(t, perTask <= maxOffersPerTask, "want at most %v offers per task", maxOffersPerTask)
}

// measureHomeCPU reports the cost of a remote command in the sleep job. Commands end one by one, so little is batched.
func measureHomeCPU(t *testing.T, c *cluster) { c.checkHomeCPU(t, c.runSleepJob(t)) }

// measureShortCommands reports the cost of a remote command when commands end as fast as the machine can start them.
func measureShortCommands(t *testing.T, c *cluster) {
	f := c.run(t, "true", 10000)
	t.Logf("%.0f commands per second; %.1f offers per task", float64(f.tasks)/f.wall.Seconds(), f.offers/float64(f.tasks))
	c.checkHomeCPU(t, f)
}

// checkHomeCPU divides all CPU time of the home node and the client by the number of remote commands. That time includes
// gossip, the start of the client, and the commands that ran on the home node.
func (c *cluster) checkHomeCPU(t *testing.T, f *jobFigures) {
	t.Helper()
	perCommand := func(d time.Duration) time.Duration { return (d / time.Duration(f.remote)).Round(time.Microsecond) }
	total := perCommand(f.homeCPU + f.clientCPU)
	t.Logf("CPU time for each of %.0f remote commands: %v (home node %v, client %v)", f.remote, total, perCommand(f.homeCPU), perCommand(f.clientCPU))
	c.checkTiming(t, total <= maxHomeCPU, "want at most %v per remote command", maxHomeCPU)
}
