//go:build system && linux

// Package unequal measures jobs on three real nodes of different speeds, beside the fastest machine alone, the best
// schedule, Dask and GNU parallel (make unequal).
//
// Each machine is a network namespace. All tools run the same script, which finds out its machine from the namespace. It
// then either sleeps for a multiple of a given time, or joins the machine's control group and computes under its CPU
// quota. GNU parallel enters the namespaces without ssh, which favours it.
package unequal

import (
	"bytes"
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { os.Exit(steady.Tests(m).Run()) }

// A machine is one of the cluster's machines.
type machine struct {
	name     string
	workers  int
	slowdown int
}

// A cluster is the machines with a node on each. The first machine is the fastest.
type cluster struct {
	machines []machine
	nodes    []*nodes.Process
	filch    string
	dir      string // the directory of all jobs
	hasDask  bool
}

const workScript = `#!/bin/sh
machine=$(readlink /proc/self/ns/net)
read -r slowdown <"$machine/slowdown"
case $1 in
sleep) exec sleep "$(($2 * slowdown))e-3" ;;
xz) echo 0 >"$machine/cgroup/cgroup.procs" && exec xz -6 -T1 -kf "$2" ;;
esac
exit 2
`

// enterScript takes the place of ssh.
const enterScript = `#!/bin/sh
machine=$1
shift 2
exec ip netns exec "$machine" sh -c "$*"
`

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// isolated skips the test unless it was asked for. Otherwise it starts a cluster in new namespaces, and calls inside.
func isolated(t *testing.T, machines []machine, inside func(*testing.T, *cluster)) {
	steady.OnRequest(t, os.Getenv("FILCH_UNEQUAL") != "", "make unequal")
	steady.Needs(t, steady.Program("parallel"), steady.Program("xz"))
	spaces.Isolated(t, 30*time.Minute, func(t *testing.T, programs []string) {
		c := &cluster{machines: machines, filch: cmp.Or(os.Getenv("FILCH_UNEQUAL_BINARY"), programs[0]), dir: t.TempDir()}
		must(t, os.WriteFile(filepath.Join(c.dir, "work"), []byte(workScript), 0o755))
		must(t, os.WriteFile(filepath.Join(c.dir, "enter"), []byte(enterScript), 0o755))
		c.startNodes(t)
		c.startDask(t)
		inside(t, c)
	}, "../../../cmd/filch")
}

func (c *cluster) startNodes(t *testing.T) {
	var join string
	for k, m := range c.machines {
		addr := fmt.Sprint("10.99.0.", 10+k)
		spaces.Add(t, m.name, addr)
		p := nodes.At(t, m.name, m.name, addr, nodes.OwnMachine(t, c.filch, "up", "--accept", "exec", "--no-mdns", "--workers", strconv.Itoa(m.workers))...)

		namespace, err := p.In("readlink", "/proc/self/ns/net").Output()
		must(t, err)
		dir, group := filepath.Join(c.dir, strings.TrimSpace(string(namespace))), spaces.NewCPUGroup(t)
		steady.Needs(t, steady.Feature("a writable cgroup hierarchy with the cpu controller", group != ""))
		group.Limit(t, 1/float64(m.slowdown))
		must(t, os.Mkdir(dir, 0o755))
		must(t, os.WriteFile(filepath.Join(dir, "slowdown"), fmt.Appendln(nil, m.slowdown), 0o644))
		must(t, os.Symlink("/proc/1/root"+string(group), filepath.Join(dir, "cgroup"))) // "ip netns exec" hides /sys/fs/cgroup
		c.nodes = append(c.nodes, p)
	}
	for _, p := range c.nodes {
		join = cmp.Or(join, p.Start(t, join))
		t.Cleanup(func() { p.Kill() })
	}
	nodes.Assemble(t, c.nodes, nil)
}

const python, daskScheduler = "/usr/bin/python3", "tcp://10.99.0.10:8786"

// startDask starts a Dask worker on each machine, if Dask is installed.
func (c *cluster) startDask(t *testing.T) {
	if c.hasDask = exec.Command(python, "-c", "import distributed").Run() == nil; !c.hasDask {
		t.Log("Dask is left out, because the package python3-distributed is not installed")
		return
	}
	start := func(p *nodes.Process, args ...string) {
		cmd := p.In(append([]string{python, "-m"}, args...)...)
		cmd.Dir = c.dir
		must(t, cmd.Start())
		t.Cleanup(func() {
			cmd.Process.Kill()
			cmd.Wait()
		})
	}
	start(c.nodes[0], "distributed.cli.dask_scheduler", "--no-dashboard")
	for k, p := range c.nodes {
		start(p, "distributed.cli.dask_worker", daskScheduler, "--no-nanny", "--no-dashboard", "--nthreads", strconv.Itoa(c.machines[k].workers))
	}
}

// seconds runs a command on a machine, and returns its duration and its output.
func (c *cluster) seconds(t *testing.T, home int, args ...string) (float64, string) {
	t.Helper()
	var stderr bytes.Buffer
	cmd := c.nodes[home].In(args...)
	cmd.Dir, cmd.Stderr, cmd.Env = c.dir, &stderr, append(os.Environ(), "PARALLEL_SHELL=/bin/sh", "HOME="+c.dir)
	start := time.Now()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, &stderr)
	}
	return time.Since(start).Seconds(), string(out)
}

