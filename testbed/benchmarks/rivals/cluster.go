package main

import (
	"bufio"
	"context"
	_ "embed"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/filchsched/filch/testbed/benchmarks/rivals/pair"
)

// Two nodes: the cost of a task that another process may run, and the usage of two nodes when one of them got
// all tasks. Each node is a process with one worker, on this machine.

//go:embed dask/cluster.py
var daskSource string

const (
	filchPeers = "filch, two nodes"
	daskPeers  = "dask.distributed, two workers"

	// noopTasks is few for filch, which repeats its laps; dask takes a millisecond or two for each.
	noopTasks = 2000

	// The tasks wait, so that the scheduler has the CPU to itself.
	pinnedTasks = 400
	pinnedTakes = 10 * time.Millisecond
	// maxInFlight bounds filch's calls at one time.
	maxInFlight = 1024
)

// noopContest measures tasks that do nothing, on any node with room.
func noopContest(set settings) contest {
	n := min(noopTasks, set.Tasks)
	return contest{
		key: "noop", title: fmt.Sprintf("%d tasks that do nothing, in a cluster of two nodes of one worker", n), unit: "task", operations: n,
		contenders: []contender{
			peers(fmt.Sprintf("separate calls of a function, 16 bytes in, 8 out, at most %d at once; the submitter is one of the nodes", maxInFlight),
				func(n int) pair.Request { return pair.Request{Do: "calls", N: n, InFlight: maxInFlight} }, n),
			set.dask("client.map(noop, range(n)), client.gather; LocalCluster(n_workers=2, threads_per_worker=1)", func(n int) string { return fmt.Sprintln("noop", n) }, n),
		},
	}
}

// pinnedContest submits all tasks to one of two nodes, from which the other steals.
func pinnedContest(set settings) contest {
	n := min(pinnedTasks, set.Tasks)
	return contest{
		key: "pinned", title: fmt.Sprintf("%d tasks that wait for %v, given to one of two nodes of one worker, for the other to steal; %v is ideal", n, pinnedTakes, time.Duration(n)*pinnedTakes/2),
		unit: "task", operations: n,
		contenders: []contender{
			peers("separate calls, submitted at one of the nodes",
				func(n int) pair.Request { return pair.Request{Do: "sleep", N: n, Each: pinnedTakes} }, n),
			set.dask("client.map(wait, range(n), workers=[one], allow_other_workers=True), client.gather",
				func(n int) string { return fmt.Sprintln("pinned", n, pinnedTakes.Seconds()) }, n),
			idealPinned(n),
		},
	}
}

// idealPinned is computed, not measured: the lower bound for all contenders.
func idealPinned(n int) contender {
	return contender{name: "ideal: half of the tasks, one after another", aside: true, bound: true, config: "arithmetic", elsewhere: true, run: func(_ context.Context, c *clock) error {
		c.record(time.Duration(n) * pinnedTakes / 2)
		return nil
	}}
}

// peers is a contender of two nodes, each a process; ask makes the request to one of them.
func peers(config string, ask func(n int) pair.Request, n int) contender {
	return contender{name: filchPeers, filch: true, config: config, elsewhere: true, run: func(ctx context.Context, c *clock) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		a, err := pair.Start(ctx, nil, "a", "", "127.0.0.1")
		if err != nil {
			return err
		}
		defer a.End()
		b, err := pair.Start(ctx, nil, "b", a.Join, "127.0.0.1")
		if err != nil {
			return err
		}
		defer b.End()
		if err := pair.Meet(a, b); err != nil {
			return err
		}
		return laps(c, n, func(n int) (time.Duration, error) {
			r, err := a.Ask(ask(n))
			return r.Took, err
		})
	}}
}

// laps runs the laps of a process that is already running: first a small unmeasured one, for connections and caches.
func laps(c *clock, n int, do func(n int) (time.Duration, error)) error {
	if c.verifying {
		n = max(1, n/c.share)
	} else if _, err := do(max(1, n/warmupShare)); err != nil {
		return err
	}
	for c.more() {
		took, err := do(n)
		if err != nil {
			return err
		}
		c.record(took)
	}
	return nil
}

// dask is a contender of a cluster of dask.distributed.
func (set settings) dask(config string, ask func(n int) string, n int) contender {
	python, missing := set.Tools.find(toolDask)
	return contender{name: daskPeers, missing: missing, config: config, elsewhere: true, run: func(ctx context.Context, c *clock) (err error) {
		dir, err := os.MkdirTemp("", "filch-dask-") // dask leaves files of workers in its directory, and its spawned processes read the program again
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		if err := os.WriteFile(dir+"/cluster.py", []byte(daskSource), 0o600); err != nil {
			return err
		}
		cmd := exec.CommandContext(ctx, python, "cluster.py")
		cmd.Dir = dir
		var said strings.Builder
		cmd.Stderr = &said
		in, err := cmd.StdinPipe()
		if err != nil {
			return err
		}
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			return fmt.Errorf("dask: %w", err)
		}
		defer func() {
			in.Close()
			if e := cmd.Wait(); err != nil && e != nil {
				err = fmt.Errorf("%w (%v: %s)", err, e, firstLine(said.String()))
			}
		}()
		lines := bufio.NewReader(out)
		if line, err := lines.ReadString('\n'); line != "ready\n" {
			return fmt.Errorf("dask said %q, not ready: %w", line, err)
		}
		return laps(c, n, func(n int) (took time.Duration, err error) {
			if _, err := io.WriteString(in, ask(n)); err != nil {
				return 0, fmt.Errorf("dask: %w", err)
			}
			line, err := lines.ReadString('\n')
			if err != nil {
				return 0, fmt.Errorf("dask: %w", err)
			}
			if _, err := fmt.Sscanf(line, "lap %d", &took); err != nil {
				return 0, wrong("dask says %q", line)
			}
			return took, nil
		})
	}}
}