// A job runs the work script once for each input.
type job struct {
	home   int // the machine on which it is submitted
	verb   string
	inputs []string
	flags  []string // for filch
}

func (c *cluster) withFilch(t *testing.T, j job) float64 {
	t.Helper()
	took, _ := c.seconds(t, j.home, slices.Concat([]string{c.filch, "run", "--socket", c.nodes[j.home].Socket()}, j.flags, []string{"./work", j.verb, ":::"}, j.inputs)...)
	return took
}

func (c *cluster) onFastestAlone(t *testing.T, j job) float64 {
	t.Helper()
	j.home, j.flags = 0, []string{"--on", c.machines[0].name}
	return c.withFilch(t, j)
}

// withRivals returns the times of GNU parallel and Dask as multiples of alone.
func (c *cluster) withRivals(t *testing.T, j job, alone float64) string {
	t.Helper()
	var logins, commands []string
	for k, m := range c.machines {
		host := m.name
		if k == j.home {
			host = ":"
		}
		logins = append(logins, fmt.Sprintf("%d/%s", m.workers, host))
	}
	took, _ := c.seconds(t, j.home, append([]string{"parallel", "--will-cite", "--ssh", "./enter", "-S", strings.Join(logins, ","), "./work", j.verb, ":::"}, j.inputs...)...)
	text := fmt.Sprintf("parallel -S %.2f", took/alone)
	if !c.hasDask {
		return text
	}
	for _, input := range j.inputs {
		commands = append(commands, "./work "+j.verb+" "+input)
	}
	client, err := filepath.Abs("dask_client.py")
	must(t, err)
	_, out := c.seconds(t, j.home, append([]string{python, client, daskScheduler, strconv.Itoa(len(c.machines))}, commands...)...)
	took, err = strconv.ParseFloat(strings.TrimSpace(out), 64)
	must(t, err)
	return text + fmt.Sprintf(", Dask %.2f", took/alone)
}

// bestRounds returns the shortest time for equal tasks, as a multiple of a task's time on the fastest machine.
func (c *cluster) bestRounds(tasks int) float64 {
	for rounds := 1; ; rounds++ {
		finished := 0
		for _, m := range c.machines {
			finished += m.workers * (rounds / m.slowdown)
		}
		if finished >= tasks {
			return float64(rounds)
		}
	}
}

func sleeping(tasks int, milliseconds int) job {
	return job{verb: "sleep", inputs: slices.Repeat([]string{strconv.Itoa(milliseconds)}, tasks)}
}

func TestSleepingCommands(t *testing.T) {
	isolated(t, []machine{{"laptop", 2, 1}, {"pc", 1, 2}, {"board", 2, 5}}, func(t *testing.T, c *cluster) {
		first := sleeping(5, 2000)
		first.flags = []string{"--idempotent"}
		t.Logf("unknown speeds, 5 idempotent commands: filch %.2f of the laptop alone", c.withFilch(t, first)/c.onFastestAlone(t, first))

		c.withFilch(t, sleeping(80, 300))
		for _, row := range []struct{ tasks, home int }{{3, 0}, {5, 0}, {10, 0}, {40, 0}, {2, 2}, {5, 2}} {
			j := sleeping(row.tasks, 2000)
			j.home = row.home
			took, alone := c.withFilch(t, j), c.onFastestAlone(t, j)
			t.Logf("%d commands of 2 s from the %s: %.1f s, %.2f of the best schedule; of the laptop alone: filch %.2f, %s",
				row.tasks, c.machines[j.home].name, took, took/(2*c.bestRounds(row.tasks)), took/alone, c.withRivals(t, j, alone))
		}

		long, speed := sleeping(150, 2000), 0.0
		for _, m := range c.machines {
			speed += float64(m.workers) / float64(m.slowdown)
		}
		t.Logf("150 commands of 2 s: %.3f of the sum of all speeds", 150*2/speed/c.withFilch(t, long))
	})
}

// writeInputs splits the beginning of Go's source code into files of one size, and returns their names.
func (c *cluster) writeInputs(t *testing.T, files, size int) (names []string) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	must(t, err)
	var text []byte
	must(t, filepath.WalkDir(filepath.Join(strings.TrimSpace(string(root)), "src"), func(path string, _ fs.DirEntry, err error) error {
		if err != nil || len(text) >= files*size || !strings.HasSuffix(path, ".go") {
			return err
		}
		source, _ := os.ReadFile(path) // a directory may end in .go too
		text = append(text, source...)
		return nil
	}))
	for k := range files {
		names = append(names, fmt.Sprint("part", k))
		must(t, os.WriteFile(filepath.Join(c.dir, names[k]), text[k*size:][:size], 0o644))
	}
	return names
}

// compressionRounds returns how often filch runs each job. The files take unequal times, so one placement can be unlucky.
func compressionRounds(t *testing.T) int {
	rounds, err := strconv.Atoi(os.Getenv("FILCH_UNEQUAL"))
	if err != nil || rounds < 1 {
		t.Fatal("FILCH_UNEQUAL must be the number of rounds")
	}
	return rounds
}

// describePlacement returns the machine and the seconds of each command in a job log, in the order in which they ended.
func describePlacement(t *testing.T, joblog string) string {
	t.Helper()
	text, err := os.ReadFile(joblog)
	must(t, err)
	var commands []string
	for _, line := range strings.Split(strings.TrimSpace(string(text)), "\n")[1:] {
		fields := strings.Fields(line)
		commands = append(commands, fmt.Sprintf("%s on %s %s", fields[0], fields[1], fields[3]))
	}
	return strings.Join(commands, ", ")
}

func TestCompressionUnderQuotas(t *testing.T) {
	isolated(t, []machine{{"laptop", 1, 1}, {"pc", 1, 2}, {"board", 1, 5}}, func(t *testing.T, c *cluster) {
		inputs := c.writeInputs(t, 20, 3<<20)
		c.withFilch(t, job{verb: "xz", inputs: inputs})
		for _, tasks := range []int{2, 3, 6, 20} {
			joblog := filepath.Join(c.dir, "joblog")
			j := job{verb: "xz", inputs: inputs[:tasks], flags: []string{"--joblog", joblog}}
			alone := c.onFastestAlone(t, j)
			var ratios []float64
			for range compressionRounds(t) {
				took := c.withFilch(t, j)
				ratios = append(ratios, took/alone)
				t.Logf("    %.1f s: %s", took, describePlacement(t, joblog))
			}
			slices.Sort(ratios)
			t.Logf("xz of %d files: %.1f s on the laptop alone; of that: filch %.2f [%.2f..%.2f], %s",
				tasks, alone, ratios[len(ratios)/2], ratios[0], ratios[len(ratios)-1], c.withRivals(t, j, alone))
		}
	})
}
